-- Restores a held exclusive lock on a node that lacks it, and raises its fencing counters.
-- KEYS: locks, then their counters if fenced. ARGV: value, ttl, and if fenced the count and the counters' ttl.
-- Replies 4 if the node now has every lock, or -4 if one of them has another holder.
--
-- A key that already holds the token keeps its expiry, so a delayed repair cannot undo an extension.
local locks, absent = ARGV[3] and #KEYS / 2 or #KEYS, {}
for i = 1, locks do
  local value = redis.call('GET', KEYS[i])
  if is_vacant(value) then
    absent[#absent + 1] = KEYS[i]
  elseif string.sub(value, 1, 40) ~= string.sub(ARGV[1], 1, 40) then
    return -4
  end
end
for i = locks + 1, #KEYS do
  local count = redis.call('HGET', KEYS[i], 'count') or (redis.call('EXISTS', KEYS[i]) == 0 or redis.call('HGET', KEYS[i], 'run')) and '0'
  if not tonumber(count) then
    return redis.error_reply('FENCING the counter of this lock is no number that can go up')
  end
  if tonumber(count) < tonumber(ARGV[3]) then
    redis.call('HSET', KEYS[i], 'count', ARGV[3])
    redis.call('PEXPIRE', KEYS[i], ARGV[4])
  end
end
for i = 1, #absent do
  redis.call('SET', absent[i], ARGV[1], 'PX', ARGV[2])
end
return 4
