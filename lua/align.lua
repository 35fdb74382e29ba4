-- Raises fencing counters that lag behind those of other nodes, so that the next grants agree.
--
-- KEYS: the locks, then one counter for each.
-- ARGV: token
--       highest        the highest count that any node has reported to the client
--       counter_ttl    in milliseconds
-- Reply: 7.
--
-- A higher counter is always safe. But it would fail the confirmation of another exclusive holder, so
-- that holder's counter is left alone.
-- luacheck: read globals clock_micros expire_counter
local token, highest, counter_ttl = unpack(ARGV)
local locks, wanted = #KEYS / 2, tonumber(highest)
-- include parts/expiry
for i = 1, locks do
  local holder = string.match(redis.call('GET', KEYS[i]) or '', '^%x+') or token
  local number = tonumber(redis.call('HGET', KEYS[locks + i], 'count') or '')
  if holder == token and number and number < wanted then
    redis.call('HSET', KEYS[locks + i], 'count', highest)
    expire_counter(KEYS[locks + i], counter_ttl, wanted, clock_micros())
  end
end
return 7
