-- Acquires one or more exclusive locks if all are free, and increments their fencing counters.
--
-- KEYS: the locks, then one counter for each if they are fenced.
-- ARGV: value          the token and the label
--       ttl            in milliseconds
--   and if fenced:
--       counter_ttl    in milliseconds
--       step           the number of fencing tokens to reserve
--       start          the proposed start of a new counter, or 0
--       has_shortcut   1 if the server has HINCRBY and a SET NX that respects every type of key
--       run            the server's run, or empty
-- Reply: "set COUNT ID", "taken ID", or "taken ID I" if the I-th lock is the first that is held.
--   ID is the start of the token. COUNT is 0 without fencing, and may be a sum, "OLD+STEP".
-- luacheck: read globals UNKNOWN_RUN clock_micros count expire_counter run_of
local value, ttl, counter_ttl, step, start, has_shortcut, run = unpack(ARGV)
local id = string.sub(value, 1, 8)
local locks = counter_ttl and #KEYS / 2 or #KEYS
-- include parts/expiry

local is_new = counter_ttl and redis.call('EXISTS', unpack(KEYS)) == 0

-- Two short paths have the effect of parts/count. They avoid formatting numbers, which is slow in Lua.
local is_simple = locks == 1 and has_shortcut == '1' and run ~= ''
if is_simple and is_new then
  -- Adds two decimal strings. If the first ends in enough zeros, the second replaces them.
  local function sum(large, small)
    if string.find(large, '[^0]', -#small) then
      return string.format('%.0f', large + small)
    end
    return string.sub(large, 1, -#small - 1) .. small
  end
  local micros = clock_micros()
  local lead = start - micros
  local is_accepted = lead >= 0 and lead <= 50000
  local number = is_accepted and sum(start, step) or string.format('%.0f', micros + step)
  local process, history = string.match(run, '^([^=+]*)(.*)')
  redis.call('HSET', KEYS[2], 'count', number, 'run', process, 'history', history)
  -- Add the most that the count can be ahead of the clock.
  redis.call('PEXPIRE', KEYS[2], sum(counter_ttl, is_accepted and '51' or '1'))
  redis.call('SET', KEYS[1], value, 'PX', ttl)
  return 'set ' .. number .. ' ' .. id
elseif is_simple then
  local counter = redis.pcall('HMGET', KEYS[2], 'count', 'run', 'history')
  local old = counter[1]
  -- A count that started from the clock has 16 digits.
  if old and #old == 16 and (counter[2] or '') .. (counter[3] or '') == run then
    local micros = clock_micros()
    if not redis.call('SET', KEYS[1], value, 'NX', 'PX', ttl) then
      return 'taken ' .. id
    end
    local new = redis.pcall('HINCRBY', KEYS[2], 'count', step)
    if type(new) == 'number' and new > 0 and new <= 9007199254740991 then
      expire_counter(KEYS[2], counter_ttl, new, micros)
      return 'set ' .. old .. '+' .. step .. ' ' .. id
    end
    -- HINCRBY is unavailable or the count is invalid. Undo the writes, and take the long way.
    redis.call('DEL', KEYS[1])
    if type(new) == 'number' then
      redis.call('HSET', KEYS[2], 'count', old)
    end
  end
end

if not is_new and redis.call('EXISTS', unpack(KEYS, 1, locks)) > 0 then
  for i = 1, locks do
    if redis.call('EXISTS', KEYS[i]) == 1 then
      return 'taken ' .. id .. (i > 1 and ' ' .. i or '')
    end
  end
end

local number, failure = '0', nil
if counter_ttl then
  -- include parts/run
  -- include parts/count
  number, failure = count(KEYS, locks + 1, counter_ttl, run_of(run) or UNKNOWN_RUN, step, start, is_new)
end
if failure then
  return failure
end
for i = 1, locks do
  redis.call('SET', KEYS[i], value, 'PX', ttl)
end
return 'set ' .. number .. ' ' .. id
