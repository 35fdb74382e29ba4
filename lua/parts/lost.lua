-- The mark of a holder whose guard has lost its lock. It keeps others out, but cannot be adopted.
-- luacheck: read globals remove_stamp update_key
-- include parts/stamp

-- Returns true if `holder`, which is a lock's value or the end of a list entry, has the mark.
local function is_lost(holder)
  return string.find(holder, LOST_MARK, 1, true) ~= nil
end

local function mark_lost(holder, token)
  return (string.gsub(remove_stamp(holder), token, token .. LOST_MARK, 1))
end

-- Adds the mark to `key`, whose `value` starts with `token`, and keeps its expiry.
local function mark_key(key, value, token)
  local left = redis.pcall('PTTL', key)
  if type(left) ~= 'number' then
    -- The user lacks +pttl.
    redis.call('SET', key, mark_lost(value, token), 'KEEPTTL')
  elseif left > 0 then
    update_key(key, value, mark_lost(value, token), left)
  end
end
