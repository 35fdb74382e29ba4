-- Keeps the back of a long wait queue in a sorted set, the tail, so that a call costs the same at any
-- length. The queue's string keeps the first FRONT_LEN movable entries, and those of all clients that
-- could not find theirs in the tail. The serving rules see only the string.
--
-- The tail's key is derived instead of declared, so that the queue works where it is not accessible.
-- luacheck: read globals format_entry next_line parse_entry update_entry
local TAIL, FRONT_LEN, TAIL_LEN_MAX = KEYS[2] .. ':tail', 32, 50000

-- Returns up to COUNT entries of the tail, after skipping OFFSET.
local function read_tail(offset, count)
  return redis.pcall('ZRANGEBYLEX', TAIL, '-', '+', 'LIMIT', offset, count)
end

-- Removes the entry of TICKET from the tail. Returns the number of entries that remain, and whether the
-- caller can use the tail, as far as that is known.
local function open_tail(queue, ticket)
  if #queue.entries < FRONT_LEN * 64 and (tonumber(redis.pcall('PTTL', TAIL)) or -2) == -2 then
    return 0, true
  end
  local first = read_tail(0, 1)
  local len = not first.err and (not first[1] or parse_entry(first[1], 1))
    and tonumber(redis.pcall('ZREMRANGEBYLEX', TAIL, '[\n' .. ticket, '(\n' .. ticket .. '~'))
    and tonumber(redis.pcall('ZLEXCOUNT', TAIL, '-', '+'))
  return len or 0, len and true
end

-- Moves one surplus entry from the string to the tail, or refills the string from the tail.
local function balance(queue)
  if not queue.has_tail or queue.tail_len == 0 and #queue.entries < FRONT_LEN * 64 then
    return
  end
  local room, at = FRONT_LEN, string.find(queue.entries, ' movable ', 1, true)
  while at and room > 0 do
    room, at = room - 1, string.find(queue.entries, ' movable ', at + 60, true)
  end
  if at then
    -- The fields before the state take 49 to 58 bytes, and no line is shorter than 60.
    local entry = parse_entry(queue.entries, next_line(queue.entries, at - 60))
    -- A client that cannot use the tail could not withdraw an offer from it.
    if entry then
      entry.offer = '-'
    end
    local added = entry and tonumber(redis.pcall('ZADD', TAIL, 0, format_entry(entry)))
    if added then
      queue.tail_len = queue.tail_len + added
      update_entry(queue, entry.ticket, function() return '' end)
    end
  elseif room > 0 and queue.tail_len > 0 then
    local lines = read_tail(0, room)
    queue.tail_len = queue.tail_len - redis.pcall('ZREMRANGEBYLEX', TAIL, '-', '[' .. lines[#lines])
    for _, line in ipairs(lines) do
      update_entry(queue, string.sub(line, 2, 41), function(old) return old and format_entry(old) or line end)
    end
  end
end
