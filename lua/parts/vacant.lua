-- Returns true if a key with this value has no holder: it is absent, or lists only reservations.
-- The stand-in for an exclusive lock that was forced out has that form too.
-- A reservation blocks new holders, but not the repair of a lock that is already held.
local function is_vacant(value)
  return not value or string.find(value, '^%l+:1\nw ') and not string.find(value, '\n[^w]')
end
