-- Restores a reader's or a permit's entry on a node that lacks it. An existing entry keeps its expiry.
--
-- KEYS: the lock.
-- ARGV: value          as in repair.lua
--       ttl            in milliseconds
--   and optionally:
--       permits        the number of permits, or 0 for a reader
--   and if the list had other holders before it vanished:
--       others         their number
--       others_ttl     the milliseconds that they may need to write their entries back
-- The reply is that of repair.lua.
--
-- The call that recreates a list adds a stand-in for each other holder, so that no waiter gets that place. A stand-in's
-- token is a number followed by zeros. Each later repair replaces one.
-- include parts/list
-- include parts/limit
-- include parts/lost
-- include parts/vacant
local heading, kind, limit = 'shared:1', 'r', tonumber(ARGV[3] or 0)
if limit > 0 then
  heading, kind = 'permits:1', 'p'
end
local token, value = string.sub(ARGV[1], 1, 40), redis.call('GET', KEYS[1])
if not value or string.sub(value, 1, #heading + 1) ~= heading .. '\n' then
  if not is_vacant(value) then
    -- A downgraded writer may still have its plain key here. The next extension converts it.
    local is_writer = string.sub(value, 1, 40) == token
    if is_writer and is_lost(ARGV[1]) and not is_lost(value) then
      mark_key(KEYS[1], value, token)
    end
    return is_writer and 4 or -4
  end
  value = ''
end
local list, zeros = read(value, token), string.rep('0', 32)
if list.own and list.own.kind == kind then
  if is_lost(ARGV[1]) and not is_lost(list.own.rest) then
    add(list, kind, list.own.ends - now, mark_lost(list.own.rest, token))
    write(heading, list, overwrite)
  end
  return 4
end
if list.holders == 0 then
  for i = 1, tonumber(ARGV[4] or 0) do
    add(list, kind, ARGV[5], string.format('%.0f %08x', now, i) .. zeros)
  end
end
local stand_in
for i = 1, #list do
  stand_in = string.find(list[i], '^\n[pr] %d+ %d+ %x+' .. zeros .. '$') and i or stand_in
  -- Clients with a larger number of permits may have been admitted after this one.
  limit = math.max(limit, tonumber(limit_of(list[i]) or 0))
end
if stand_in and list.holders > 0 then
  table.remove(list, stand_in)
elseif kind == 'p' and list.holders >= limit then
  return -4
end
add(list, kind, ARGV[2], string.format('%.0f %s', now, ARGV[1]))
write(heading, list)
return 4
