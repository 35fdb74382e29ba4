-- Releases those keys of a multi-resource lock that the client still holds.
--
-- KEYS: the locks.
-- ARGV and the reply are those of release.lua. The reply is 1 only if the client held every key.
-- luacheck: read globals read_values remove_stamp update_key
local token, hold = ARGV[1], ARGV[2]
-- include parts/values
-- include parts/stamp
local values, to_delete, reply = read_values(), {}, 1
for i = 1, #KEYS do
  local value = values[i]
  if not value then
    reply = math.min(reply, 0)
  elseif string.sub(value, 1, TOKEN_LEN) ~= token then
    reply = -1
  elseif hold then
    update_key(KEYS[i], value, remove_stamp(value), hold)
  else
    to_delete[#to_delete + 1] = KEYS[i]
  end
end
if #to_delete > 0 then
  redis.call('DEL', unpack(to_delete))
end
return reply
