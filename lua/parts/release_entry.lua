-- The body of release_listed.lua, which a serving release shares.
-- luacheck: read globals add now overwrite read remove_stamp update_key write

-- Returns the list `value` without the entry of `token`, if that is live and the next entry ends no sooner. The key's
-- TTL then stays, and the list need not be parsed, which is slow if it is long.
local function cut_entry(value, token, millis)
  local BEFORE_TOKEN = 31 -- The length of "\nr END SINCE ".
  local at = string.find(value, token, 1, true)
  local stop = at and string.find(value, '\n', at, true)
  if not stop then
    return
  end
  local ends, start = string.match(value, '^\n%l (%d+) %d+ ()', at - BEFORE_TOKEN)
  local next_ends = string.match(value, '^[pr] (%d+) %d+ %x', stop + 1)
  local is_outlasted = start == at and next_ends and millis <= tonumber(ends) and tonumber(ends) <= tonumber(next_ends)
  if is_outlasted and not string.find(value, token, at + TOKEN_LEN, true) then
    return string.sub(value, 1, at - BEFORE_TOKEN - 1) .. string.sub(value, stop)
  end
end

-- Releases the entry of `token` in KEYS[1], which has `value`. Returns the script's reply.
local function release_entry(value, token, hold, source)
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

  -- A forced release leaves stand-ins, so that no waiter gets a place before its holder can write it back. That of an
  -- exclusive lock has a heading that no acquire knows, and is vacant for a repair.
  local stand_in = is_pattern and string.gsub(token, '%.', '0')
  if is_pattern and string.find(value, '^' .. token) then
    redis.call('PEXPIRE', KEYS[1], hold) -- A full server refuses SET as a script's first write.
    redis.call('SET', KEYS[1], 'forced:1\nw ' .. stand_in, 'PX', hold)
    return 1
  end
  -- include parts/list
  if is_pattern then
    local line = string.format('\n%%1 %.0f %.0f %s', now + hold, now, stand_in)
    local others, count = string.gsub(value, '\n([pr]) %d+ %d+ ' .. token .. '[^\n]*', line)
    if count == 0 then
      return -1
    end
    write(string.match(value, '^[^\n]*'), read(others), overwrite)
    return 1
  end

  local others = not hold and cut_entry(value, token, now)
  local key_ttl = others and redis.call('PTTL', KEYS[1])
  if others and key_ttl > 0 then
    overwrite(others, key_ttl)
    return 1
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
end
