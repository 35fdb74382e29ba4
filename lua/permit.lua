-- Adds a candidate for a permit to the list and names the other entries. The client decides from the replies of all nodes.
-- KEYS: lock. ARGV: value, ttl, number of permits, time waited so far, round.
-- A sixth argument checks that the key is absent, for a server whose SET NX replaces a key of another type.
-- Replies "in ROUND ID" and then " WAITED:TOKEN[:LIMIT]" for each other entry; or "taken ID".
-- If an entry has another number of permits, that number follows ID.
local id = string.sub(ARGV[1], 1, 8)
-- The first who asks, in one command.
local since = ARGV[4] == '0' and ARGV[2] or ARGV[2] + ARGV[4]
local alone = 'permits:1\np 0 ' .. since .. ' ' .. ARGV[1]
if (not ARGV[6] or redis.call('PTTL', KEYS[1]) == -2) and redis.call('SET', KEYS[1], alone, 'NX', 'PX', ARGV[2]) then
  return 'in ' .. ARGV[5] .. ' ' .. id
end
local value = redis.call('GET', KEYS[1])
if string.sub(value, 1, 10) ~= 'permits:1\n' then
  return 'taken ' .. id
end
