-- Returns true if a key with this value has no holder: it is absent, or lists only reservations.
-- A reservation blocks new holders, but not the repair of a lock that is already held.
local function is_vacant(value)
  return not value or string.find(value, '^%l+:1\nw ') and not string.find(value, '\n[^w]')
end
