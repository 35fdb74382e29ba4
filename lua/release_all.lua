-- Releases those keys of a multi-resource lock that the client still holds.
--
-- KEYS: the locks.
-- ARGV and the reply are those of release.lua. The reply is 1 only if the client held every key.
-- luacheck: read globals release_keys
-- include parts/release_keys
return (release_keys(ARGV[1], ARGV[2]))
