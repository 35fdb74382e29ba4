-- Adds a reader to a lock that no writer holds or has reserved, and increments its fencing counter.
--
-- KEYS: the lock, then its counter if it is fenced.
-- ARGV: value          the token and the label
--       ttl            in milliseconds
--       limit          the highest number of readers
--       reads_first    present if the lock is fenced, or if SET NX would replace a key of another type
--   and if fenced:
--       counter_ttl    in milliseconds
--       start          the proposed start of a new counter, or 0
--       run            the server's run, or empty
-- Reply: "set COUNT ID", "taken ID", or "taken ID LIMIT" if the list is full.
--   ID is the start of the token. COUNT is 0 without fencing.
-- luacheck: read globals UNKNOWN_RUN add count now read run_of write
local value, ttl, limit, reads_first, counter_ttl, start, run = unpack(ARGV)
local id = string.sub(value, 1, 8)

-- The first reader needs only one command.
if not reads_first and redis.call('SET', KEYS[1], 'shared:1\nr 0 ' .. ttl .. ' ' .. value, 'NX', 'PX', ttl) then
  return 'set 0 ' .. id
end
local stored = redis.pcall('GET', KEYS[1])
if type(stored) == 'table' then
  -- A key of another type counts as taken. The second call raises any other error.
  stored = string.find(stored.err, 'WRONGTYPE', 1, true) and '' or redis.call('GET', KEYS[1])
end
if stored and string.sub(stored, 1, 9) ~= 'shared:1\n' then
  return 'taken ' .. id
end

-- include parts/list
stored = stored or 'shared:1'
local token = string.sub(value, 1, TOKEN_LEN)
local reservation, is_listed = string.find(stored, '\nw ', 1, true), string.find(stored, token, 1, true)
-- The length of the list bounds the number of its entries.
local may_be_full = #stored > HOLDER_LINE_LEN_MIN * (limit - 1)
local reserved_until = reservation and tonumber(string.match(stored, '^(%d+) %d+ %x', reservation + 3) or 0) or 0
if not is_listed and not may_be_full and reserved_until >= now then
  return 'taken ' .. id
end

-- Parsing a long list is slow, so the entry is only appended if there is certainly room.
local left, list = redis.call('PTTL', KEYS[1]), nil
if reservation or is_listed or left < 0 or #stored < 10 or may_be_full or string.sub(stored, 10, 13) == 'r 0 ' then
  list = read(stored, token)
  if list.holders >= tonumber(limit) then
    return 'taken ' .. id .. ' ' .. limit
  end
  -- If a repair overtook this command, the entry exists and keeps its expiry.
  if list.own or list.wish > 0 then
    return 'taken ' .. id
  end
end

-- Every fenced reader counts, because the readers before it may be unfenced.
local number, failure = '0', nil
if counter_ttl then
  -- include parts/expiry
  -- include parts/run
  -- include parts/count
  number, failure = count(KEYS, 2, counter_ttl, run_of(run) or UNKNOWN_RUN, 1, start)
end
if failure then
  return failure
end
local entry = string.format('%.0f %s', now, value)
if list then
  add(list, 'r', ttl, entry)
  write('shared:1', list)
else
  redis.call('SET', KEYS[1], stored .. string.format('\nr %.0f %s', now + ttl, entry), 'PX', math.max(left, ttl + 1))
end
return 'set ' .. number .. ' ' .. id
