-- Confirms a fencing token. Needs parts/expiry and parts/run.
-- luacheck: read globals BAD_COUNTER clock_micros expire_counter split_run

-- Raises the counters from KEYS[first] on to `proposal`, and returns the reply of a confirmation.
--
-- A counter of another run confirms nothing. The server may have gone back to a state from before it
-- confirmed the same number for another client.
local function raise(first, proposal, counter_ttl, run, id)
  local wanted, counts = tonumber(proposal), {}
  local highest = wanted
  local process, history, assumed = split_run(run)
  for i = first, #KEYS do
    local counter = redis.call('HMGET', KEYS[i], 'count', 'run', 'history')
    -- Without a promotion, the history can change while a client holds the lock, and nothing is lost.
    if counter[2] ~= process or history ~= assumed and counter[3] ~= history then
      return 'gone ' .. id
    end
    counts[i] = tonumber(counter[1] or '')
    if not counts[i] then
      return redis.error_reply(BAD_COUNTER)
    end
    highest = math.max(highest, counts[i])
  end
  for i = first, #KEYS do
    if counts[i] < wanted then
      redis.call('HSET', KEYS[i], 'count', proposal)
      expire_counter(KEYS[i], counter_ttl, wanted, clock_micros())
    end
  end
  return string.format('count %.0f %s', highest, id)
end
