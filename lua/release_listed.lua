-- Releases a reader's or a permit's entry, or the exclusive lock of a writer whose downgrade has not run.
--
-- KEYS: the lock.
-- ARGV: token            or its first digits followed by dots, to release every reader that matches
--   and optionally:
--       hold             the rest of the minimum hold time in milliseconds, or 0
--       "shares" source  the token of the entry that a reader shares
-- The reply is that of release.lua, or 8 if the reader has no entry of its own and the shared one is listed. A hold
-- then raises the expiry of that entry.
-- luacheck: read globals add now overwrite read remove_stamp update_key write
local token, hold, source = ARGV[1], ARGV[2] ~= '0' and ARGV[2], ARGV[4]
local value = redis.call('GET', KEYS[1])
if not value then
  return 0
end

-- The only holder deletes the key, even if its entry has expired.
local first = string.match(value, '^%l+:1\n%l %d+ %d+ (%x+)') or string.sub(value, 1, TOKEN_LEN)
if first == token and not hold and not string.find(value, '\n', WITHIN_FIRST_HOLDER, true) then
  return redis.call('DEL', KEYS[1])
end
local at, is_pattern = string.find(value, token, 1, true), string.sub(token, -1) == '.'
if not (at or source or is_pattern) then
  return -1
end
-- include parts/list

if is_pattern then
  local others, count = string.gsub(value, '\nr %d+ %d+ ' .. token .. '[^\n]*', '')
  if count == 0 then
    return -1
  end
  write(string.match(value, '^[^\n]*'), read(others), overwrite)
  return 1
end

-- Parsing a long list is slow. If the next entry ends no sooner, the key's TTL stays and the line is cut out.
local BEFORE_TOKEN = 31 -- The length of "\nr END SINCE ".
if at then
  local line, stop = at - BEFORE_TOKEN, string.find(value, '\n', at, true)
  local ends, start = string.match(value, '^\n%l (%d+) %d+ ()', line)
  local next_ends = stop and string.match(value, '^[pr] (%d+) %d+ %x', stop + 1)
  local is_outlasted = start == at and next_ends and now <= tonumber(ends) and tonumber(ends) <= tonumber(next_ends)
  if is_outlasted and not hold and not string.find(value, token, at + TOKEN_LEN, true) then
    local key_ttl = redis.call('PTTL', KEYS[1])
    if key_ttl > 0 then
      overwrite(string.sub(value, 1, line - 1) .. string.sub(value, stop), key_ttl)
      return 1
    end
  end
end

local list, is_writer, reply = read(value, token), at == 1, 1
if not is_writer and not list.own then
  list, reply = source and read(value, source) or list, 8
  if not list.own or list.own.kind ~= 'r' then
    return -1
  elseif not hold then
    return reply
  end
  hold = math.max(tonumber(hold), list.own.ends - now)
end
if hold then
  -- include parts/stamp
  if is_writer then
    update_key(KEYS[1], value, remove_stamp(value), hold)
    return 1
  end
  add(list, list.own.kind, hold, (remove_stamp(list.own.rest)))
end
write(string.match(value, '^([^\n]*)\n') or 'shared:1', list, overwrite)
return reply
