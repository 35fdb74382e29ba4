-- Updates the caller's entry in a lock's wait queue, and then serves the waiters at the front.
--
-- KEYS: lock, queue, and if the server allows them the contention marker and the fencing counter.
-- ARGV: operation, ticket, run, and for "join" and "claim": mode, wake, the queue's ttl, label, token, offer, is_new.
--   join   Adds or refreshes the entry. With an offer, the lock may be granted to the token, now or by a later call.
--   claim  Also lifts the reservation if it is the caller's turn, so that the acquire that follows can succeed.
--   leave  Removes the entry, if there is one.
--   time   Replies as "leave" does for a lock without a queue, and changes nothing.
-- `stored` is the value of the queue's key.
-- Replies "MICROSECONDS NOTICE". src/redlock/wire/queue.rs lists the notices.
--
-- This script never deletes or shortens a holder's lock, and it writes a token only where nobody holds the lock.
local operation, ticket, run = ARGV[1], ARGV[2], ARGV[3]

-- How long a called waiter has to respond.
local CALL = 300
-- How long the queue keeps newcomers out of a holder list without hearing from its first waiter.
local BLOCK = 750
-- How long the lock is left free for a client that does not know the queue.
local GAP = 50
-- The token of the queue's reservation in a holder list.
local RESERVATION = string.rep('0', 40)
-- The notice that makes a waiter refresh its entry at once.
local REJOIN = 'reserved 0 0 0'
-- The `seen` time of a waiter that was called by a client that may not publish. The next client that may will tell it.
local UNTOLD = 0
-- Entries further back than this many bytes store no offer, because it would be stale before their turn.
local OFFER_BYTES_MAX = 12288

local time = redis.call('TIME')
local queue = parse_queue(stored)
if not queue then
  return redis.error_reply('QUEUE the key of the wait queue holds another value')
end
local marker = KEYS[3] and redis.pcall('GET', KEYS[3])

local queue_ttl = math.max(redis.call('PTTL', KEYS[2]), tonumber(ARGV[6] or BLOCK))
if operation == 'leave' then
  -- An entry must be removable when the memory is full. A server then refuses only a script's first write, and never PEXPIRE.
  redis.call('PEXPIRE', KEYS[2], queue_ttl)
  update_entry(queue, ticket, function() return '' end)
end

local value = redis.call('GET', KEYS[1])
queue.tail_len, queue.has_tail = open_tail(queue, ticket)
balance(queue)
-- A waiter that does not fit is told that it is last and will not be notified, so it asks again later.
local is_full = #queue.entries > QUEUE_BYTES_MAX or queue.tail_len >= TAIL_LEN_MAX
if is_full and operation ~= 'leave' and not string.find(queue.entries, ticket, 1, true) then
  operation = 'full'
end

local heading = value and (string.match(value, '^(shared:1)\n') or string.match(value, '^(permits:1)\n'))
local list = read(heading and value or '', RESERVATION)
-- True if one client holds the whole lock.
local is_held = value and not heading
-- True if the key lists holders, or reservations of older clients.
local is_listed = #list > 0
local is_managed = is_held and string.sub(value, 1, 40) == queue.token or is_listed and queue.token ~= '-'

