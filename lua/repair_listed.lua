-- Restores a reader's or a permit's entry on a node that lacks it. An existing entry keeps its expiry.
-- KEYS: lock. ARGV: value, ttl, and for a permit the number of permits. Replies as repair.lua does.
local heading, kind = 'shared:1', 'r'
if ARGV[3] then
  heading, kind = 'permits:1', 'p'
end
local token, value = string.sub(ARGV[1], 1, 40), redis.call('GET', KEYS[1])
if not value or string.sub(value, 1, #heading + 1) ~= heading .. '\n' then
  if not is_vacant(value) then
    -- A downgraded writer may still have its plain key here. The next extension converts it.
    return string.sub(value, 1, 40) == token and 4 or -4
  end
  value = ''
end
local list = read(value, token)
if list.own and list.own.kind == kind then
  return 4
end
if ARGV[3] then
  -- Clients with a larger number of permits may have been admitted after this one.
  local limit = tonumber(ARGV[3])
  for i = 1, #list do
    limit = math.max(limit, tonumber(limit_of(list[i]) or 0))
  end
  if list.holders >= limit then
    return -4
  end
end
add(list, kind, ARGV[2], string.format('%.0f %s', now, ARGV[1]))
write(heading, list)
return 4
