-- Deletes those of the locks that still hold our token, alone or with a label behind it. Or leaves them there for so many
-- milliseconds, if some are given. KEYS: locks. ARGV: token, and the milliseconds.
-- Replies as release.lua does: 1 if all of them were ours.
local values, ours, done = redis.pcall('MGET', unpack(KEYS)), {}, 1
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
  if values[i] and string.sub(values[i], 1, 40) == ARGV[1] then
    ours[#ours + 1] = KEYS[i]
  else
    done = values[i] and -1 or math.min(done, 0)
  end
end
if ARGV[2] then
  for i = 1, #ours do
    redis.call('PEXPIRE', ours[i], ARGV[2])
  end
elseif #ours > 0 then
  redis.call('DEL', unpack(ours))
end
return done
