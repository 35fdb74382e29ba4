-- The short path for the first waiter's leave of a busy lock. In a surge, most waiters time out there. Needs
-- queue/common.
-- luacheck: read globals find is_connected match publish read_refill read_reserved_list sub take_refill
-- include queue/refill

-- Removes the first entry if it has `ticket`, informs the next waiter, and returns true. Returns nothing if the queue
-- needs any other change, and has then at most removed the caller's entry from the tail.
local function leave_front(keys, ticket, stored, now)
  local heading, admitted_token, own, mode, at = match(stored, '^(queue:1 0 [%d-]+ ([%x-]+))\n(%d+) (%w+) [^\n]*()')
  if own ~= ticket or mode ~= 'x1' and sub(mode, 1, 1) == 'x' then
    return
  end
  -- The state of the next waiter must be "movable" or "waits".
  local first, kind, limit, wake, seen, due_at, due =
    match(stored, '^\n(%d+) ([xrp])(%d+) (%l+) [mw]%l+ (%d+) ()(%d+) ', at)
  if due ~= '0' or wake == 'pull' or kind == 'x' and limit ~= '1' then
    return
  end

  -- The lock must have no room for that waiter.
  local value, lock_ttl = redis.call('GET', keys[1]), redis.call('PTTL', keys[1])
  local rest, place, is_managed
  if value and not find(value, '^%l+:1\n') then
    rest, place = sub(stored, at), string.format(' held 0 %d', lock_ttl)
    is_managed = sub(value, 1, TOKEN_LEN) == admitted_token
  else
    local listed_kind, holders = read_reserved_list(value or '', now)
    if not listed_kind or lock_ttl <= 0 or holders < (kind == listed_kind and tonumber(limit) or 1) then
      return
    end
    rest = sub(stored, at, due_at - 1) .. string.format('%.0f', now + BLOCK) .. sub(stored, due_at + 1)
    place, is_managed = ' listed 0 CALL', admitted_token ~= '-'
  end

  -- A join that could not write the tail has left a second entry there.
  local tail_key, refill = keys[2] .. ':tail', nil
  if (tonumber(redis.pcall('PTTL', tail_key)) or -2) ~= -2 then
    redis.pcall('ZREMRANGEBYLEX', tail_key, '[\n' .. ticket, '(\n' .. ticket .. '~')
    refill = read_refill(stored, at, tail_key)
  end
  local queue_ttl, channel = redis.call('PTTL', keys[2]), tonumber(sub(seen, 1, -14)) or 0
  if refill == false or queue_ttl < BLOCK or not is_connected(first, channel) then
    return
  end
  redis.call('SET', keys[2], heading .. rest .. take_refill(tail_key, refill), 'PX', string.format('%d', queue_ttl))
  publish(first, channel, first .. place .. (is_managed and ' FLAG_MANAGED\n' or ' 0\n') .. keys[1])
  return true
end
