-- Raises the fencing counters of exclusive locks to a proposed token, if the client still holds them all.
--
-- KEYS: the locks, then one counter for each.
-- ARGV: value          the token and the label
--       proposal       the fencing token to confirm
--       counter_ttl    in milliseconds
--       run            the server's run, or empty
-- Reply: "count COUNT ID" or "gone ID". ID is the start of the token.
--   Only a COUNT that equals the proposal confirms it.
-- luacheck: read globals UNKNOWN_RUN raise run_of
local value, proposal, counter_ttl, run = unpack(ARGV)
local id, locks = string.sub(value, 1, 8), #KEYS / 2
for i = 1, locks do
  if redis.call('GET', KEYS[i]) ~= value then
    return 'gone ' .. id
  end
end

-- The counter usually equals the proposal already.
if locks == 1 and run ~= '' then
  local counter = redis.call('HMGET', KEYS[2], 'count', 'run', 'history')
  if counter[1] == proposal and (counter[2] or '') .. (counter[3] or '') == run then
    return 'count ' .. proposal .. ' ' .. id
  end
end

-- include parts/expiry
-- include parts/run
-- include parts/raise
return raise(locks + 1, proposal, counter_ttl, run_of(run) or UNKNOWN_RUN, id)
