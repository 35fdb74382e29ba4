-- Extends an exclusive lock if the client still holds it. Never creates the key.
--
-- KEYS: the lock.
-- ARGV: token
--       ttl            in milliseconds
--   and if the expiry may be lowered (see parts/stamp):
--       step           "prepare" or "commit"
--       stamp          a random number
--       adopts         optional: present in an adoption, which a lost guard's key refuses (see parts/lost)
-- Reply: 2 if the lock lasts for at least ttl, "stamped STAMP" if it awaits a commit, -2 if the key is missing, or
--   -3 if it has another holder. No reply of a release has these numbers.
-- luacheck: read globals extend_key
local token, ttl, step, stamp, adopts = unpack(ARGV)
local value = redis.call('GET', KEYS[1])
if not value then
  return -2
elseif value ~= token and string.sub(value, 1, AFTER_TOKEN) ~= token .. ' ' then
  return -3
elseif adopts and string.find(value, LOST_MARK, 1, true) then
  return -3
end

-- include parts/extend_key
if extend_key(KEYS[1], value, token, ttl, step, stamp) then
  return 'stamped ' .. stamp
end
return 2
