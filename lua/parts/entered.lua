-- Returns "in ROUND ID", followed by " WAITED:TOKEN" for each entry of LIST that is not a reservation.
-- ":LIMIT" follows the token if the entry records its number of permits. Needs parts/limit.
local function entered(round, id, list)
  local reply = {'in', round, id}
  for i = 1, #list do
    local kind, began, token = string.match(list[i], '(%l) %d+ (%d+) (%x+)')
    if kind ~= 'w' then
      local limit = limit_of(list[i])
      reply[#reply + 1] = string.format(limit and '%.0f:%s:%s' or '%.0f:%s', math.max(now - began, 0), token, limit)
    end
  end
  return table.concat(reply, ' ')
end
