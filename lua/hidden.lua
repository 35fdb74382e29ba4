-- Finds the commands that some locks need and that the server hides from scripts. An ACL denial does not count.
-- KEYS: an unused key, which is not created.
-- Replies 1, or the error "HIDDEN" followed by the commands' names.
local key, hidden = KEYS[1], ''
local function try(name, ...)
  local reply = redis.pcall(name, ...)
  local text = type(reply) == 'table' and reply.err or ''
  if string.find(text, '[Uu]nknown.* command') or string.find(text, 'not allowed from') then
    hidden = hidden .. ' ' .. name
  end
end
try('EXISTS', key)
try('HGET', key, 'count')
try('HMGET', key, 'count')
-- The field without a value makes the command fail before it writes.
try('HSET', key, 'count', '0', 'run')
try('PTTL', key)
try('TIME')
return hidden == '' and 1 or redis.error_reply('HIDDEN' .. hidden)
