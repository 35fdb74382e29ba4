-- The extension of one key of an exclusive lock.
-- luacheck: read globals add_stamp extend_holder remove_stamp update_key
-- include parts/stamp

-- Extends `key`, whose `value` starts with `token`. Returns true if the key awaits a commit.
local function extend_key(key, value, token, ttl, step, stamp)
  local left = redis.pcall('PTTL', key)
  if type(left) == 'number' then
    local new, new_ttl, is_stamped = extend_holder(value, left, token, ttl, step, stamp)
    update_key(key, value, new, new_ttl)
    return is_stamped
  end

  -- The user lacks +pttl. From Redis 7 on, PEXPIRE compares the expiries. Before that, only a commit can extend.
  local new, old_stamp = remove_stamp(value)
  if step == 'commit' and stamp == old_stamp then
    update_key(key, value, new, ttl)
    return false
  end
  local raised = redis.pcall('PEXPIRE', key, ttl, 'GT')
  local is_stamped = step == 'prepare' and raised ~= 1
  if is_stamped then
    new = add_stamp(new, token, stamp)
  elseif type(raised) ~= 'number' then
    error(left.err)
  end
  if new ~= value then
    -- This call fails, but counts as the first write on a server whose memory is full.
    redis.pcall('PEXPIRE', key, '')
    redis.call('SET', key, new, 'KEEPTTL')
  end
  return is_stamped
end
