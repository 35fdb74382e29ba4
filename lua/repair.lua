-- Restores a held exclusive lock on a node that lacks it, and raises its fencing counters.
--
-- KEYS: the locks, then one counter for each if they are fenced.
-- ARGV: value          the token and the label
--       ttl            in milliseconds
--   and if fenced:
--       highest        the highest fencing token that the lock has reserved
--       counter_ttl    in milliseconds
-- Reply: 4 if the node now has every lock, or -4 if one of them has another holder.
--
-- A key that already holds the token keeps its expiry, so a delayed repair cannot undo an extension.
-- luacheck: read globals BAD_COUNTER clock_micros expire_counter is_vacant
local value, ttl, highest, counter_ttl = unpack(ARGV)
local locks, absent = highest and #KEYS / 2 or #KEYS, {}
-- include parts/expiry
-- include parts/vacant
for i = 1, locks do
  local stored = redis.call('GET', KEYS[i])
  if is_vacant(stored) then
    absent[#absent + 1] = KEYS[i]
  elseif string.sub(stored, 1, TOKEN_LEN) ~= string.sub(value, 1, TOKEN_LEN) then
    return -4
  end
end
for i = locks + 1, #KEYS do
  -- A hash with neither field belongs to another application.
  local number = tonumber(redis.call('HGET', KEYS[i], 'count')
    or (redis.call('EXISTS', KEYS[i]) == 0 or redis.call('HGET', KEYS[i], 'run')) and 0)
  if not number then
    return redis.error_reply(BAD_COUNTER)
  end
  if number < tonumber(highest) then
    local micros = clock_micros()
    redis.call('HSET', KEYS[i], 'count', highest)
    expire_counter(KEYS[i], counter_ttl, tonumber(highest), micros)
  end
end
for i = 1, #absent do
  redis.call('SET', absent[i], value, 'PX', ttl)
end
return 4
