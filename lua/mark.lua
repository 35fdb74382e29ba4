-- Keeps the marker of a node that fails over: which run of a server is its master, since when its clients have met that, and
-- whether it may have forgotten locks by then. Replies "RUN AGE again", or "RUN AGE first" where it may not; AGE in milliseconds.
--
-- A replica that takes its master's place has been up for long, and has just forgotten what was not copied. Nobody tells since
-- when it is master. So whoever meets it first notes the time, by the server's own clock: no earlier than the promotion, and
-- copied and kept like any key, so that all clients learn of one age. Where the clock was put back it begins anew.
--
-- A run is a process and what it has taken over (master_replid2), as one that is promoted again has been a replica meanwhile.
-- (master_replid will not do where there is another: it changes when the first replica comes, with nothing forgotten.) A run
-- that has taken over nothing, on a node without a marker, is how a new node begins.
--
-- A master without replicas frees its backlog after repl-backlog-ttl and clears master_replid2. That is not a failover, so the
-- marker keeps its time. It takes the new run name, because older clients would reset a marker with any other name.
--
-- A numeric argument is the master's tenure: the milliseconds for which a majority of sentinels has named this address. It dates
-- a failover that no client saw, and reveals a restart that lost the marker.
--
-- In a cluster, with the argument "part", the marker of another master may have come with its slot: it says nothing of one that has taken
-- over nothing.
--
-- The argument "plain" is for a promoted server behind a plain address. Its run is named by master_replid, which is new at every
-- promotion.
--
-- The arguments "replicated" and "alone" are for a plain node whose only ID is master_replid. Only another server's marker
-- reveals its promotion, so its first marker is "first". A server without replicas is "alone", and creates no marker.
--
-- Some services forbid INFO in scripts. The second argument then supplies the IDs, as the client has just read them.
local function info(section)
  local text = ARGV[2] and redis.pcall('INFO', section)
  return type(text) == 'string' and text or ARGV[2] or redis.call('INFO', section)
end
local server, replication = info('server'), info('replication')
local own = string.match(replication, 'master_replid:(%w+)')
local process = string.match(server, 'run_id:(%w+)') or own
if not process then
  return redis.error_reply('ERR this server does not say which run it is (INFO)')
end
local before = ARGV[1] ~= 'plain' and string.match(replication, 'master_replid2:(%w+)')
local has_taken_over = not before or string.find(before, '[1-9a-f]')
local name = string.sub(process, 1, 20)
local run = name .. string.sub(before or own or '', 1, 20)
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local marker = redis.call('GET', KEYS[1])
if ARGV[1] == 'alone' and not marker then
  return run .. ' 0 first'
end
has_taken_over = has_taken_over and ARGV[1] ~= 'replicated'
local known, since, kind = string.match(marker or '', '^run (%w+) (%d+) (%l+)$')
local is_same_process = string.sub(known or '', 1, 20) == name
local is_backlog_freed = is_same_process and not has_taken_over and string.find(replication, 'repl_backlog_active:0')
if known ~= run and not is_backlog_freed then
  local tenure = tonumber(ARGV[1] or 0) or 0
  local uptime = 1000 * (string.match(server, 'uptime_in_seconds:(%d+)') or 0)
  -- The sentinels of a new deployment may start a few seconds before its master.
  local was_restarted = tenure > uptime + 5000
  local is_own = ARGV[1] ~= 'part' or is_same_process
  kind = (has_taken_over or was_restarted or marker and is_own) and 'again' or 'first'
  since = now
  -- A process can be demoted and promoted between two polls of the sentinels. The uptime can be one second too high.
  if not (is_same_process and has_taken_over) then
    since = now - math.max(0, math.min(tenure, uptime - 1000))
  end
end
if known ~= run or tonumber(since) > now then
  since = math.min(tonumber(since), now)
  redis.call('SET', KEYS[1], string.format('run %s %.0f %s', run, since, kind))
end
-- A cluster master replies "unflushed" in place of "first" if no flush can have erased an earlier marker.
if kind == 'first' and ARGV[1] == 'part' then
  local calls = redis.pcall('INFO', 'commandstats')
  if type(calls) == 'string' and string.find(calls, 'cmdstat_') and not string.find(calls, 'cmdstat_flush') then
    kind = 'unflushed'
  end
end
return string.format('%s %.0f %s', run, now - since, kind)
