-- Wraps queue.lua in a function, and adds a step for waiters with a choice of slots.
-- luacheck: read globals update_pools

-- Runs queue.lua for one lock. The parameters hide the script's own KEYS and ARGV.
local function run_queue(KEYS, ARGV, stored) -- luacheck: ignore 212
  -- include queue
end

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
