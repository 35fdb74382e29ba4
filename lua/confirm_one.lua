-- The short path of a confirmation, for one lock whose counter already equals the proposal.
-- KEYS, ARGV and the reply are those of confirm.lua, which follows.
if #KEYS == 2 and ARGV[3] ~= '' and redis.call('GET', KEYS[1]) == ARGV[1] then
  local counter = redis.call('HMGET', KEYS[2], 'count', 'run')
  if counter[1] == ARGV[2] and counter[2] == ARGV[3] then
    return 'count ' .. ARGV[2] .. ' ' .. string.sub(ARGV[1], 1, 8)
  end
end
