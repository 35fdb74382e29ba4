-- Updates the caller's entry in a lock's wait queue, and then serves the waiters at the front.
--
-- KEYS: the lock, its queue, and if the server allows them the contention marker and the fencing counter.
-- ARGV: operation      join    adds or refreshes the entry. An offer may be granted now or by a later call.
--                      claim   also lifts the reservation at the caller's turn, for the acquire that follows.
--                      leave   removes the entry, if there is one.
--       ticket           all zeros for a call that only serves the queue
--       run              the server's run, or empty
--   and for join and claim:
--       mode             x1 for an exclusive lock, xN for any of N slots, rN or pN for one of N readers or permits
--       wake             "pull", "push", or the number of the caller's shard channel
--       entry_ttl        the least TTL of the queue, in milliseconds
--       label
--       token            the offered or claiming token, or "-"
--   and with an offer:
--       terms            ROUND,TTL,FRESH,BLOCK,COUNTER_TTL
--       is_new           "1" if the offer may be stored, and "0" if it may only be refreshed
-- `stored` is the value of the queue's key.
-- Reply: "MICROSECONDS NOTICE". src/redlock/wire/queue.rs lists the notices.
-- A second result, for parts/pool.lua, lists the entries for a choice of slots that the call has affected.
--
-- The script never deletes or shortens a holder's lock, and it writes a token only where an acquire would.
-- The steps are at the end. src/testing/model/queue/script.rs has the same ones.
-- luacheck: read globals stored find match sub format_entry locate next_line parse_entry replace_start splice
-- luacheck: read globals RESERVATION count_holders open_list prune store_list
-- luacheck: read globals copy_successor count is_connected notify open_tail run_of send_notices
local operation, ticket, run, mode, wake, entry_ttl, label, token, terms, is_new = unpack(ARGV)
-- include parts/entries
-- include parts/holders
-- include parts/notices

-- How long a called waiter has to respond.
local CALL = 300
-- How long the queue keeps newcomers out of a holder list without hearing from its first waiter.
local BLOCK = 750
-- That reservation is renewed if it ends within this time, which is the case at each check by that waiter.
local RENEW_WITHIN = 500
-- How long the lock is left free for a client that does not know the queue.
local GAP = 50
-- The length of the movable entries in the queue's string from which new ones go to the tail.
local FRONT_BYTES = 4608
-- The notice that makes a waiter refresh its entry at once.
local REJOIN = 'reserved 0 0 0'

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local queue = {text = stored or 'queue:1 0 - -'}
if type(queue.text) == 'string' then
  queue.gap, queue.ticket, queue.token, queue.at = match(queue.text, '^queue:1 (%d+) ([%d-]+) ([%x-]+)()')
end
if not queue.at then
  return redis.error_reply('QUEUE the key of the wait queue holds another value')
end
queue.gap, queue.ttl = tonumber(queue.gap), math.max(redis.call('PTTL', KEYS[2]), tonumber(entry_ttl or BLOCK))

-- The tail's key is derived instead of declared, so that the queue works where it is not accessible.
local tail_key, tail = KEYS[2] .. ':tail', nil
local is_long = #queue.text > FRONT_BYTES or (tonumber(redis.pcall('PTTL', tail_key)) or -2) ~= -2
if is_long then
  -- include parts/tail
  tail = open_tail(queue, tail_key, FRONT_BYTES)
end

local marker = KEYS[3] and redis.pcall('GET', KEYS[3])
local value = redis.call('GET', KEYS[1])
local lock_ttl = value and redis.call('PTTL', KEYS[1])
local list = open_list(value, lock_ttl, now)
-- True if one client holds the whole lock.
local is_held = value and not list.heading
-- True if the key lists holders, or reservations of older clients.
local is_listed = list.at <= #list.text
-- True if the holder came through the queue, so that its release will serve it.
local is_managed = is_held and sub(value, 1, TOKEN_LEN) == queue.token or is_listed and queue.token ~= '-'

-- The caller's `entry`, `offer` and `notice`, and the `flags` of its place.
local own = {offer = '-', flags = 0}
-- The lines of the visited entries that stay in the queue.
local kept = {}
-- The waiters whose turn it is: their number, the `head` among them, and the range of their deadlines.
local called = {count = 0, first_due = math.huge, last_due = 0}
-- The first waiter that must go on waiting, and the number that were dropped because they did not respond.
local first, lapsed = nil, 0
local is_changed, has_granted, has_called = operation == 'leave', false, false
local choices

