-- Which run this is we are TOLD, as asking takes longer than all the rest: the server has named it on the connection
-- that this came over, and that ends with the server's process. Where it may not, as a proxy's clients can share
-- connections that change behind them, we are told nothing and ask. A server that does not name its run is known by
-- when it was started, and by the name of its replication.
local function run_of(told)
  if told ~= '' then
    return told
  end
  local info = redis.call('INFO', 'server')
  local run = string.match(info, 'run_id:(%S+)')
  -- A cluster master keeps its run_id through a failover and failback, which can lose counts.
  if run and string.find(info, '_mode:cluster', 1, true) then
    return run .. (string.match(redis.call('INFO', 'replication'), 'master_replid:(%w+)') or '')
  elseif run then
    return run
  end
  local uptime = string.match(info, 'uptime_in_seconds:(%d+)')
  local replication = string.match(redis.call('INFO', 'replication'), 'master_replid:(%w+)')
  if uptime or replication then
    return (replication or '') .. '@' .. (uptime and redis.call('TIME')[1] - uptime or '')
  end
end
