-- Sets the remaining time of all locks if they all still hold our token, alone or with a label behind it; else of none.
-- KEYS: locks. ARGV: token, ttl. Replies as extend.lua does, -2 if any of them is gone.
local values = redis.pcall('MGET', unpack(KEYS))
-- Falls back to GET if the user lacks +mget. As with MGET, a key of another type counts as missing.
if values.err then
  for i = 1, #KEYS do
    local value = redis.pcall('GET', KEYS[i])
    if type(value) == 'table' and not string.find(value.err, 'WRONGTYPE', 1, true) then
      value = redis.call('GET', KEYS[i]) -- Raises the error.
    end
    values[i] = type(value) == 'string' and value
  end
end
for i = 1, #KEYS do
  if not values[i] then
    return -2
  elseif string.sub(values[i], 1, 40) ~= ARGV[1] then
    return -3
  end
end
for i = 1, #KEYS do
  redis.call('PEXPIRE', KEYS[i], ARGV[2])
end
return 2
