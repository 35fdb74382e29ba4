-- Takes the lock as SET NX PX does, or acquire.lua with its counter. If it is taken by those who read, asks that no more of them
-- be let in for a while. That stops nobody who writes, so that one who asks is enough, whoever it is.
-- KEYS: lock, and its counter if there is one. ARGV: value, ttl, for how long to ask, and for a counter how long it stays and
-- which run this is.
-- Replies "set COUNT ID" or "taken ID", ID being the start of our token; "taken ID 1" if it is by those who read.
local id = string.sub(ARGV[1], 1, 8)
local value = redis.call('GET', KEYS[1]) or 'shared:1\n'
if string.sub(value, 1, 9) ~= 'shared:1\n' then
  return 'taken ' .. id
end
local list = read(value, string.sub(ARGV[1], 1, 40))
if list.own and list.own.kind == 'r' then
  -- A repair and a downgrade overtook this command. Leave the entry alone.
  return 'taken ' .. id .. ' 1'
elseif list.holders > 0 then
  -- Who else waits is told of each change, and need not hear of more of the same.
  if list.wish < now + ARGV[3] / 2 then
    add(list, 'w', ARGV[3], string.format('%.0f %s', now, ARGV[1]))
    write('shared:1', list)
  end
  return 'taken ' .. id .. ' 1'
end
local number, failed = count(2, ARGV[4], ARGV[5], 1)
if failed then
  return failed
end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 'set ' .. number .. ' ' .. id
