-- Others have one, or want one.
local list, since = read(value, string.sub(ARGV[1], 1, 40)), now - ARGV[4]
if list.own then
  -- A repair overtook this command. Leave the entry's expiry alone.
  return 'taken ' .. id
end
-- Report the first entry whose client uses another number of permits.
for i = 1, #list do
  local limit = limit_of(list[i])
  if limit and limit ~= ARGV[3] then
    id = id .. ' ' .. limit
    break
  end
end
-- The wait queue's reservation refuses every newcomer.
if list.wish > 0 and string.find(table.concat(list), '\nw %d+ %d+ ' .. string.rep('0', 40)) then
  return 'taken ' .. id
end
-- An older client's reservation keeps one permit from those who have waited less.
local is_first = since < list.first + 10
if list.holders + (is_first and 0 or 1) >= tonumber(ARGV[3]) then
  return 'taken ' .. id
end
local kept = {holders = 0, ends = list.ends, wish = 0}
for i = 1, #list do
  local kind, ends, began = string.match(list[i], '(%l) (%d+) (%d+)')
  if kind ~= 'w' then
    kept[#kept + 1] = list[i]
  elseif tonumber(began) + 10 <= since then
    kept[#kept + 1], kept.wish = list[i], math.max(kept.wish, tonumber(ends))
  end
end
add(kept, 'p', ARGV[2], string.format('%.0f %s', since, ARGV[1]))
write('permits:1', kept)
return entered(ARGV[5], id, list)
