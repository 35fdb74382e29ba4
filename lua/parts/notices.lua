-- Publishes notices to the lockers of waiters.
--
-- A notice is held back until the script has made its writes. Otherwise a script that fails, for
-- example because the memory is full, would announce a change that it has not made.
local notices, bystanders = {}, nil

-- Returns the number of receivers, or an error if the caller may not publish.
local function publish(locker, message)
  return redis.pcall('PUBLISH', 'quorlock:wake:' .. locker, message)
end

-- Returns false if the locker of TICKET has disconnected, and nothing if the caller may not publish.
-- A locker that is connected may still be paused.
local function is_connected(ticket)
  local receivers = publish(string.sub(ticket, 17, 34), '')
  if type(receivers) == 'number' then
    -- PUBLISH also counts pattern subscribers. A channel that no locker uses has only those.
    bystanders = bystanders or tonumber(publish(string.rep('0', 18), '')) or 0
    return receivers > bystanders
  end
end

local function notify(ticket, notice)
  notices[#notices + 1] = ticket .. ' ' .. notice .. '\n' .. KEYS[1]
end

local function send_notices()
  for _, notice in ipairs(notices) do
    publish(string.sub(notice, 17, 34), notice)
  end
end
