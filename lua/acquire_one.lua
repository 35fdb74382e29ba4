-- The short path of a fenced acquire, for one lock whose counter this run of the server has written.
-- KEYS and ARGV are those of acquire.lua, which follows. A sixth argument turns this path off.
-- Formatting a number is slow in Lua, so the reply gives the new count as a sum: "set OLD+STEP ID".
if #KEYS == 2 and ARGV[4] and not ARGV[6] and ARGV[#ARGV] ~= '' then
  local counter = redis.pcall('HMGET', KEYS[2], 'count', 'run')
  local old, step = counter[1], ARGV[5] and ARGV[4] or '1'
  -- A count that started from the clock has 16 digits.
  if counter[2] == ARGV[#ARGV] and old and #old == 16 then
    if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then
      return 'taken ' .. string.sub(ARGV[1], 1, 8)
    end
    local new = redis.pcall('HINCRBY', KEYS[2], 'count', step)
    if type(new) == 'number' and new > 0 and new <= 9007199254740991 then
      redis.call('PEXPIRE', KEYS[2], ARGV[3])
      return 'set ' .. old .. '+' .. step .. ' ' .. string.sub(ARGV[1], 1, 8)
    end
    -- HINCRBY is unavailable or the count is invalid. Undo the writes, and let acquire.lua decide.
    redis.call('DEL', KEYS[1])
    if type(new) == 'number' then
      redis.call('HSET', KEYS[2], 'count', old)
    end
  end
end
