-- Others have one, or want one.
local list, since = read(value, string.sub(ARGV[1], 1, 40)), now - ARGV[4]
if list.own then
  -- A repair overtook this command. Leave the entry's expiry alone.
  return 'taken ' .. id
end
-- One place is kept for who has waited longest. He says so now and then, as each change is told to all who wait.
local is_first = since < list.first + 10
if list.holders + (is_first and 0 or 1) >= tonumber(ARGV[3]) then
  if is_first and ARGV[6] ~= '0' and list.wish < now + ARGV[6] / 2 then
    add(list, 'w', ARGV[6], string.format('%.0f %s', since, ARGV[1]))
    write('permits:1', list)
  end
  return 'taken ' .. id .. (is_first and ' 1' or '')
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