-- The caller's own entry and offer, and the flags of its notice: 2 if it will be notified, and 4 if its offer is stored.
-- The offer is stored only if a grant can be published.
local own_entry, own_offer, own_flags = nil, '-', 0
if (operation == 'join' or operation == 'claim') and not (is_held and string.sub(value, 1, 40) == ARGV[8]) then
  update_entry(queue, ticket, function(old, at)
    -- The client repeats an offer as new only if it knows that this node has neither stored nor granted it. Any other call can
    -- only refresh a stored offer, so a node grants each token at most once.
    if ARGV[9] and (ARGV[10] == '1' or old and string.sub(old.offer, 1, 40) == ARGV[8]) then
      own_offer = ARGV[8] .. ',' .. ARGV[9]
    end
    local is_subscribed = ARGV[5] == 'push' and (old and old.is_subscribed or is_connected(ticket)) or false
    -- A waiter ahead that cannot subscribe probably cannot publish either when it releases the lock.
    own_flags = is_subscribed and (string.find(queue.entries, ' pull ', 1, true) or at) >= at and 2 or 0
    own_entry = {
      ticket = ticket, kind = string.sub(ARGV[4], 1, 1), limit = tonumber(string.sub(ARGV[4], 2)), is_subscribed = is_subscribed,
      is_movable = queue.has_tail, seen = now, due = 0, label = ARGV[7],
      offer = is_subscribed and at <= OFFER_BYTES_MAX and own_offer or '-',
    }
    return format_entry(own_entry)
  end)
  balance(queue)
  own_flags = own_flags + (own_entry.offer ~= '-' and string.find(queue.entries, ticket, 1, true) and 4 or 0)
  -- Two waiters may each have been granted some of the nodes. The younger one gives way unless it has a quorum.
  if is_held and is_managed and ticket < queue.ticket then
    notify(queue.ticket, 'yield ' .. queue.token)
  end
end

-- Older clients set the marker to "1" when they lose a race. Every other turn is then left to them.
if marker == '1' and queue.gap == 0 and queue.entries ~= '' and not is_held and not is_listed then
  redis.call('DEL', KEYS[3])
  queue.gap = now + GAP
  if value then
    redis.call('DEL', KEYS[1])
  end
  list.own = nil
elseif is_held and queue.gap > 0 then
  queue.gap = 1
end
local is_gap = now < queue.gap

-- The waiters whose turn it is, and the earliest and latest time by which one of them must respond.
local called, first_due, last_due = {}, math.huge, 0

local function has_room_for(entry)
  if is_held or is_gap or called[1] and (entry.kind == 'x' or entry.kind ~= called[1].kind) then
    return false
  elseif entry.kind == 'x' then
    return not is_listed
  end
  local is_same_list = heading == (entry.kind == 'p' and 'permits:1' or 'shared:1')
  return (is_same_list or not is_listed) and list.holders + #called < entry.limit
end

-- Returns the notice for a waiter that has POSITION others between it and the front.
local function place(position, is_turn, is_own)
  local state, ttl = 'reserved', is_gap and queue.gap - now or math.max(first_due - now + 1, 0)
  if is_turn then
    state, ttl = 'turn', CALL
  elseif is_held then
    state, ttl = 'held', redis.call('PTTL', KEYS[1])
  elseif not is_gap and not called[1] then
    state, ttl = 'listed', CALL
  end
  local flags = ((is_managed or called[1]) and 1 or 0) + (is_own and own_flags or 0)
  return string.format('%s %d %.0f %d', state, math.min(position, 65535), ttl, flags)
end

-- Writes the offered token to the lock, as a delayed acquire would. Returns the notice, or nothing if the offer cannot be used.
local function grant(entry, offer)
  local token, round, ttl, fresh, block, counter_ttl = string.match(offer, '^(%x+),(%d+),(%d+),(%d+),(%d+),(%d+)$')
  if not token or math.abs(now - entry.seen) > tonumber(fresh) or block ~= '0' and not KEYS[4] then
    return
  end
  local is_ok, number = true, '0'
  if block ~= '0' then
    -- If the run is unknown here, the waiter's own acquire may still be able to name it.
    is_ok, number = pcall(run_of, run)
    if is_ok and number then
      is_ok, number = pcall(count, 4, counter_ttl, number, tonumber(block), 0)
    end
  end
  if is_ok and number then
    redis.call('SET', KEYS[1], entry.label == '' and token or token .. ' ' .. entry.label, 'PX', ttl)
    is_held, is_managed, queue.gap, queue.ticket, queue.token = true, true, 0, entry.ticket, token
    return string.format('grant %s %s %s', token, round, number)
  end
end

