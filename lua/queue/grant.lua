-- Gives a lock to an offered token, as a delayed acquire would. Needs queue/holders.
-- luacheck: read globals HEADINGS advance_counter find match sub

-- Grants `lock` to `offer`, which belongs to `entry`. The caller must store the lock. Returns the notice and the token,
-- or nothing if the offer cannot be used. The waiter is then called, and its own acquire reports any lasting cause.
local function grant(keys, run, lock, entry, offer, now)
  local token, round, ttl, fresh, block, counter_ttl = match(offer, '^(%x+),(%d+),(%d+),(%d+),(%d+),(%d+)$')
  local is_fresh = token and math.abs(now - entry.seen) <= tonumber(fresh)
  -- A repair may have listed the token already, and only the acquire scripts honour an older client's reservation.
  if not is_fresh or find(lock.text, token, 1, true) or lock.wish > 0 then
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
    lock.is_held, lock.holder, lock.ttl = true, holder, ttl
    return notice, token
  end
  local since = now
  if entry.kind == 'p' then
    since = math.min(now, tonumber(sub(entry.ticket, 1, TICKET_MILLIS_END)))
    holder = holder .. ' limit ' .. entry.limit
    notice = lock.is_listed and notice .. ' among' or notice
  end
  lock[#lock + 1] = string.format('\n%s %.0f %.0f %s', entry.kind, now + ttl, since, holder)
  lock.is_listed, lock.heading, lock.ends = true, HEADINGS[entry.kind], math.max(lock.ends, now + ttl)
  return notice, token
end
