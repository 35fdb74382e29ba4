-- The steps of queue/general.lua that track the waiters for a choice of slots. queue/pool.lua explains their line and
-- its copies.
-- luacheck: read globals find format_entry locate next_line parse_entry splice

-- Copies the waiter that follows `dropped` in its line into `queue`, whose key is `queue_key`. Without that copy, a
-- later waiter in `queue` could take the slot before queue/pool.lua has updated the copies.
local function copy_successor(queue, queue_key, dropped)
  local key = string.gsub(queue_key, ':%d+:wait%-queue$', ':' .. dropped.limit - 1 .. ':wait-queue')
  local line, mode = key ~= queue_key and redis.pcall('GET', key), ' x' .. dropped.limit .. ' '
  if type(line) ~= 'string' then
    return
  end
  local _, after = locate({text = line, at = next_line(line, 0)}, dropped.ticket)
  local at = find(line, mode, after, true)
  if not at and redis.pcall('PTTL', key .. ':tail') ~= -2 then
    line = table.concat(redis.pcall('ZRANGEBYLEX', key .. ':tail', '(\n' .. dropped.ticket .. '~', '+', 'LIMIT', 0, 16))
    at = find(line, mode, 1, true)
  end
  local entry = at and parse_entry(line, at - ENTRY_TICKET_END)
  if entry then
    entry.state, entry.due = 'waits', 0
    local from, to = locate(queue, entry.ticket)
    splice(queue, from, from, from == to and format_entry(entry) or '')
  end
end

-- Records that `call` has affected or dropped `entry`, if that is an entry for a choice of slots.
local function record_choice(call, entry, is_dropped)
  if entry and entry.kind == 'x' and entry.limit > 1 then
    call.choices = call.choices or {}
    call.choices[#call.choices + 1], entry.is_dropped = entry, is_dropped
    if is_dropped then
      copy_successor(call.queue, call.keys[2], entry)
    end
  end
end
