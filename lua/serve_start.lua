-- Starts the batch script. With one key, it releases that lock and replies as release.lua does. ARGV
-- is then the token and, if INFO does not tell it, the server's run ID. Most locks have no waiter,
-- and end here.
if not KEYS[2] then
  local key = KEYS[1]
  local value = redis.call('GET', key)
  if value ~= ARGV[1] and not (value and string.sub(value, 1, AFTER_TOKEN) == ARGV[1] .. ' ') then
    return value and -1 or 0
  end
  redis.call('DEL', key)
  local count = redis.pcall('EXISTS', key .. ':wait-queue', key .. ':somebody-waits')
  if count == 0 then
    return 1
  end
end
