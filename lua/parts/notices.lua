-- Publishes notices to the lockers of waiters.
--
-- A notice is held back until the script has made its writes. Otherwise a script that fails, for
-- example because the memory is full, would announce a change that it has not made.
local notices, bystanders = {}, nil

-- Returns the number of receivers, or an error if the caller may not publish.
local function publish(locker, channel, message)
  if channel == 0 then
    return redis.pcall('PUBLISH', 'quorlock:wake:' .. locker, message)
  end
  return redis.pcall('SPUBLISH', string.format('quorlock:wake:%s{%d}', locker, channel), message)
end

-- Returns false if the locker of `entry` has disconnected, and nothing if the caller cannot publish to it.
-- A locker that is connected may still be paused.
local function is_connected(entry)
  local receivers = entry.channel
    and publish(string.sub(entry.ticket, TICKET_LOCKER_START, TICKET_LOCKER_END), entry.channel, '')
  if type(receivers) ~= 'number' then
    return nil
  elseif entry.channel > 0 then
    return receivers > 0
  end
  -- PUBLISH also counts pattern subscribers. A channel that no locker uses has only those.
  bystanders = bystanders or tonumber(publish('000000000000000000', 0, '')) or 0
  return receivers > bystanders
end

local function notify(entry, notice)
  if entry.channel then
    notices[#notices + 1] = {entry.channel, entry.ticket .. ' ' .. notice .. '\n' .. KEYS[1]}
  end
end

local function send_notices()
  for i = 1, #notices do
    local channel, message = notices[i][1], notices[i][2]
    publish(string.sub(message, TICKET_LOCKER_START, TICKET_LOCKER_END), channel, message)
  end
end