local own_notice, has_granted, has_called = nil, false, false
local is_changed = operation == 'leave'
-- A waiter without a subscription reacts to a reservation. If it was last seen before one that has now lapsed, it is gone.
local silent_before = 0
-- The number of waiters that were dropped because they did not respond in time.
local lapsed = 0

-- Serves a waiter whose turn it is. Returns true if it stays in the queue.
local function serve(entry, is_own)
  if not is_own and entry.is_called then
    if entry.seen == UNTOLD and is_connected(entry.ticket) then
      entry.seen, entry.offer = now, '-'
      notify(entry.ticket, place(0, true))
    end
    return true
  end
  local is_reachable = is_own or nil
  if not is_own and entry.is_subscribed then
    is_reachable = is_connected(entry.ticket)
  end
  if is_reachable == false then
    return false
  end
  local notice = is_reachable and entry.kind == 'x' and grant(entry, is_own and own_offer or entry.offer)
  if notice and is_own then
    own_notice = notice
  elseif is_reachable and not is_own then
    notify(entry.ticket, notice or place(0, true))
  elseif not is_own and entry.is_subscribed then
    entry.seen = UNTOLD
  end
  if notice then
    has_granted, is_changed = true, true
    return false
  end
  entry.is_called, entry.due, queue.gap, has_called = true, now + CALL, 0, has_called or not is_own
  return true
end

-- Keeps the first waiter that must go on waiting informed. Returns true if it stays in the queue.
local function inform(entry, is_own)
  if entry.is_called or not is_listed or called[1] then
    entry.is_called, entry.due = false, 0
  end
  if is_listed and not called[1] and entry.due == 0 then
    entry.due = now + BLOCK
  end
  if is_own or not entry.is_subscribed or is_managed and not is_changed then
    return true
  end
  local is_reachable = is_connected(entry.ticket)
  if is_reachable then
    notify(entry.ticket, place(0))
  end
  return is_reachable ~= false
end

