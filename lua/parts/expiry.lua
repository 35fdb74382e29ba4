-- The lifetime of a fencing counter.

-- Returns the server's wall clock in microseconds.
local function clock_micros()
  local time = redis.call('TIME')
  return time[1] * 1000000 + time[2]
end

-- Lets the counter `key` expire `counter_ttl` after the later of `micros`, which is now, and the moment at
-- which the clock passes `number`. A counter that then restarts from the clock is higher than before.
local function expire_counter(key, counter_ttl, number, micros)
  if number > micros then
    local WEEK = 604800000
    counter_ttl = string.format('%.0f', counter_ttl + math.min(math.ceil((number - micros) / 1000), WEEK))
  end
  redis.call('PEXPIRE', key, counter_ttl)
end

local BAD_COUNTER = 'FENCING the counter of this lock is not a number that can increase'
