-- Serves the wait queues of released locks. A single release replies 5 instead of 1 if only a client
-- that does not know the queue waits for the lock, and as a batch does if serving fails.
--
-- The queue's keys are derived instead of declared, so that a release succeeds even if they are
-- not accessible. Only a server without cluster mode and without a proxy is sent this script.
-- luacheck: read globals hand_off run_general
-- include queue/common
-- include queue/handoff

-- The first error of the queue script, which a reply reports after its marks.
local failure

-- Runs the queue script for the lock KEY. Returns false if no waiter is queued.
local function serve(key, run)
  local keys = {key, key .. ':wait-queue', key .. ':somebody-waits', key .. ':fencing-counter'}
  local stored = redis.pcall('GET', keys[2])
  if type(stored) ~= 'string' or string.sub(stored, 1, QUEUE_PREFIX_LEN) ~= 'queue:1 ' then
    return stored
  elseif not string.find(stored, '\n', 1, true) then
    -- The queue has no entries: its last waiter has been served, or the holder has watched it.
    redis.pcall('DEL', keys[2])
    return false
  end
  local time = redis.call('TIME')
  local now = time[1] * 1000 + math.floor(time[2] / 1000)
  -- After an error, the general rules either do without the command or report it.
  if select(2, pcall(hand_off, keys, run, stored, now)) == true then
    return stored
  end
  local is_ok, reply = pcall(run_general, keys, {'leave', '0', run}, stored, now)
  failure = failure or type(reply) == 'table' and reply.err or not is_ok and tostring(reply)
  return stored
end

if not KEYS[2] then
  local is_wanted = not serve(KEYS[1], ARGV[2] or '') and redis.pcall('GET', KEYS[1] .. ':somebody-waits') == '1'
  return is_wanted and 5 or failure and 'batch 1 ' .. failure or 1
end

-- Serves the queues of the locks from KEYS[SKIPPED + 1] on, except those that MARKS shows as failed.
local function serve_batch(skipped, marks) -- luacheck: ignore 211
  local queues = {}
  for i = skipped + 1, #KEYS do
    queues[i - skipped] = KEYS[i] .. ':wait-queue'
  end
  if queues[1] and redis.pcall('EXISTS', unpack(queues)) ~= 0 then
    for i = skipped + 1, #KEYS do
      if not marks or marks[i] == '1' then
        serve(KEYS[i], ARGV[#ARGV])
      end
    end
  end
end
