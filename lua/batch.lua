-- Extends or releases several exclusive locks, each as extend.lua or release.lua would.
-- KEYS: the locks, all different. ARGV: a token for each lock, a TTL for each of the first locks, and the server's run ID.
-- A lock with a TTL gets that TTL. Any other is deleted, and its wait queue is served.
-- Replies 6 if every key held its token. Otherwise replies "batch " and one character per lock:
-- 1: done; 0: the key is missing or holds another value; ?: the key could not be read.
-- If a queue could not be served, the reply always has that form, and ends in a space and the error.
local keys, args = KEYS, ARGV
local count = #keys
local values, marks = redis.pcall('MGET', unpack(keys)), nil
for i = 1, count do
  if values[i] ~= args[i] then
    -- GET replaces MGET if the user lacks +mget, and reports a key of another type, which MGET hides.
    local value = values[i] or redis.pcall('GET', keys[i])
    if type(value) ~= 'string' or value ~= args[i] and string.sub(value, 1, 41) ~= args[i] .. ' ' then
      marks = marks or {}
      marks[i] = type(value) == 'table' and '?' or '0'
    end
  end
end
local extended = #args - count - 1
if not marks then
  for i = 1, extended do
    redis.call('PEXPIRE', keys[i], args[count + i])
  end
  if extended < count then
    redis.call('DEL', unpack(keys, extended + 1))
  end
  serve_batch(extended)
  return failure and 'batch ' .. string.rep('1', count) .. ' ' .. failure or 6
end
for i = 1, count do
  if not marks[i] then
    marks[i] = '1'
    if i <= extended then
      redis.call('PEXPIRE', keys[i], args[count + i])
    else
      redis.call('DEL', keys[i])
    end
  end
end
serve_batch(extended, marks)
return 'batch ' .. table.concat(marks) .. (failure and ' ' .. failure or '')