local entries, at, first = queue.entries, 1, nil
while at <= #entries and not first do
  local entry = parse_entry(entries, at)
  at = next_line(entries, at)
  local is_own = entry and entry.ticket == ticket
  if not entry or not entry.is_subscribed and entry.seen < silent_before then
    is_changed = true
  elseif entry.due > 0 and entry.due < now then
    is_changed, lapsed = true, lapsed + 1
    silent_before = math.max(silent_before, entry.due - (entry.is_called and CALL or BLOCK))
    if entry.is_subscribed then
      notify(entry.ticket, REJOIN)
    end
  elseif not has_room_for(entry) then
    first = inform(entry, is_own) and entry
    is_changed = is_changed or not first
  else
    is_changed = is_changed or not (is_own or entry.is_called)
    if serve(entry, is_own) then
      called[#called + 1], first_due, last_due = entry, math.min(first_due, entry.due), math.max(last_due, entry.due)
      own_notice = is_own and place(0, true, true) or own_notice
    end
  end
  if not first and queue.tail_len > 0 then
    queue.entries = string.sub(entries, at)
    balance(queue)
    entries, at = queue.entries, 1
  end
end

-- A waiter that returns with its old rank can cut a called group in two. Whoever is older than the last one admitted may
-- still join the holders, or distant waiters would be cut off each time. Each such claim lowers that ticket, so they end.
-- The last one admitted may claim again, because a new reservation can arrive between its claim and its acquire.
-- A ticket that starts with 9 belongs to a try, and says nothing about its arrival.
if own_entry and is_listed and ticket <= queue.ticket and queue.ticket < '9' and has_room_for(own_entry) then
  own_notice = place(0, true, true)
end

-- A caller that finds paused waiters may be the only one that responds, so it watches the queue as if it were next. It knows
-- of them if it has dropped some, or if the next entry has yet to respond.
local behind = called[1] and parse_entry(entries, at)
local is_stalled = not is_held and (lapsed > 0 or behind and behind.due > 0)
local rank = operation == 'full' and string.rep('9', 40) or ticket
local own_at = operation ~= 'leave' and not own_notice and not is_stalled and locate(entries, rank) or 0
local lines, line, own_position = {}, at, 0
while line <= #entries and #lines < 128 and (line <= own_at or has_called) do
  lines[#lines + 1] = line
  own_position = line <= own_at and #lines or own_position
  line = next_line(entries, line)
end
-- Further lines are estimated from their size.
own_position = own_position + math.floor(math.max(own_at - line, 0) / 80)
if own_at > 0 and queue.tail_len > 0 then
  own_position = own_position + redis.pcall('ZLEXCOUNT', TAIL, '-', '(\n' .. rank .. '~')
end

-- The called waiters may be paused, and so may the ones behind them. The last waiter and those at doubling distances
-- therefore learn their positions, from which they know when to check.
local position, last = 0, math.min(#lines + queue.tail_len, 128)
while has_called and position < last do
  position = math.min(math.max(position * 2, 1), last)
  local entry = parse_entry(lines[position] and entries or read_tail(position - #lines - 1, 1)[1], lines[position] or 1)
  if entry and entry.is_subscribed and entry.ticket ~= ticket then
    notify(entry.ticket, place(position))
  end
end

-- Waiters are often paused together. Twice as many as have lapsed must now respond at the same time, instead of one by one.
local asked = {}
while is_stalled and #asked < 2 * lapsed and at <= #entries do
  local entry = parse_entry(entries, at)
  at = next_line(entries, at)
  if entry and entry.is_subscribed and entry.due == 0 and entry.ticket ~= ticket and is_connected(entry.ticket) then
    entry.due = now + CALL
    notify(entry.ticket, REJOIN)
  end
  asked[#asked + 1] = entry and format_entry(entry) or ''
end

-- A reservation in the lock's key keeps newcomers out while waiters are called or blocked by a holder list.
local front = called[1] or first
local may_pass = operation == 'claim' and own_notice
-- If newcomers had to queue although they fit beside the holders and all waiters, the queue would never empty. They can also
-- take the room of a called waiter, so that is risked only while it has not waited long.
local has_spare_room = not first and called[1] and list.holders > 0 and list.holders + #called < called[1].limit
  and now - string.sub(called[1].ticket, 1, 13) < BLOCK
if not is_held and not is_gap then
  local what = is_listed and heading or front and front.kind == 'p' and 'permits:1' or 'shared:1'
  local ends = list.own and list.own.ends or 0
  if may_pass or has_spare_room or not front then
    if list.own then
      write(what, list)
    end
  elseif has_called or ends < (is_listed and now + BLOCK / 2 or last_due) then
    -- Calling a waiter always writes the key, because only that tells a waiter without a subscription of its turn.
    add(list, 'w', is_listed and BLOCK or last_due - now, string.sub(front.ticket, 1, 13) .. ' ' .. RESERVATION)
    write(what, list)
  end
end
if may_pass then
  queue.ticket, queue.token = ticket, ARGV[8]
end

-- An older client that keeps retaking the lock pauses if it finds the marker.
local is_overtaken = is_held and not is_managed and first and now - string.sub(first.ticket, 1, 13) > GAP
if is_overtaken and marker == false then
  redis.call('SET', KEYS[3], 'queue', 'PX', 10000)
elseif marker == 'queue' and not is_overtaken then
  redis.call('DEL', KEYS[3])
end

for i = 1, #called do
  called[i] = format_entry(called[i])
end
if front then
  store_queue(queue, table.concat(called) .. (first and format_entry(first) or '') .. table.concat(asked), at, queue_ttl)
elseif has_granted then
  -- The heading lets an older waiter that arrives late ask this one to yield.
  store_queue(queue, '', at, CALL)
else
  redis.call('DEL', KEYS[2])
end
if queue.tail_len > 0 then
  redis.call('PEXPIRE', TAIL, queue_ttl)
end
send_notices()

return string.format('%.0f %s', time[1] * 1000000 + time[2],
  operation == 'leave' and 'left' or own_notice or place(own_position, false, true))
