-- Restores a held exclusive lock on a node that lacks it, and raises its fencing counters.
--
-- KEYS: the locks, then one counter for each if they are fenced.
-- ARGV: value          the token, the mark of a lost guard if any (see parts/lost), and the label
--       ttl            in milliseconds
--   and if fenced:
--       highest        the highest fencing token that the lock has reserved
--       counter_ttl    in milliseconds
-- Reply: 4 if the node now has every lock, or -4 if one of them has another holder.
--
-- Each absent key is written even if another one is taken, because the holder's work may still use that resource.
-- No expiry is lowered, so a delayed repair cannot undo an extension.
-- luacheck: read globals BAD_COUNTER clock_micros expire_counter is_lost is_vacant mark_key
local value, ttl, highest, counter_ttl = unpack(ARGV)
local locks, token = highest and #KEYS / 2 or #KEYS, string.sub(value, 1, TOKEN_LEN)
-- include parts/expiry
-- include parts/lost
-- include parts/vacant
local absent, own, refusal = {}, {}, nil
for i = 1, locks do
  local stored = redis.pcall('GET', KEYS[i])
  if type(stored) == 'table' then
    -- The key has another type.
    refusal = stored
  elseif is_vacant(stored) then
    absent[#absent + 1] = KEYS[i]
  elseif string.sub(stored, 1, TOKEN_LEN) == token then
    own[#own + 1] = {KEYS[i], stored}
  else
    refusal = refusal or -4
  end
end
for i = locks + 1, refusal and locks or #KEYS do
  -- A hash with neither field belongs to another application.
  local number = tonumber(redis.call('HGET', KEYS[i], 'count')
    or (redis.call('EXISTS', KEYS[i]) == 0 or redis.call('HGET', KEYS[i], 'run')) and 0)
  if not number then
    return redis.error_reply(BAD_COUNTER)
  end
  if number < tonumber(highest) then
    local micros = clock_micros()
    redis.call('HSET', KEYS[i], 'count', highest)
    expire_counter(KEYS[i], counter_ttl, tonumber(highest), micros)
  end
end
for i = 1, #absent do
  redis.call('SET', absent[i], value, 'PX', ttl)
end
for i = 1, #own do
  local key, stored = unpack(own[i])
  if is_lost(value) and not is_lost(stored) then
    mark_key(key, stored, token)
  end
  -- An extension needs every key, so only repairs can keep the remaining ones.
  local left = refusal and redis.pcall('PTTL', key)
  if type(left) == 'number' and left < ttl / 2 then
    redis.call('PEXPIRE', key, ttl)
  end
end
return refusal or 4
