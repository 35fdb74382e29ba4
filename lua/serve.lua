-- Releases one lock or a batch, and serves the wait queues that the release makes room in. This is `Script::Batch`.
--
-- KEYS: the keys of one lock. batch.lua describes the keys, arguments and reply of a batch.
-- ARGV: token
--       run            optional: the server's run, or empty if the script must look it up
--       form           absent for an exclusive lock on one key. "listed", "all" or "any" for the lock of
--                      release_listed.lua, release_all.lua or release_any.lua.
-- Reply: that of the lock's own release script, with two more in place of 1. It is 5 if only a client that does not
--   know the queue waits for the lock, and "batch 1 ERROR" if the queue could not be served.
--
-- The queues' keys are derived instead of declared, so that a release succeeds even if they are not accessible.
-- luacheck: read globals cut_entry hand_off queue_failure read_clock release_entry release_keys run_batch
-- luacheck: read globals serve serve_all
local token, run, form = ARGV[1], ARGV[2] or '', ARGV[3]

-- Most locks are exclusive and have no waiter.
if not KEYS[2] and not form then
  local value = redis.call('GET', KEYS[1])
  if value ~= token and not (value and string.sub(value, 1, AFTER_TOKEN) == token .. ' ') then
    return value and -1 or 0
  end
  redis.call('DEL', KEYS[1])
  if redis.pcall('EXISTS', KEYS[1] .. ':wait-queue', KEYS[1] .. ':somebody-waits') == 0 then
    return 1
  end
end

-- include queue/serving
local reply = 1
if form == 'listed' then
  -- include parts/release_entry
  local key = KEYS[1]
  local value, stored = redis.call('GET', key), redis.pcall('GET', key .. ':wait-queue')
  -- A replica receives the whole list with each write, so the entry's removal and the next grant share one.
  local function replace_entry()
    local now = read_clock()
    local others = cut_entry(value, token, now)
    local keys = {key, key .. ':wait-queue', key .. ':somebody-waits'}
    return others and hand_off(keys, run, stored, now, others, redis.call('PTTL', key))
  end
  if value and stored and select(2, pcall(replace_entry)) == true then
    return 1
  end
  reply = release_entry(value, token)
elseif form == 'all' then
  -- include parts/release_keys
  reply = release_keys(token)
elseif form == 'any' then
  local function release_any()
    -- include release_any
  end
  reply = release_any()
elseif KEYS[2] then
  -- include batch
  return run_batch(KEYS, ARGV)
end

local is_wanted = false
if KEYS[2] then
  serve_all(KEYS, 1, run)
else
  is_wanted = not serve(KEYS[1], run) and redis.pcall('GET', KEYS[1] .. ':somebody-waits') == '1'
end
return reply ~= 1 and reply or is_wanted and 5 or queue_failure and 'batch 1 ' .. queue_failure or 1
