-- Releases an exclusive lock if the client still holds it.
--
-- KEYS: the lock.
-- ARGV: token
--       hold           optional: the rest of the minimum hold time, for which the key stays, in milliseconds
-- Reply: 1 if the lock is released, 0 if the key is missing, or -1 if it has another holder.
-- luacheck: read globals remove_stamp update_key
local token, hold = ARGV[1], ARGV[2]
local value = redis.call('GET', KEYS[1])
if not value then
  return 0
elseif value ~= token and string.sub(value, 1, AFTER_TOKEN) ~= token .. ' ' then
  return -1
elseif not hold then
  return redis.call('DEL', KEYS[1])
end

-- include parts/stamp
update_key(KEYS[1], value, remove_stamp(value), hold)
return 1
