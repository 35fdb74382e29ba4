-- The scripts run in the server's Lua 5.1 sandbox. A script that is joined to parts names their
-- functions in a comment: `-- luacheck: read globals NAME`.
std = "lua51"
read_globals = { "ARGV", "KEYS", "bit", "cjson", "cmsgpack", "redis", "struct" }

-- The build script replaces these names with their values. Run luacheck from the repository's root.
for line in io.lines("lua/constants.lua") do
  read_globals[#read_globals + 1] = line:match("^local ([%w_]+)")
end

-- A part defines local functions for the scripts that it is joined to.
files["lua/parts"] = { ignore = { "211" } }
files["lua/queue"] = { ignore = { "211" } }

-- These files predate luacheck. Do not add to the list.
exclude_files = {
  "lua/mark.lua",
  "lua/parts/entered.lua",
  "lua/parts/list.lua",
  "lua/parts/vacant.lua",
  "lua/permit.lua",
  "lua/permit_among.lua",
  "lua/release_any.lua",
  "lua/repair_listed.lua",
}
