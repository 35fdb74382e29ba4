-- The stamp, which keeps a delayed command from shortening a lock.
--
-- An extension only raises an expiry. Lowering one takes two calls: the step "prepare" writes a random stamp
-- after the token, and the step "commit" lowers the expiry if that stamp is still there. Every extension and
-- minimum hold removes the stamp, so a commit is void once a later command has run.

-- Returns `holder`, which is a lock's value or the end of a list entry, without its stamp. Also returns the stamp.
local function remove_stamp(holder)
  local from, to, stamp = string.find(holder, ' stamp (%d+)', AFTER_TOKEN)
  if from then
    return string.sub(holder, 1, from - 1) .. string.sub(holder, to + 1), stamp
  end
  return holder
end

local function add_stamp(holder, token, stamp)
  return (string.gsub(holder, token, token .. ' stamp ' .. stamp, 1))
end

-- Applies an extension to `holder`, which expires in `left` milliseconds. Returns the holder to store, its TTL,
-- and true if it awaits a commit.
local function extend_holder(holder, left, token, ttl, step, stamp)
  local plain, old_stamp = remove_stamp(holder)
  if left <= tonumber(ttl) or step == 'commit' and stamp == old_stamp then
    return plain, ttl, false
  elseif step == 'prepare' then
    return add_stamp(plain, token, stamp), left, true
  end
  return plain, left, false
end

-- Gives `key`, whose value is `old`, the value `new` and the TTL `ttl`. This works even if the server's memory is
-- full: it refuses SET only as a script's first write, and never refuses PEXPIRE.
local function update_key(key, old, new, ttl)
  redis.call('PEXPIRE', key, ttl)
  if new ~= old then
    redis.call('SET', key, new, 'PX', ttl)
  end
end
