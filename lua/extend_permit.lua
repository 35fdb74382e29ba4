-- Extends a permit's entry and lists the other entries. Never creates the entry.
--
-- KEYS: the semaphore.
-- ARGV: token
--       ttl            in milliseconds
--       round          a number that the reply repeats
--   and if the expiry may be lowered (see parts/stamp):
--       step           "prepare" or "commit"
--       stamp          a random number
--       adopts         as in extend.lua
-- Reply: "in ROUND ID ..." as from permit.lua, "stamped STAMP" if the entry awaits a commit, or "gone ID".
--   ID is the start of the token. After "in", the entry's number of permits follows it, if it has one.
-- luacheck: read globals add entered extend_holder limit_of now overwrite read write
local token, ttl, round, step, stamp, adopts = unpack(ARGV)
local id = string.sub(token, 1, 8)
-- include parts/list
local list = read(redis.call('GET', KEYS[1]) or '', token)
local entry = list.own
if not entry or entry.kind ~= 'p' or adopts and string.find(entry.rest, LOST_MARK, 1, true) then
  return 'gone ' .. id
end

-- include parts/limit
-- include parts/entered
-- include parts/stamp
local rest, left, is_stamped = extend_holder(entry.rest, entry.ends - now, token, ttl, step, stamp)
local limit = limit_of(rest)
local reply = is_stamped and 'stamped ' .. stamp or entered(round, limit and id .. ' ' .. limit or id, list)
add(list, 'p', left, rest)
write('permits:1', list, overwrite)
return reply
