-- Tests whether another client can change a key while a script runs. Two connections run it at once.
-- KEYS: an unused key. ARGV: a value that differs between the connections.
-- Replies "changed" or "same".
local reply = 'same'
redis.call('SET', KEYS[1], ARGV[1], 'PX', 60000)
-- The reads take about a millisecond, in which the other connection's call can arrive.
for _ = 1, 1000 do
  if redis.call('GET', KEYS[1]) ~= ARGV[1] then
    reply = 'changed'
    break
  end
end
redis.call('DEL', KEYS[1])
return reply
