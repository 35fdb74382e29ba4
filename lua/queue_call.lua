-- Wraps queue.lua in a function, and adds a step for waiters with a choice of slots.
-- luacheck: read globals update_pools

-- Runs queue.lua for one lock. The parameters hide the script's own KEYS and ARGV.
local function run_queue(KEYS, ARGV, stored) -- luacheck: ignore 212
  -- include queue
end

-- Runs the queue script and returns its reply. Sets FLAG_RELAYED for a caller whose entry stands for all its slots.
local function call_queue(KEYS, ARGV, stored) -- luacheck: ignore 211 212
  local reply, choices = run_queue(KEYS, ARGV, stored)
  if choices then
    -- include parts/pool
    if update_pools(choices) then
      -- The reply ends with the sum of the other flags, which is a single digit.
      local flags = string.sub(reply, -1) + FLAG_RELAYED
      return string.sub(reply, 1, -2) .. flags
    end
  end
  return reply
end
