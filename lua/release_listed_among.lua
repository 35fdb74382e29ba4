-- Others are there, or something of ours stays.
local at = string.find(value, ARGV[1], 1, true)
if not at then
  return -1
end
-- Where who comes next in the list has it for as long as he, the key stays as it is and his line is cut out: to read a hundred takes
-- ten times as long as all the rest.
local ends, before = string.match(value, '^\n%l (%d+) %d+ ()', at - 31)
local stop = string.find(value, '\n', at, true)
local after = stop and string.match(value, '^[pr] (%d+) %d+ %x', stop + 1)
if before == at and after and tonumber(after) >= tonumber(ends) and tonumber(ends) >= now and not ARGV[2]
  and not string.find(value, ARGV[1], at + 40, true) then
  local left = redis.call('PTTL', KEYS[1])
  if left > 0 then
    overwrite(string.sub(value, 1, at - 32) .. string.sub(value, stop), left)
    return 1
  end
end
local list, stays = read(value, ARGV[1]), tonumber(ARGV[2] or 0)
local what = string.match(value, '^([^\n]*)\n') or 'shared:1'
if string.sub(value, 1, 40) == ARGV[1] then
  if stays > 0 then
    return redis.call('PEXPIRE', KEYS[1], stays)
  end
elseif not list.own then
  return -1
elseif stays > 0 then
  add(list, list.own.kind, stays, list.own.rest)
end
write(what, list, overwrite)
return 1
