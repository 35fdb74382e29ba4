-- Extends or releases several exclusive locks. serve.lua then serves the wait queues of the released ones.
--
-- KEYS: the locks to extend, then those to release. All are different.
-- ARGV: a token for each lock, a TTL for each lock to extend, and the server's run.
-- Reply: 6 if every key held its token. Otherwise "batch " and one mark for each lock: 1 if it is done, 0 if the key
--   is missing or has another holder, and ? if the key could not be read.
--   If a queue could not be served, the reply always has the second form, followed by a space and the error.
--
-- serve.lua runs a batch for a call that has several keys and no form.
-- luacheck: read globals extend_key

-- Returns the index of the first lock to release, and the marks unless all locks are done.
local function run_batch(keys, args) -- luacheck: ignore 211
  local locks = #keys
  local extensions = #args - locks - 1

  -- `marks` stays nil while every key holds its token.
  local values, marks = redis.pcall('MGET', unpack(keys)), nil
  for i = 1, locks do
    local token = args[i]
    if values[i] ~= token then
      -- GET replaces MGET if the user lacks +mget, and reports a key of another type, which MGET hides.
      local value = values[i] or redis.pcall('GET', keys[i])
      if type(value) ~= 'string' or value ~= token and string.sub(value, 1, AFTER_TOKEN) ~= token .. ' ' then
        marks = marks or {}
        marks[i] = type(value) == 'table' and '?' or '0'
      end
      values[i] = value
    end
  end

  if extensions > 0 then
    -- include parts/extend_key
    for i = 1, extensions do
      if not (marks and marks[i]) then
        extend_key(keys[i], values[i], args[i], args[locks + i])
      end
    end
  end

  if not marks then
    if extensions < locks then
      redis.call('DEL', unpack(keys, extensions + 1))
    end
    return extensions + 1
  end
  for i = 1, locks do
    if i > extensions and not marks[i] then
      redis.call('DEL', keys[i])
    end
    marks[i] = marks[i] or '1'
  end
  return extensions + 1, marks
end
