-- The body of release_all.lua, which a serving release shares.
-- luacheck: read globals read_values remove_stamp update_key
-- include parts/values
-- include parts/stamp

-- Deletes each of KEYS that holds `token`, or leaves it for `hold` milliseconds. Returns the script's reply,
-- and true if it has deleted a key.
local function release_keys(token, hold)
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
  return reply, #to_delete > 0
end
