-- Returns "in ROUND ID", followed by " WAITED:TOKEN" for each entry of LIST that is not a reservation.
local function entered(round, id, list)
  local reply = {'in', round, id}
  for i = 1, #list do
    local kind, began, token = string.match(list[i], '(%l) %d+ (%d+) (%x+)')
    if kind ~= 'w' then
      reply[#reply + 1] = string.format('%.0f:%s', math.max(now - began, 0), token)
    end
  end
  return table.concat(reply, ' ')
end
