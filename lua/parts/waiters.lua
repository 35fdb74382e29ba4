-- Reads and writes the wait queue in KEYS[2]. docs/formats.md describes the value. It is one string, sorted by ticket, so that it
-- needs no ACL permission beyond GET and SET. Only the entries at the front are parsed.
local QUEUE_BYTES_MAX = 262144

-- Parses the reply to a GET of the queue's key. Returns nothing if the key holds another value.
local function parse_queue(stored)
  stored = stored or 'queue:1 0 - -'
  if type(stored) ~= 'string' then
    return
  end
  local gap, ticket, token, at = string.match(stored, '^queue:1 (%d+) ([%d-]+) ([%x-]+)()')
  return gap and {gap = tonumber(gap), ticket = ticket, token = token, entries = string.sub(stored, at)}
end

-- Returns the offset of the line after the one that contains offset AT.
local function next_line(entries, at)
  return string.find(entries, '\n', at + 1, true) or #entries + 1
end

-- Returns the offset of the first entry whose ticket is not below TICKET.
local function locate(entries, ticket)
  local low, high = 1, #entries + 1
  while low < high do
    local middle = math.floor((low + high) / 2)
    local at = next_line(entries, middle - 1)
    if at <= #entries and string.sub(entries, at + 1, at + 40) < ticket then
      low = at + 1
    else
      high = middle
    end
  end
  return next_line(entries, low - 1)
end

-- Returns the entry at offset AT, or nothing if it is malformed.
local function parse_entry(entries, at)
  local ticket, kind, limit, wake, state, seen, due, offer, label =
    string.match(entries, '^\n(%d+) ([xrp])(%d+) (%l+) (%l+) (%d+) (%d+) (%S+) ([^\n]*)', at)
  return ticket and {
    ticket = ticket, kind = kind, limit = tonumber(limit), is_subscribed = wake == 'push', is_called = state == 'called',
    is_movable = state == 'movable', seen = tonumber(seen), due = tonumber(due), offer = offer, label = label,
  }
end

local function format_entry(entry)
  return string.format('\n%s %s%d %s %s %.0f %.0f %s %s', entry.ticket, entry.kind, entry.limit,
    entry.is_subscribed and 'push' or 'pull', entry.is_called and 'called' or entry.is_movable and 'movable' or 'waits',
    entry.seen, entry.due, entry.offer, entry.label)
end

-- Replaces the entry of TICKET with the text that REPLACE returns. REPLACE receives the old entry, if any, and its offset.
local function update_entry(queue, ticket, replace)
  local entries = queue.entries
  local at = locate(entries, ticket)
  local exists = string.sub(entries, at + 1, at + 40) == ticket
  local line = replace(exists and parse_entry(entries, at), at)
  -- Lua copies and hashes every new string, which dominates the cost of a long queue.
  if at > #entries then
    queue.entries = entries .. line
  elseif exists or line ~= '' then
    queue.entries = string.sub(entries, 1, at - 1) .. line .. string.sub(entries, exists and next_line(entries, at) or at)
  end
end

-- Stores the queue with the text FRONT in place of the entries before offset AT.
local function store_queue(queue, front, at, ttl)
  local value = string.format('queue:1 %.0f %s %s', queue.gap, queue.ticket, queue.token) .. front .. string.sub(queue.entries, at)
  -- A "leave" call, which has no fourth argument, rarely changes anything and has already set the expiry.
  if value ~= stored or ARGV[4] then
    redis.call('SET', KEYS[2], value, 'PX', ttl)
  end
end
