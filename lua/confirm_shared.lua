-- Raises the fencing counter of a read lock to a proposed token, if the client is still a reader.
--
-- KEYS: the lock and its counter.
-- ARGV: value          the token and the label
--       proposal       the fencing token to confirm
--       counter_ttl    in milliseconds
--       run            the server's run, or empty
-- Reply: "count COUNT ID" or "gone ID". ID is the start of the token.
--   A higher COUNT also confirms the proposal, because other readers increment the same counter.
-- luacheck: read globals UNKNOWN_RUN raise read run_of
local value, proposal, counter_ttl, run = unpack(ARGV)
local id = string.sub(value, 1, 8)
-- include parts/list
local own = read(redis.call('GET', KEYS[1]) or '', string.sub(value, 1, TOKEN_LEN)).own
if not own or own.kind ~= 'r' then
  return 'gone ' .. id
end

-- include parts/expiry
-- include parts/run
-- include parts/raise
return raise(2, proposal, counter_ttl, run_of(run) or UNKNOWN_RUN, id)
