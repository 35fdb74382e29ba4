-- Prolongs the pause that the flush marker's TTL shows, and never shortens that of another holder.
--
-- KEYS: the marker.
-- ARGV: value          in case the marker is absent
--       ttl            in milliseconds
--       intact         the value which shows that no flush has happened, so that nothing is changed; or empty
-- Reply: 1.
local stored = redis.call('GET', KEYS[1])
if not stored then
  redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
elseif stored ~= ARGV[3] and redis.call('PTTL', KEYS[1]) < tonumber(ARGV[2]) then
  redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
return 1
