-- The refill of a queue's string in the short paths that remove its first entry. queue/tail.lua has the general rule.
-- luacheck: read globals find

-- Returns the entries that must return from the tail if only those from offset `at` of `stored` stay. Returns nil if no
-- refill is due, and false if the entries may not rank behind the whole string.
local function read_refill(stored, at, tail_key)
  if find(stored, ' movable ', at + REFILL_BELOW, true) or redis.pcall('PTTL', tail_key) == -2 then
    return nil
  end
  local refill = redis.pcall('ZRANGEBYLEX', tail_key, '-', '+', 'LIMIT', '0', 'REFILL_LEN')
  return find(refill[1] or '', '^\n%d+ [xrp]%d+ %l+ movable ') ~= nil
    and not find(stored, ' waits ', at, true) and not find(stored, ' called ', at, true) and refill
end

-- Removes the entries of `refill` from the tail, and returns them as text. Returns '' if none were removed.
local function take_refill(tail_key, refill)
  local is_taken = refill and tonumber(redis.pcall('ZREMRANGEBYLEX', tail_key, '-', '[' .. refill[#refill]))
  return is_taken and table.concat(refill) or ''
end
