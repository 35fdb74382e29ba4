-- Extends all keys of a multi-resource lock, or none unless the client still holds them all.
--
-- KEYS: the locks.
-- ARGV and the reply are those of extend.lua.
-- luacheck: read globals extend_key read_values
local token, ttl, step, stamp, adopts = unpack(ARGV)
-- include parts/values
local values = read_values()
for i = 1, #KEYS do
  if not values[i] then
    return -2
  elseif string.sub(values[i], 1, TOKEN_LEN) ~= token or adopts and string.find(values[i], LOST_MARK, 1, true) then
    return -3
  end
end

-- include parts/extend_key
local reply = 2
for i = 1, #KEYS do
  if extend_key(KEYS[i], values[i], token, ttl, step, stamp) then
    reply = 'stamped ' .. stamp
  end
end
return reply
