-- The entry point of the queue script. queue.lua describes its keys, arguments and reply.
-- luacheck: read globals call_queue

-- A server tracks a key until its next write. The lock or its queue may have been absent when the
-- client that is leaving began to track it.
if ARGV[1] == 'leave' and tonumber(ARGV[2]) ~= 0 then
  for i = 1, 2 do
    if redis.pcall('PTTL', KEYS[i]) == -2 then
      -- A full server refuses only a script's first write, and never DEL.
      redis.pcall('DEL', KEYS[i])
      redis.pcall('SET', KEYS[i], '', 'NX', 'PX', 1000)
      redis.pcall('DEL', KEYS[i])
    end
  end
end

-- Most calls follow the release of a lock that has no queue, and end here.
local stored = redis.pcall('GET', KEYS[2])
if not stored and not ARGV[4] then
  local time, marker = redis.call('TIME'), KEYS[3] and redis.pcall('GET', KEYS[3])
  return string.format('%.0f %s', time[1] * 1000000 + time[2], marker == '1' and 'wanted' or 'left')
end

-- include queue_call
return call_queue(KEYS, ARGV, stored)
