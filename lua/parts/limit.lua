-- Returns the number of permits that a holder's entry records, as text, or nil if it has none.
local function limit_of(entry)
  return string.match(entry, ' limit ([1-9]%d?%d?)$', -10)
end
