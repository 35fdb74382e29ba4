-- Names the server's run: one period in which one process is the master.
--
-- A server keeps its run_id through a failover and failback, which can lose counts. The name
-- therefore ends in a history: "+" if the server was promoted and "=" otherwise, and the end of its
-- replication ID. A counter stores the history in a field of its own, which older clients ignore.

-- Returns `known` if the client has named the run, which it can on a direct connection. Otherwise looks
-- the run up, and returns nothing if the server does not reveal it to scripts.
local function run_of(known)
  if known ~= '' then
    return known
  end
  local server = redis.pcall('INFO', 'server')
  if type(server) ~= 'string' then
    return nil
  end
  local replication = redis.call('INFO', 'replication')
  local process, id = string.match(server, 'run_id:(%S+)'), string.match(replication, 'master_replid:(%w+)')
  if process and id and string.find(id, '[^0]') then
    return process .. (string.find(replication, 'master_replid2:0*[1-9a-f]') and '+' or '=') .. string.sub(id, -12)
  elseif process then
    return process
  end
  local uptime = string.match(server, 'uptime_in_seconds:(%d+)')
  if uptime or id then
    return (id or '') .. '@' .. (uptime and redis.call('TIME')[1] - uptime or '')
  end
end

-- Returns the process and the history of `run`, and the history to assume for a counter without one.
local function split_run(run)
  local at = string.find(run, '=', 1, true)
  if at then
    local history = string.sub(run, at)
    return string.sub(run, 1, at - 1), history, history
  end
  at = string.find(run, '+', 1, true) or #run + 1
  return string.sub(run, 1, at - 1), string.sub(run, at), ''
end

-- The run of a server that may have been replaced before any grant. Its counters follow the clock.
local UNKNOWN_RUN = 'clock'
