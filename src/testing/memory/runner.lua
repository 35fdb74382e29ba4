-- Gives scripts the environment that Redis does, and returns the function that runs one.
--
-- The argument is the function that executes a command.
-- luacheck: globals redis
local command = ...

redis = {pcall = command}

function redis.call(...)
  local reply = command(...)
  if type(reply) == 'table' and reply.err then
    error(reply)
  end
  return reply
end

function redis.error_reply(text)
  return {err = text}
end

local function deny(_, name)
  error('the script uses the global variable ' .. name)
end
setmetatable(_G, {__index = deny, __newindex = deny})

-- Runs `script`. The first `count` of the further arguments are its keys.
return function(script, count, ...)
  rawset(_G, 'KEYS', {unpack({...}, 1, count)})
  rawset(_G, 'ARGV', {select(count + 1, ...)})
  local is_ok, reply = pcall(script)
  if is_ok or type(reply) == 'table' then
    return reply
  end
  return {err = 'ERR ' .. tostring(reply)}
end
