-- Increments fencing counters. Needs parts/expiry and parts/run.
-- luacheck: read globals BAD_COUNTER UNKNOWN_RUN clock_micros expire_counter split_run

-- Sets the counters from keys[first] on to one number that is at least `step` above each of them. Returns
-- that number, or nothing and an error. `are_absent` is true if the caller knows that none exists.
--
-- A counter that is missing or belongs to another run may have lost counts, so it resumes from the clock.
-- The client's `start` replaces the clock if it is at most 50 ms ahead, so that the nodes agree.
local function count(keys, first, counter_ttl, run, step, start, are_absent)
  local micros = clock_micros()
  local process, history, assumed = split_run(run)
  start = tonumber(start)
  start = start >= micros and start <= micros + 50000 and start or micros
  local highest = are_absent and start or 0
  -- A script is not rolled back, so all checks precede the first write.
  for i = first, are_absent and 0 or #keys do
    local counter = redis.call('HMGET', keys[i], 'count', 'run', 'history')
    -- A hash with neither field belongs to another application.
    local number = tonumber(counter[1] or (counter[2] or redis.call('EXISTS', keys[i]) == 0) and 0)
    if number and (counter[2] ~= process or (counter[3] or assumed) ~= history or run == UNKNOWN_RUN) then
      number = math.max(number, start)
    end
    -- Lua cannot represent every integer above 2^53.
    if not number or number < 0 or number + step > 9007199254740991 then
      return nil, redis.error_reply(BAD_COUNTER)
    end
    highest = math.max(highest, number)
  end
  local number = string.format('%.0f', highest + step)
  for i = first, #keys do
    redis.call('HSET', keys[i], 'count', number, 'run', process, 'history', history)
    expire_counter(keys[i], counter_ttl, highest + step, micros)
  end
  return number
end
