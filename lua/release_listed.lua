-- Undoes whatever the token has here: a place in the list, or the lock for writing. KEYS: lock. ARGV: token, and if something is
-- to stay there for how many milliseconds he does.
-- Replies as release.lua does.
local value = redis.call('GET', KEYS[1])
if not value then
  return 0
end
-- Whoever is there alone, be it past his end.
local alone = string.match(value, '^%l+:1\n%l %d+ %d+ (%x+)') or string.sub(value, 1, 40)
if alone == ARGV[1] and not ARGV[2] and not string.find(value, '\n', 11, true) then
  return redis.call('DEL', KEYS[1])
end
