-- Starts the queue script.
--
-- A server tracks a key until its next write. The lock may have ended just before the waiter that
-- is leaving began to track it.
if ARGV[1] == 'leave' and tonumber(ARGV[2]) ~= 0 and redis.pcall('PTTL', KEYS[1]) == -2 then
  local reply = redis.pcall('SET', KEYS[1], '', 'NX', 'PX', 1000)
  if reply and reply.ok then
    redis.call('DEL', KEYS[1])
  end
end

-- Most calls follow the release of a lock that has no queue, and end here. So does "time".
local stored = ARGV[1] ~= 'time' and redis.pcall('GET', KEYS[2])
if not stored and not ARGV[4] then
  local time, marker = redis.call('TIME'), KEYS[3] and redis.pcall('GET', KEYS[3])
  return string.format('%.0f %s', time[1] * 1000000 + time[2], marker == '1' and 'wanted' or 'left')
end
