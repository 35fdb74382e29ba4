-- Runs SET NX PX on a server whose own SET NX replaces a key of another type.
-- KEYS: the key. ARGV: value, ttl. Replies as SET does, except that Kvrocks sends OK as a bulk string.
if redis.call('EXISTS', KEYS[1]) == 1 then
  return false
end
return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])
