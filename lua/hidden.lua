-- Finds the commands that some locks need and that the server hides from scripts. An ACL denial does not count.
-- KEYS: an unused key, which is not created.
-- Replies with the error "HIDDEN" followed by the commands' names. If there are none, replies 3 if a script can write a
-- wait queue without declaring its key, 1 if it can write only a declared key, and 2 if it can write neither for now.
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
if hidden ~= '' then
  return redis.error_reply('HIDDEN' .. hidden)
end
-- With lua-strict-key-accessing, Kvrocks lets a script read an undeclared key, but a write raises an error that only
-- Lua's pcall catches. PEXPIRE changes nothing for an absent key, and a server whose memory is full accepts it.
local function is_writable(name)
  return redis.pcall('PTTL', name) == -2 and pcall(redis.call, 'PEXPIRE', name, '1')
end
return is_writable(key .. ':wait-queue') and 3 or is_writable(key) and 1 or 2
