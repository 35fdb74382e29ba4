-- Sets the remaining time of one who is in the list; never puts him there. One who had the lock for writing reads from then on.
-- KEYS: lock. ARGV: token, ttl.
-- Replies as extend.lua does.
local value = redis.call('GET', KEYS[1])
if not value then
  return -2
end
if string.sub(value, 1, 40) == ARGV[1] then
  local list = read('', '')
  add(list, 'r', ARGV[2], string.format('%.0f %s', now, value))
  write('shared:1', list, overwrite)
  return 2
end
local list = read(value, ARGV[1])
if not list.own or list.own.kind ~= 'r' then
  return -3
end
add(list, list.own.kind, ARGV[2], list.own.rest)
write(string.match(value, '^[^\n]*'), list, overwrite)
return 2
