-- Extends a reader's entry. If the client holds the lock exclusively, it becomes the only reader.
--
-- KEYS: the lock.
-- ARGV: token
--       ttl            in milliseconds
--   and optionally:
--       step           "prepare" or "commit" (see parts/stamp), or "copy"
--       argument       the stamp, or the token whose entry is copied if the client has none
--       adopts         as in extend.lua
-- The reply is that of extend.lua.
-- luacheck: read globals add clock extend_holder now overwrite read write
local token, ttl, step, argument, adopts = unpack(ARGV)
local source = step == 'copy' and argument
local value = redis.call('GET', KEYS[1])
if not value then
  return -2
end
-- include parts/list

-- Parsing a long list is slow, so an entry without a stamp is raised or copied directly.
local BEFORE_TOKEN = 31 -- The length of "\nr END SINCE ".
local own = string.find(value, token, 1, true)
local at = not adopts and own or source and string.find(value, source, 1, true)
if at and at > BEFORE_TOKEN and string.sub(value, 1, 9) == 'shared:1\n' and string.sub(value, 11, 13) ~= ' 0 ' then
  local line = at - BEFORE_TOKEN
  local ends, since, start, holder, label, stop = string.match(value, '^\nr (%d+) (%d+) ()(%x+)([^\n]*)()', line)
  local key_ttl = redis.call('PTTL', KEYS[1])
  local is_live = start == at and #holder == TOKEN_LEN and key_ttl > 0 and now <= tonumber(ends)
  local is_simple = is_live and not string.find(value, holder, stop, true) and not string.find(label, '^ stamp %d')
  if is_simple and (not own or ends - now <= tonumber(ttl)) then
    local others = own and string.sub(value, 1, line - 1) .. string.sub(value, stop) or value
    overwrite(others .. string.format('\nr %.0f %s ', now + ttl, since) .. token .. label, math.max(key_ttl, ttl + 1))
    return 2
  end
end

local list, heading = read(value, token), string.match(value, '^[^\n]*')
local entry = list.own
if string.sub(value, 1, TOKEN_LEN) == token then
  local key_ttl = redis.call('PTTL', KEYS[1])
  heading, entry = 'shared:1', {kind = 'r', ends = clock() + key_ttl, rest = string.format('%.0f %s', now, value)}
elseif source and not entry then
  local original = read(value, source).own
  entry = original and {kind = original.kind, ends = now, rest = (string.gsub(original.rest, source, token, 1))}
end
if not entry or entry.kind ~= 'r' or adopts and string.find(entry.rest, LOST_MARK, 1, true) then
  return -3
end

-- include parts/stamp
local rest, left, is_stamped = extend_holder(entry.rest, entry.ends - now, token, ttl, step, argument)
add(list, 'r', left, rest)
write(heading, list, overwrite)
return is_stamped and 'stamped ' .. argument or 2
