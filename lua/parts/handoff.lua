-- A short path for the most common result of queue.lua, because the lock is idle while the script runs.
-- tests/servers/scripts/queue.rs compares both with one model.

-- Grants the free lock `key` to its first waiter and informs the second. Does so only if the first has a fresh offer
-- for an unfenced exclusive lock, and the queue needs nothing else. Returns true in that case.
local function hand_off(key, queue)
  -- These follow from BLOCK and FRONT_BYTES in queue.lua.
  local QUEUE_TTL_MIN, REFILL_BELOW = 750, 1152
  local stored = redis.call('GET', queue) or ''
  local ticket, seen, token, round, ttl, fresh, label, at =
    string.match(stored, '^queue:1 0 %S+ %S+\n(%d+) x1 push movable (%d+) 0 (%x+),(%d+),(%d+),(%d+),0,%d+ ([^\n]*)()')
  local second = at and string.match(stored, '^\n(%d+) %w+ push movable %d+ 0 ', at)
  if not second then
    return false
  end
  local time, queue_ttl = redis.call('TIME'), redis.call('PTTL', queue)
  if math.abs(time[1] * 1000 + math.floor(time[2] / 1000) - seen) > tonumber(fresh) or queue_ttl < QUEUE_TTL_MIN
    or not string.find(stored, ' movable ', at + REFILL_BELOW, true) and redis.call('EXISTS', queue .. ':tail') > 0 then
    return false
  end
  local holder = 'quorlock:wake:' .. string.sub(ticket, TICKET_LOCKER_START, TICKET_LOCKER_END)
  local waiter = 'quorlock:wake:' .. string.sub(second, TICKET_LOCKER_START, TICKET_LOCKER_END)
  local bystanders = redis.call('PUBLISH', 'quorlock:wake:000000000000000000', '')
  -- A server flushes its connections in reverse order, so testing the new holder last sends its grant sooner.
  if redis.call('PUBLISH', waiter, '') <= bystanders or redis.call('PUBLISH', holder, '') <= bystanders then
    return false
  end
  redis.call('SET', queue, 'queue:1 0 ' .. ticket .. ' ' .. token .. string.sub(stored, at), 'PX', queue_ttl)
  redis.call('SET', key, label == '' and token or token .. ' ' .. label, 'PX', ttl)
  redis.call('PUBLISH', holder, ticket .. ' grant ' .. token .. ' ' .. round .. ' 0\n' .. key)
  redis.call('PUBLISH', waiter, second .. ' held 0 ' .. ttl .. ' 1\n' .. key)
  return true
end
