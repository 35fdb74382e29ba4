-- The functions that the queue's short paths share with its general rules.
--
-- Lua creates every function of a script on each call, and that costs as much as running a command. This part is
-- therefore small, and the costly ones are included where they are needed.
-- luacheck: read globals run_steps update_pools
local find, match, sub = string.find, string.match, string.sub

-- The token of the queue's reservation in a holder list.
local RESERVATION = '0000000000000000000000000000000000000000'

-- The number of pattern subscribers, once it is known.
local bystanders

-- Publishes to the locker of `ticket`. `channel` is 0 for its plain channel, or the number of a shard channel. Returns
-- the number of receivers, or an error if the caller may not publish.
--
-- A notice must follow the script's writes. Otherwise a script that fails, for example because the memory is full,
-- would announce a change that it has not made.
local function publish(ticket, channel, message)
  local locker = sub(ticket, TICKET_LOCKER_START, TICKET_LOCKER_END)
  if channel == 0 then
    return redis.pcall('PUBLISH', 'quorlock:wake:' .. locker, message)
  end
  return redis.pcall('SPUBLISH', string.format('quorlock:wake:%s{%d}', locker, channel), message)
end

-- Returns false if the locker of `ticket` has disconnected, and nothing if the caller cannot publish to it.
-- A locker that is connected may still be paused.
local function is_connected(ticket, channel)
  local receivers = channel and publish(ticket, channel, '')
  if type(receivers) ~= 'number' then
    return nil
  elseif channel > 0 then
    return receivers > 0
  end
  -- PUBLISH also counts pattern subscribers. A channel that no locker uses has only those.
  bystanders = bystanders or tonumber(redis.pcall('PUBLISH', 'quorlock:wake:000000000000000000', '')) or 0
  return receivers > bystanders
end

-- Returns the number of holders in the list `text` from offset `at` on. It may be too high, but never too low.
local function count_lines(text, at)
  -- Readers without labels have the shortest lines, and need not be visited.
  local lines = (#text + 1 - at) / HOLDER_LINE_LEN_MIN
  if lines % 1 ~= 0 or (find(text, '\n', at + 1, true) or #text + 1) - at ~= HOLDER_LINE_LEN_MIN then
    lines = 0
    while at and at <= #text do
      lines, at = lines + 1, find(text, '\n', at + 1, true)
    end
  end
  return lines
end

-- Returns the kind and number of the holders in the list `value`, and the offset of their lines. Returns nothing unless
-- the queue's reservation needs no renewal, and the first holder has not expired.
local function read_reserved_list(value, now)
  local heading, reserved_until, token, at = match(value, '^(%l+):1\nw (%d+) %d+ (%d+)()')
  local kind = heading == 'permits' and 'p' or heading == 'shared' and 'r'
  if kind and token == RESERVATION and tonumber(reserved_until) >= now + RENEW_WITHIN
    and (at > #value or tonumber(match(value, '^\n[rp] (%d+)', at) or 0) >= now)
  then
    return kind, count_lines(value, at), at
  end
end

-- include queue/grant

-- Runs any call by the general rules, and returns its notice or an error reply. `keys` and `args` are those of
-- queue.lua, `stored` is the value of the queue's key, and `now` is the server's time in milliseconds.
local function run_general(keys, args, stored, now)
  -- include queue/general
  local notice, choices = run_steps(keys, args, stored, now)
  if not choices then
    return notice
  end
  -- include queue/pool
  if update_pools(keys, args, now, choices) then
    -- The notice ends with the sum of the other flags, which is a single digit.
    return sub(notice, 1, -2) .. sub(notice, -1) + FLAG_RELAYED
  end
  return notice
end
