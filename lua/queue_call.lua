-- Follows the function `run_queue`, whose body is queue.lua, and adds a step for waiters with a choice of slots.
-- luacheck: read globals run_queue update_pools

-- Runs the queue script and returns its reply. Adds 8 to the flags of a caller whose entry stands for all its slots.
local function call_queue(KEYS, ARGV, stored) -- luacheck: ignore 211 212
  local reply, choices = run_queue(KEYS, ARGV, stored)
  if choices then
    -- include parts/pool
    if update_pools(choices) then
      return string.sub(reply, 1, -2) .. string.sub(reply, -1) + 8
    end
  end
  return reply
end
