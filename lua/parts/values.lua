-- Reads the keys of a multi-resource lock.

-- Returns the value of each key, or false if the key is missing or has another type.
local function read_values()
  local values = redis.pcall('MGET', unpack(KEYS))
  if not values.err then
    return values
  end
  -- The user lacks +mget.
  for i = 1, #KEYS do
    local value = redis.pcall('GET', KEYS[i])
    if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE', 1, true) then
      value = redis.call('GET', KEYS[i]) -- Raises the error.
    end
    values[i] = type(value) == 'string' and value
  end
  return values
end
