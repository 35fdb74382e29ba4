-- Starts the queue script. Most calls follow the release of a lock that has no queue, and end here.
local stored = redis.pcall('GET', KEYS[2])
if not stored and ARGV[1] == 'leave' then
  local time, marker = redis.call('TIME'), KEYS[3] and redis.pcall('GET', KEYS[3])
  return string.format('%.0f %s', time[1] * 1000000 + time[2], marker == '1' and 'wanted' or 'left')
end
