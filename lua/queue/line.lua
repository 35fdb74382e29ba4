-- Finds out whether a waiter for a choice of slots needs copies. queue/pool.lua explains the line and its copies.
-- luacheck: read globals find match

-- The number of waiters that are copied: one to call, and one to notice if the first does not respond.
local COPIES = 2

-- Returns true if the waiter with `ticket` needs no copies yet. `stem` is the start of each slot's key.
--
-- That requires COPIES waiters with its `mode` ahead of it in `line`. The first waiter of the line must also be in the
-- queue of slot 0, because otherwise only releases of the last slot would advance the line.
local function is_far_back(stem, line, mode, ticket)
  local next_ticket = string.gmatch(line, '\n(%d+) ' .. mode .. ' ')
  for _ = 1, COPIES do
    if (next_ticket() or ticket) == ticket then
      return false
    end
  end
  local other = redis.pcall('GET', stem .. '0:wait-queue')
  return type(other) == 'string' and find(other, match(line, '\n%d+') or '?', 1, true)
end
