-- Turns a waiter's offer into a grant, as a delayed acquire would.
-- luacheck: read globals count find match run_of sub

-- Adds `block` to the fencing counter of the lock in `keys`, and returns the result. Returns nothing or raises an error
-- if it cannot.
local function advance_counter(keys, run, block, counter_ttl)
  -- A cluster call does not declare the counter, because the caller's ACL may not cover it.
  local key = keys[1]
  local stem = keys[2] == key .. ':wait-queue' and key or not find(key, '}', 1, true) and '{' .. key .. '}'
  -- include parts/expiry
  -- include parts/run
  -- include parts/count
  run = run_of(run)
  return stem and run and count({stem .. ':fencing-counter'}, 1, counter_ttl, run, tonumber(block), 0)
end

-- Uses `offer`, which belongs to `entry`. `list` is the text of the lock's holder list or '', and `has_rivals` is true
-- if that has other entries.
--
-- Returns the notice, the token, its TTL, and the text that the caller must store: the value of an exclusive lock, or
-- a line for the list. Returns nothing if the offer cannot be used. The waiter is then called, and its own acquire
-- reports any lasting cause.
local function grant(keys, run, entry, offer, list, has_rivals, now)
  local token, round, ttl, fresh, block, counter_ttl = match(offer, '^(%x+),(%d+),(%d+),(%d+),(%d+),(%d+)$')
  local is_fresh = token and math.abs(now - entry.seen) <= tonumber(fresh)
  -- A repair may have listed the token already.
  if not is_fresh or find(list, token, 1, true) then
    return
  end
  local is_ok, number = true, '0'
  if block ~= '0' then
    is_ok, number = pcall(advance_counter, keys, run, block, counter_ttl)
  end
  if not is_ok or not number then
    return
  end
  local notice = 'grant ' .. token .. ' ' .. round .. ' ' .. number
  local holder = entry.label == '' and token or token .. ' ' .. entry.label
  if entry.kind == 'x' then
    return notice, token, ttl, holder
  end
  local since = now
  if entry.kind == 'p' then
    since = math.min(now, tonumber(sub(entry.ticket, 1, TICKET_MILLIS_END)))
    holder = holder .. ' limit ' .. entry.limit
    notice = has_rivals and notice .. ' among' or notice
  end
  return notice, token, ttl, string.format('\n%s %.0f %.0f ', entry.kind, now + ttl, since) .. holder
end
