-- Replaces a dropped copy in `queue` with a copy of the next waiter in its line, so that no later waiter can pass.
-- parts/pool.lua describes the line and removes the dropped waiter from it. Needs parts/entries.
-- luacheck: read globals find format_entry locate next_line parse_entry splice
local function copy_successor(queue, dropped)
  local key = string.gsub(KEYS[2], ':%d+:wait%-queue$', ':' .. dropped.limit - 1 .. ':wait-queue')
  local line, mode = key ~= KEYS[2] and redis.pcall('GET', key), ' x' .. dropped.limit .. ' '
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
