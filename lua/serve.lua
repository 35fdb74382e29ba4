-- Serves the wait queues of released locks. With one key, it also releases that lock and replies as
-- release.lua does, or 5 if only a client that does not know the queue waits for the lock. ARGV is
-- then the token and, if INFO does not tell it, the server's run ID.
--
-- The queue's keys are derived instead of declared, so that a release succeeds even if they are
-- not accessible. Only a server without cluster mode and without a proxy is sent this script.
-- luacheck: read globals run_queue

-- Runs the queue script for the lock KEY, if its queue's key holds the string STORED.
local function serve(key, stored, run)
  if type(stored) == 'string' then
    local keys = {key, key .. ':wait-queue', key .. ':somebody-waits', key .. ':fencing-counter'}
    pcall(run_queue, keys, {'leave', string.rep('0', 40), run}, stored)
  end
end

if not KEYS[2] then
  local key, token = KEYS[1], ARGV[1]
  local values = redis.pcall('MGET', key, key .. ':wait-queue', key .. ':somebody-waits')
  -- GET replaces MGET if that is denied, and reports a key of another type, which MGET hides.
  local value = values[1] or redis.call('GET', key)
  if value ~= token and not (value and string.sub(value, 1, 41) == token .. ' ') then
    return value and -1 or 0
  end
  redis.call('DEL', key)
  if values.err then
    values = {value, redis.pcall('GET', key .. ':wait-queue'), redis.pcall('GET', key .. ':somebody-waits')}
  end
  if values[2] then
    serve(key, values[2], ARGV[2] or '')
  elseif values[3] == '1' then
    return 5
  end
  return 1
end

-- Serves the queues of the locks from KEYS[SKIPPED + 1] on, except those that MARKS shows as failed.
local function serve_batch(skipped, marks) -- luacheck: ignore 211
  local queues = {}
  for i = skipped + 1, #KEYS do
    queues[i - skipped] = KEYS[i] .. ':wait-queue'
  end
  local values = queues[1] and redis.pcall('MGET', unpack(queues))
  for i = 1, #queues do
    if values[i] ~= false and (not marks or marks[skipped + i] == '1') then
      serve(KEYS[skipped + i], values[i] or redis.pcall('GET', queues[i]), ARGV[#ARGV])
    end
  end
end
