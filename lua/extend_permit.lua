-- Sets the remaining time of a permit's entry and names the other entries. Never creates the entry.
-- KEYS: lock. ARGV: token, ttl, round. Replies "in ..." as permit.lua does, or "gone ID".
-- If the entry records its number of permits, that number follows ID.
local id = string.sub(ARGV[1], 1, 8)
local list = read(redis.call('GET', KEYS[1]) or '', ARGV[1])
if not list.own or list.own.kind ~= 'p' then
  return 'gone ' .. id
end
local limit = string.match(list.own.rest, ' limit ([1-9]%d?%d?)$', -10)
local reply = entered(ARGV[3], limit and id .. ' ' .. limit or id, list)
add(list, 'p', ARGV[2], list.own.rest)
write('permits:1', list, overwrite)
return reply
