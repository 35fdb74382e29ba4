-- Finds out whether a waiter for a choice of slots needs copies. queue/pool.lua explains the line and its copies.
-- luacheck: read globals find match

-- The number of waiters that are copied: one to call, and one to notice if the first does not respond.
local COPIES = 2

-- Returns true if `ticket` is too far back in `line` for a copy, and the first waiter there also waits for slot 0. The
-- line is then moved by every slot, and not only by the last. `stem` is the start of each slot's key.
local function is_far_back(stem, line, mode, ticket)
  local next_ticket = string.gmatch(line, '\n(%d+) ' .. mode .. ' ')
  for _ = 1, COPIES do
    if next_ticket() == ticket then
      return false
    end
  end
  local other = redis.pcall('GET', stem .. '0:wait-queue')
  return type(other) == 'string' and find(other, match(line, '\n%d+') or '?', 1, true)
end
