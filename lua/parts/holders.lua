-- The wait queue's view of the holder list in KEYS[1]. Needs parts/entries.
--
-- Holders are appended, and the queue writes its reservation first. If the first holder has not expired, the others
-- rarely have, so they are counted without being parsed. A list has these fields:
--   heading, text, at   the first line, and the other clients' lines, which start at offset `at` of `text`
--   reservation         the line of the queue's reservation, or ''
--   reserved_until      the end of that reservation, or 0
--   ends, wish          the end of the last holder, and of the last reservation by an older client, or 0
--   count               the number of holders in `text`, once they are counted
-- Its elements are the lines of the holders that this call has added.
-- luacheck: read globals find match next_line read replace_start
local RESERVATION = '0000000000000000000000000000000000000000'

-- Parses every line of `list`, and drops the expired ones.
local function prune(list)
  -- include parts/list
  local live = read(list.text, RESERVATION)
  list.text, list.at, list.count, list.is_pruned = table.concat(live), 1, live.holders, true
  list.ends, list.wish = math.max(list.ends, live.ends), live.wish
  if live.own then
    list.reserved_until, list.reservation = live.own.ends, string.format('\nw %.0f %s', live.own.ends, live.own.rest)
  end
end

-- Returns the list in `value`, which expires `ttl` after `now`. It is empty and has no heading for any other value.
local function open_list(value, ttl, now)
  local heading = value and (match(value, '^(shared:1)\n') or match(value, '^(permits:1)\n'))
  local list = {heading = heading, text = '', at = 1, reservation = '', reserved_until = 0, ends = 0, wish = 0}
  if not heading then
    return list
  end
  local reservation, reserved_until = match(value, '^(\nw (%d+) %d+ ' .. RESERVATION .. ')', #heading + 1)
  list.text, list.at = value, #heading + 1 + #(reservation or '')
  if list.at <= #value then
    local first_ends = tonumber(match(value, '^\n[rp] (%d+)', list.at) or 0)
    if first_ends < now or ttl <= 0 or find(value, '\nw', list.at, true) then
      prune(list)
      return list
    end
    list.ends = now + ttl - 1
  end
  if reservation and tonumber(reserved_until) >= now then
    list.reservation, list.reserved_until = reservation, tonumber(reserved_until)
  end
  return list
end

-- Returns the number of holders, which includes expired ones unless the list is pruned.
local function count_holders(list)
  if not list.count then
    local text, at = list.text, list.at
    -- Readers without labels have the shortest lines, so this is never too low. Pruning corrects a coincidence.
    local count = (#text + 1 - at) / HOLDER_LINE_LEN_MIN
    if count % 1 ~= 0 or next_line(text, at) - at ~= HOLDER_LINE_LEN_MIN then
      count = 0
      while at and at <= #text do
        count, at = count + 1, find(text, '\n', at + 1, true)
      end
    end
    list.count = count
  end
  return list.count + #list
end

-- Writes `list`. The key expires with the last holder or, if there is none, with the last reservation.
local function store_list(list, now)
  local ends = list.ends > 0 and list.ends or math.max(list.wish, list.reserved_until)
  if ends == 0 then
    return redis.call('DEL', KEYS[1])
  end
  local value = replace_start(list.text, list.at, list.heading .. list.reservation) .. table.concat(list)
  redis.call('SET', KEYS[1], value, 'PX', string.format('%.0f', ends - now + 1))
end
