-- Deletes the one of several locks that holds our token, whichever it is. KEYS: locks. ARGV: token.
-- Replies as release.lua does, 0 if none does.
for i = 1, #KEYS do
  local value = redis.pcall('GET', KEYS[i])
  if type(value) == 'table' then
    -- A key of another type is skipped. The second call raises any other error.
    value = not string.find(value.err, 'WRONGTYPE', 1, true) and redis.call('GET', KEYS[i])
  end
  if value and string.sub(value, 1, 40) == ARGV[1] then
    return redis.call('DEL', KEYS[i])
  end
end
return 0
