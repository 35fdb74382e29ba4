-- Starts the queue script.

-- Makes the server forget that it tracks the absent KEY, which only a write does. A full server
-- refuses only a script's first write, and never DEL.
local function untrack(key)
  redis.pcall('DEL', key)
  local reply = redis.pcall('SET', key, '', 'NX', 'PX', 1000)
  if reply and reply.ok then
    redis.call('DEL', key)
  end
end

-- The lock or its queue may have been absent when the client that is leaving began to track it.
local is_leaving = ARGV[1] == 'leave' and tonumber(ARGV[2]) ~= 0
if is_leaving and redis.pcall('PTTL', KEYS[1]) == -2 then
  untrack(KEYS[1])
end

-- Most calls follow the release of a lock that has no queue, and end here. So does "time".
local stored = ARGV[1] ~= 'time' and redis.pcall('GET', KEYS[2])
if not stored and not ARGV[4] then
  if is_leaving then
    untrack(KEYS[2])
  end
  local time, marker = redis.call('TIME'), KEYS[3] and redis.pcall('GET', KEYS[3])
  return string.format('%.0f %s', time[1] * 1000000 + time[2], marker == '1' and 'wanted' or 'left')
end
