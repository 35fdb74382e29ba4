-- Keeps the back of a long wait queue in a sorted set, the tail, so that a call costs the same at any length.
-- Needs queue/entries.
--
-- Every movable entry in the queue's string ranks before the whole tail. The string also has the entries that
-- cannot be moved, as on a server that lets scripts write only declared keys. The serving rules see only the string.
-- luacheck: read globals find format_entry locate parse_entry splice sub

-- Returns the tail of `queue`, or nothing if the caller cannot read it or its key has other data.
local function open_tail(queue)
  local key, tail = queue.tail_key, {}

  -- Returns up to `count` entries, after skipping `offset`.
  function tail.read(offset, count)
    return redis.pcall('ZRANGEBYLEX', key, '-', '+', 'LIMIT', offset, count)
  end

  -- Returns the number of entries that rank before `ticket`, or nothing if the caller may not count.
  function tail.count_before(ticket)
    return tonumber(redis.pcall('ZLEXCOUNT', key, '-', '(\n' .. ticket))
  end

  -- Returns true if the string has enough movable entries before offset `at`, and none after it.
  function tail.starts_at(at)
    local start = find(queue.text, ' movable ', queue.at, true) or at
    return at > start + FRONT_BYTES and not find(queue.text, ' movable ', at, true)
  end

  -- Adds `entry`, and returns true on success.
  function tail.add(entry)
    local is_added = type(redis.pcall('ZADD', key, '0', format_entry(entry))) == 'number'
    tail.has_entries = tail.has_entries or is_added
    return is_added
  end

  -- Removes the entry of `ticket`. Returns true if the caller may do that, and the entry if `is_wanted`.
  function tail.take(ticket, is_wanted)
    local from, to = '[\n' .. ticket, '(\n' .. ticket .. '~'
    local line = is_wanted and redis.pcall('ZRANGEBYLEX', key, from, to)[1]
    -- Only Lua's pcall catches the refusal of Kvrocks to write an undeclared key.
    local _, count = pcall(function() return redis.pcall('ZREMRANGEBYLEX', key, from, to) end)
    return type(count) == 'number', line and parse_entry(line, 1)
  end

  -- Moves the string's surplus to the tail, apart from the entry of `ticket`. Only entries that arrive out of
  -- order cause a surplus.
  function tail.spill(ticket)
    local start = #queue.text > SPILL_BYTES and find(queue.text, ' movable ', queue.at, true)
    if start and find(queue.text, ' movable ', start + SPILL_BYTES, true) then
      local kept = string.gsub(sub(queue.text, start + FRONT_BYTES), '\n[^\n]*', function(line)
        local entry = parse_entry(line, 1)
        if entry and entry.state == 'movable' and entry.ticket ~= ticket then
          -- The entry's own client may be unable to withdraw an offer from the tail.
          entry.offer = '-'
          return tail.add(entry) and ''
        end
      end)
      splice(queue, start + FRONT_BYTES, #queue.text + 1, kept)
    end
  end

  -- Moves the tail's first entries to the string, if few movable ones are left there.
  function tail.refill()
    if not tail.has_entries or find(queue.text, ' movable ', queue.at + REFILL_BELOW, true) then
      return
    end
    local lines = tail.read('0', 'REFILL_LEN')
    tail.has_entries = #lines == REFILL_LEN
    if not lines[1] or not tonumber(redis.pcall('ZREMRANGEBYLEX', key, '-', '[' .. lines[#lines])) then
      return
    end
    for i, line in ipairs(lines) do
      local from, to = locate(queue, sub(line, ENTRY_TICKET_START, ENTRY_TICKET_END))
      if from > #queue.text then
        return splice(queue, from, to, table.concat(lines, '', i))
      elseif from == to then
        splice(queue, from, to, line)
      end
    end
  end

  local first = tail.read('0', '1')
  tail.has_entries = first[1] ~= nil
  return not first.err and (not first[1] or find(first[1], '^\n%d+ [xrp]%d+ %l+ movable ')) and tail or nil
end