local function record_choice(entry, is_dropped)
  if entry and entry.kind == 'x' and entry.limit > 1 then
    choices = choices or {}
    choices[#choices + 1], entry.is_dropped = entry, is_dropped
    if is_dropped then
      -- include parts/successor
      copy_successor(queue, entry)
    end
  end
end

local function remove_entry()
  -- A server whose memory is full refuses only a script's first write, and never PEXPIRE.
  redis.call('PEXPIRE', KEYS[2], queue.ttl)
  if find(ticket, '[^0]') then
    local from, to = locate(queue, ticket)
    local entry = from < to and parse_entry(queue.text, from)
    splice(queue, from, to, '')
    record_choice(entry, true)
    if tail then
      tail.take(ticket)
    end
  end
end

-- Adds or refreshes the caller's entry, unless the caller already has the lock or the queue is full.
local function update_entry()
  local QUEUE_BYTES_MAX = 262144
  local OFFER_BYTES_MAX, TAIL_LEN_MAX = 12288, 50000
  if value and token ~= '-' and is_new ~= '1' and find(value, token, 1, true) then
    return
  end
  local can_remove, old, ahead
  if tail then
    can_remove, old = tail.take(ticket, is_new == '0')
  end
  if can_remove then
    tail.spill(ticket)
    ahead = tail.count_before(ticket)
  end
  local from, to = locate(queue, ticket)
  if from < to then
    old = parse_entry(queue.text, from)
    record_choice(old)
  elseif operation == 'claim' and mode ~= 'x1' and sub(mode, 1, 1) == 'x' then
    -- A claim for a choice of slots only replaces its copy. Leaving the line would not remove a new entry.
    return
  elseif #queue.text > QUEUE_BYTES_MAX or (ahead or 0) >= TAIL_LEN_MAX then
    own.is_left_out = true
    return
  end

  -- The client repeats an offer as new only if it knows that this node has neither stored nor granted it. Any other
  -- call can only refresh a stored offer, so a node grants each token at most once.
  if terms and (is_new == '1' or old and sub(old.offer, 1, TOKEN_LEN) == token) then
    own.offer = token .. ',' .. terms
  end
  local entry = {
    ticket = ticket, kind = sub(mode, 1, 1), limit = tonumber(sub(mode, 2)), state = 'movable', seen = now,
    channel = wake == 'push' and 0 or tonumber(wake), due = 0, offer = own.offer, label = label,
  }
  if not (old and old.channel and old.channel == entry.channel or is_connected(entry)) then
    entry.channel, entry.offer = nil, '-'
  end
  -- A waiter ahead that cannot subscribe probably cannot publish either when it releases the lock.
  local is_notified = entry.channel and (find(queue.text, ' pull ', 1, true) or from) >= from

  local belongs_in_tail = is_long and (ahead ~= 0 or from == to and tail.starts_at(from))
  if belongs_in_tail and ahead and tail.add(entry) then
    splice(queue, from, to, '')
  else
    entry.state = belongs_in_tail and 'waits' or 'movable'
    -- An offer this far back would be stale before its turn, and makes every call slower.
    entry.offer = from <= OFFER_BYTES_MAX and entry.offer or '-'
    splice(queue, from, to, format_entry(entry))
  end
  record_choice(entry)
  own.entry, own.flags = entry, (is_notified and FLAG_SUBSCRIBED or 0) + (entry.offer ~= '-' and FLAG_HAS_OFFER or 0)
end

-- Leaves every other turn to older clients, which set the marker to "1" when they lose a race.
local function open_gap()
  if marker == '1' and queue.gap == 0 and queue.at <= #queue.text and not is_held and not is_listed then
    redis.call('DEL', KEYS[3])
    redis.call('DEL', KEYS[1])
    queue.gap = now + GAP
  elseif is_held and queue.gap > 0 then
    queue.gap = 1
  end
end

local function heading_of(entry)
  return entry.kind == 'p' and 'permits:1' or 'shared:1'
end

local function has_room_for(entry)
  if is_held or now < queue.gap or called.head and (entry.kind == 'x' or entry.kind ~= called.head.kind) then
    return false
  elseif not is_listed then
    return called.count < entry.limit
  elseif entry.kind == 'x' or list.heading ~= heading_of(entry) then
    return false
  end
  -- A permit request that was not admitted has a lower limit, which also keeps later ones from passing it.
  local room = math.min(entry.limit, (called.head or entry).limit) - called.count
  if count_holders(list) >= room and not list.is_pruned and list.reserved_until < now + RENEW_WITHIN then
    prune(list)
  end
  return count_holders(list) < room
end

-- Returns the notice for a waiter that has `position` others between it and the front.
local function place(position, is_turn, flags)
  local state, ttl = 'listed', CALL
  if is_turn then
    state = 'turn'
  elseif is_held then
    state, ttl = 'held', lock_ttl
  elseif now < queue.gap then
    state, ttl = 'reserved', queue.gap - now
  elseif called.head then
    state, ttl = 'reserved', math.max(called.first_due - now + 1, 0)
  end
  flags = (flags or 0) + ((is_managed or called.head) and FLAG_MANAGED or 0)
  return string.format('%s %d %.0f %d', state, math.min(position, 65535), ttl, flags)
end

-- Adds `block` to the lock's fencing counter and returns the result. Returns nothing or raises an error if it cannot.
local function advance_counter(block, counter_ttl)
  -- A cluster call does not declare the counter, because the caller's ACL may not cover it.
  local lock = KEYS[1]
  local stem = KEYS[2] == lock .. ':wait-queue' and lock or not find(lock, '}', 1, true) and '{' .. lock .. '}'
  local KEYS = {stem and stem .. ':fencing-counter'}
  -- include parts/expiry
  -- include parts/run
  -- include parts/count
  run = run and run_of(run)
  return KEYS[1] and run and count(1, counter_ttl, run, tonumber(block), 0)
end

-- Gives the lock to the offered token, as a delayed acquire would. Returns the notice, or nothing if the offer cannot
-- be used. The waiter is then called, and its own acquire reports any lasting cause.
local function grant(entry, offer)
  local holder, round, ttl, fresh, block, counter_ttl = match(offer, '^(%x+),(%d+),(%d+),(%d+),(%d+),(%d+)$')
  local is_fresh = holder and math.abs(now - entry.seen) <= tonumber(fresh)
  -- A repair may have listed the token already, and only the acquire scripts honour an older client's reservation.
  if not is_fresh or find(list.text, holder, 1, true) or list.wish > 0 then
    return
  end
  local is_ok, number = true, '0'
  if block ~= '0' then
    is_ok, number = pcall(advance_counter, block, counter_ttl)
  end
  if not is_ok or not number then
    return
  end
  local notice = 'grant ' .. holder .. ' ' .. round .. ' ' .. number
  local labelled = entry.label == '' and holder or holder .. ' ' .. entry.label
  if entry.kind == 'x' then
    redis.call('SET', KEYS[1], labelled, 'PX', ttl)
    is_held, lock_ttl = true, ttl
  else
    local since = now
    if entry.kind == 'p' then
      since = math.min(now, tonumber(sub(entry.ticket, 1, TICKET_MILLIS_END)))
      labelled = labelled .. ' limit ' .. entry.limit
      notice = is_listed and notice .. ' among' or notice
    end
    list[#list + 1] = string.format('\n%s %.0f %.0f %s', entry.kind, now + ttl, since, labelled)
    is_listed, list.heading, list.ends = true, heading_of(entry), math.max(list.ends, now + ttl)
  end
  is_managed, is_changed, has_granted = true, true, true
  queue.gap, queue.ticket, queue.token = 0, entry.ticket, holder
  return notice
end

-- Serves a waiter whose turn it is. Returns true if it stays in the queue, as a called waiter.
local function serve(entry, is_own)
  -- The `seen` time of a waiter whose caller could not publish. The next client that can will tell it.
  local UNTOLD = 0
  if not is_own and entry.state == 'called' then
    if entry.seen == UNTOLD and is_connected(entry) then
      entry.seen, entry.offer = now, '-'
      notify(entry, place(0, true))
    end
    return true
  end
  is_changed = is_changed or not is_own
  local is_reachable = is_own or is_connected(entry)
  local notice = is_reachable and grant(entry, is_own and own.offer or entry.offer)
  if is_own then
    own.notice = notice
  elseif is_reachable then
    notify(entry, notice or place(0, true))
  elseif entry.channel then
    entry.seen = UNTOLD
  end
  if notice or is_reachable == false then
    return false
  end
  entry.state, entry.due, queue.gap, has_called = 'called', now + CALL, 0, has_called or not is_own
  return true
end

-- Keeps the called waiter `entry`. If `is_settled`, nothing has happened to it, and the waiters that were called with
-- it are counted without being parsed.
local function keep_called(entry, is_settled)
  called.head, called.count = called.head or entry, called.count + 1
  called.first_due, called.last_due = math.min(called.first_due, entry.due), math.max(called.last_due, entry.due)
  local from, alike = queue.at, '^' .. entry.kind .. entry.limit .. ' %l+ called '
  while is_settled and find(queue.text, alike, queue.at + ENTRY_AFTER_TICKET) and has_room_for(entry) do
    called.count, queue.at = called.count + 1, next_line(queue.text, queue.at)
  end
  kept[#kept + 1] = format_entry(entry) .. sub(queue.text, from, queue.at - 1)
end

-- Keeps the first waiter that must go on waiting informed. Returns true if it stays in the queue.
local function inform(entry, is_own)
  -- The call that reserved the lock for an earlier waiter has told this one.
  local is_told = is_managed or called.head and list.reserved_until > 0 and entry.state ~= 'called'
  if entry.state == 'called' then
    entry.state, entry.due = 'waits', 0
  end
  if not is_listed or called.head then
    entry.due = 0
  elseif entry.due == 0 then
    entry.due = now + BLOCK
  end
  if is_own or is_told and not is_changed then
    return true
  end
  local is_reachable = is_connected(entry)
  if is_reachable then
    notify(entry, place(0))
  end
  return is_reachable ~= false
end

-- Returns the next entry and moves past it. Drops malformed lines.
local function next_entry()
  repeat
    if tail then
      tail.refill()
    end
    local at, entry = queue.at, parse_entry(queue.text, queue.at)
    queue.at = next_line(queue.text, at)
    if entry then
      return entry
    end
  until queue.at == at
end

-- Visits entries from the front, up to and including the first that must go on waiting.
local function serve_front()
  -- A waiter without a subscription reacts to a reservation. It is gone if it was last seen before a lapsed one.
  local silent_before = 0
  for entry in next_entry do
    local is_own, was_called, kept_before = entry.ticket == ticket, entry.state == 'called', #kept
    if not entry.channel and entry.seen < silent_before then
      is_changed = true
    elseif entry.due > 0 and entry.due < now then
      is_changed, lapsed = true, lapsed + 1
      silent_before = math.max(silent_before, entry.due - (was_called and CALL or BLOCK))
      notify(entry, REJOIN)
    elseif has_room_for(entry) then
      local is_settled = was_called and entry.seen > 0
      if serve(entry, is_own) then
        keep_called(entry, is_settled)
        own.notice = is_own and place(0, true, own.flags) or own.notice
      end
    elseif inform(entry, is_own) then
      first, kept[#kept + 1] = entry, format_entry(entry)
      -- The entry may have come from the tail, and then has no copies yet.
      record_choice(is_changed and entry)
      return
    else
      is_changed = true
    end
    record_choice(#kept == kept_before and entry, true)
  end
end

-- Handles a caller that still waits, although it or a younger waiter was the last to be let in.
local function admit_passed_over()
  -- A waiter that returns with its old rank can cut a called group in two. The others may still join the holders, or
  -- distant waiters would be cut off each time. Each such claim lowers the last ticket, so they end.
  -- A ticket that starts with 9 belongs to a try, and says nothing about its arrival.
  if is_listed and queue.ticket < '9' and has_room_for(own.entry) then
    own.notice = place(0, true, own.flags)
  elseif ticket ~= queue.ticket then
    -- Each of the two may have been granted some of the nodes. The younger one gives way unless it has a quorum.
    -- All lockers choose the same shard channel on one master.
    notify({ticket = queue.ticket, channel = KEYS[4] and 0 or own.entry.channel}, 'yield ' .. queue.token)
  end
end

-- Returns the offsets of the first 128 unvisited lines that start before `stop`, and the offset after them.
local function lines_before(stop)
  local lines, at = {}, queue.at
  while at < stop and #lines < 128 do
    lines[#lines + 1], at = at, next_line(queue.text, at)
  end
  return lines, at
end

-- Returns the number of waiters between the caller and the front. A caller that did not fit counts as last.
local function own_position()
  local rank = own.is_left_out and string.rep('9', TICKET_LEN) or ticket
  if not first or rank <= first.ticket then
    return 0
  end
  local stop = locate(queue, rank)
  local lines, at = lines_before(stop)
  -- Further lines are estimated from their size.
  return 1 + #lines + math.floor((stop - at) / ENTRY_LEN_TYPICAL) + (tail and tail.count_before(rank) or 0)
end

-- Tells the last waiter and those at doubling distances their positions, from which they know when to check. The
-- called waiters may be paused, and so may the ones behind them.
local function notify_backups()
  local lines = lines_before(#queue.text + 1)
  local position, last = 0, math.min(#lines + (tail and tail.count_before('~') or 0), 128)
  while position < last do
    position = math.min(math.max(position * 2, 1), last)
    local at = lines[position]
    local entry = parse_entry(at and queue.text or tail.read(position - #lines - 1, 1)[1], at or 1)
    if entry and entry.ticket ~= ticket then
      notify(entry, place(position))
    end
  end
end

-- Gives twice as many waiters as have lapsed one call's time to respond, because waiters are often paused together.
local function ask_to_respond()
  for _ = 1, math.min(2 * lapsed, 32) do
    local entry = next_entry()
    if entry and entry.due == 0 and entry.ticket ~= ticket and is_connected(entry) then
      entry.due = now + CALL
      notify(entry, REJOIN)
    end
    kept[#kept + 1] = entry and format_entry(entry)
  end
end

-- Writes the new holders of a list, and the reservation that keeps newcomers out while anybody waits.
local function reserve()
  local front = called.head or first
  if operation == 'claim' and own.notice then
    front, queue.ticket, queue.token = nil, ticket, token
  end
  local needs_write = list[1]
  if not front then
    needs_write, list.reservation, list.reserved_until = needs_write or list.reserved_until > 0, '', 0
  elseif has_called or list.reserved_until < (is_listed and now + RENEW_WITHIN or called.last_due) then
    -- Calling a waiter always writes the key, because only that tells a waiter without a subscription of its turn.
    needs_write, list.reserved_until = true, is_listed and now + BLOCK or called.last_due
    list.reservation = string.format('\nw %.0f %s %s', list.reserved_until,
      sub(front.ticket, 1, TICKET_MILLIS_END), RESERVATION)
    list.heading = is_listed and list.heading or heading_of(front)
  end
  if needs_write then
    store_list(list, now)
  end
end

-- Sets the marker while an older client keeps retaking the lock. That client pauses if it finds the marker.
local function mark()
  local is_overtaken = is_held and not is_managed and first and now - sub(first.ticket, 1, TICKET_MILLIS_END) > GAP
  if is_overtaken and marker == false then
    redis.call('SET', KEYS[3], 'queue', 'PX', 10000)
  elseif marker == 'queue' and not is_overtaken then
    redis.call('DEL', KEYS[3])
  end
end

-- Stores the queue. After a grant even an empty one is needed, so that an older waiter can ask the holder to yield.
local function store()
  if not kept[1] and not has_granted then
    return redis.call('DEL', KEYS[2])
  end
  local heading = string.format('queue:1 %.0f %s %s', queue.gap, queue.ticket, queue.token)
  local text = replace_start(queue.text, queue.at, heading .. table.concat(kept))
  -- A "leave" rarely changes anything, and has already set the expiry.
  if text ~= stored or mode then
    redis.call('SET', KEYS[2], text, 'PX', kept[1] and queue.ttl or CALL)
  end
  if tail and tail.has_entries then
    redis.call('PEXPIRE', tail_key, queue.ttl)
  end
end

if mode then
  update_entry()
else
  remove_entry()
end
open_gap()
serve_front()
if own.entry and not own.notice and is_managed and ticket <= queue.ticket then
  admit_passed_over()
end
-- A caller that finds paused waiters may be the only one that responds, so it watches the queue as if it were next.
-- It knows of them if it has dropped some, or if the next entry has yet to respond.
local behind = called.head and parse_entry(queue.text, queue.at)
local is_stalled = not is_held and (lapsed > 0 or behind and behind.due > 0)
local notice = not mode and 'left' or own.notice or place(is_stalled and 0 or own_position(), false, own.flags)
if has_called then
  notify_backups()
end
if is_stalled then
  ask_to_respond()
end
if not is_held and now >= queue.gap then
  reserve()
end
mark()
store()
send_notices()
return time[1] .. sub('00000' .. time[2], -6) .. ' ' .. notice, choices
