-- Reads and edits the entries of a wait queue. docs/formats.md describes them.
--
-- The front of a queue is one string, sorted by ticket. Lua copies and hashes every new string,
-- so a cursor moves over the stored one: `queue.text` is unvisited from `queue.at` on.
-- luacheck: read globals find match sub

-- SEEN also stores the number of a shard channel, in these units.
local CHANNEL_UNIT = 1e13

-- Returns the offset of the line after the one that contains offset `at`.
local function next_line(text, at)
  return find(text, '\n', at + 1, true) or #text + 1
end

-- Returns `text` with `start` in place of everything before offset `at`.
local function replace_start(text, at, start)
  return start == sub(text, 1, at - 1) and text or start .. sub(text, at)
end

-- Returns the entry at offset `at`, or nothing if it is malformed.
-- Its `channel` is nil without a subscription, 0 for the locker's plain channel, or the number of a shard channel.
local function parse_entry(text, at)
  local ticket, kind, limit, wake, state, seen, due, offer, label =
    match(text, '^\n(%d+) ([xrp])(%d+) (%l+) (%l+) (%d+) (%d+) (%S+) ([^\n]*)', at)
  if ticket then
    seen = tonumber(seen)
    local channel = (seen - seen % CHANNEL_UNIT) / CHANNEL_UNIT
    return {
      ticket = ticket, kind = kind, limit = tonumber(limit), state = state, seen = seen % CHANNEL_UNIT,
      channel = (wake == 'push' or channel > 0) and channel or nil, due = tonumber(due), offer = offer, label = label,
    }
  end
end

local function format_entry(entry)
  local wake = entry.channel == 0 and 'push' or entry.channel and 'shard' or 'pull'
  return string.format('\n%s %s%d %s %s %.0f %.0f %s %s', entry.ticket, entry.kind, entry.limit, wake, entry.state,
    entry.seen + (entry.channel or 0) * CHANNEL_UNIT, entry.due, entry.offer, entry.label)
end

-- Returns the offsets at which the unvisited entry of `ticket` starts and ends. If there is none, both are its place.
local function locate(queue, ticket)
  local text, low, high = queue.text, queue.at, #queue.text + 1
  -- Most tickets belong at the end, so the binary search starts there.
  local middle = high - low > 2 * ENTRY_LEN_TYPICAL and high - 2 * ENTRY_LEN_TYPICAL or low
  while low < high do
    local line = find(text, '\n', middle, true) or high
    line = line < high and line or low
    local other = sub(text, line + 1, line + TICKET_LEN)
    if other == ticket then
      return line, next_line(text, line)
    elseif other < ticket then
      low = next_line(text, line)
    else
      high = line
    end
    middle = (low + high - (low + high) % 2) / 2
  end
  return low, low
end

-- Replaces the text from offset `from` up to `to` with `lines`.
local function splice(queue, from, to, lines)
  if from > #queue.text then
    queue.text = queue.text .. lines
  elseif from < to or lines ~= '' then
    queue.text = sub(queue.text, 1, from - 1) .. lines .. sub(queue.text, to)
  end
end
