-- Makes a call without keys harmless, so that a handshake can test whether a script is cached.
--
-- The build script puts this at the start of each cached script's first line. It must fit on one
-- line, which keeps the script's line numbers. A shebang cannot follow it.
if not KEYS[1] then return 1 end
