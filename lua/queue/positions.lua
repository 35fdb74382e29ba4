-- The steps of queue/general.lua that concern the waiters behind the front. Needs queue/front.
-- luacheck: read globals REJOIN format_entry is_connected locate next_entry next_line notify parse_entry place

-- Returns the offsets of the first 128 unvisited lines that start before `stop`, and the offset after them.
local function lines_before(queue, stop)
  local lines, at = {}, queue.at
  while at < stop and #lines < 128 do
    lines[#lines + 1], at = at, next_line(queue.text, at)
  end
  return lines, at
end

-- Returns the number of waiters between the caller and the front. A caller that did not fit counts as last.
local function own_position(call)
  local queue, first = call.queue, call.front.first
  local rank = call.own.is_left_out and string.rep('9', TICKET_LEN) or call.ticket
  if not first or rank <= first.ticket then
    return 0
  end
  local stop = locate(queue, rank)
  local lines, at = lines_before(queue, stop)
  local in_tail = queue.tail and queue.tail.count_before(rank) or 0
  -- Further lines are estimated from their size.
  return 1 + #lines + math.floor((stop - at) / ENTRY_LEN_TYPICAL) + in_tail
end

-- Tells the last waiter and those at doubling distances their positions, from which they know when to check. The
-- called waiters may be paused, and so may the ones behind them.
local function notify_backups(call)
  local queue, tail = call.queue, call.queue.tail
  local lines = lines_before(queue, #queue.text + 1)
  local position, last = 0, math.min(#lines + (tail and tail.count_before('~') or 0), 128)
  while position < last do
    position = math.min(math.max(position * 2, 1), last)
    local at = lines[position]
    local entry = parse_entry(at and queue.text or tail.read(position - #lines - 1, 1)[1], at or 1)
    -- A called waiter learns its position when it responds. If it were told to wait, nothing would call it again.
    if entry and entry.ticket ~= call.ticket and entry.state ~= 'called' then
      notify(call, entry, place(call, position))
    end
  end
end

-- Gives twice as many waiters as have lapsed one call's time to respond, because waiters are often paused together.
local function ask_to_respond(call)
  local front = call.front
  for _ = 1, math.min(2 * front.lapsed, 32) do
    local entry = next_entry(call.queue)
    if entry and entry.due == 0 and entry.ticket ~= call.ticket and is_connected(entry.ticket, entry.channel) then
      entry.due = call.now + CALL
      notify(call, entry, REJOIN)
    end
    front[#front + 1] = entry and format_entry(entry)
  end
end
