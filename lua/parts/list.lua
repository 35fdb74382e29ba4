-- Those who have a lock together stand in its key, a line each: "KIND END SINCE TOKEN LABEL", in milliseconds of this
-- server's clock. KIND is r for who reads, p for who has a permit, w for who waits to write. Who is past his end is not there.
-- The line above them says what they have: "shared:1" or "permits:1". A client that knows nothing of lists finds the lock
-- taken, and by no token of its own.
--
-- Who came when nobody was there has END 0 for as long as he is alone: he ends with the key, and has in place of SINCE how long
-- before that he came.
local function clock()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end
local now = clock()

-- Those in VALUE but for TOKEN, who is in `own` if he is there. Of those who wait, `first` has done so since then.
local function read(value, token, key)
  local alone, before, rest = string.match(value, '^(%l+:1\n%l) 0 (%d+)( .*)')
  if alone then
    local left = redis.call('PTTL', key or KEYS[1])
    -- Some servers' clocks go on meanwhile, and he is to end no earlier than the key. Somebody may have had it stay for ever.
    local ends = clock() + (left < 0 and before or left)
    value = string.format('%s %.0f %.0f%s', alone, ends, ends - before, rest)
  end
  local list = {holders = 0, ends = 0, wish = 0, first = math.huge}
  for line, kind, ends, rest, whose in string.gmatch(value, '(\n(%l) (%d+) (%d+ (%x+)[^\n]*))') do
    ends = tonumber(ends)
    if ends >= now and whose == token then
      list.own = {kind = kind, ends = ends, rest = rest}
    elseif ends >= now then
      list[#list + 1] = line
      if kind == 'w' then
        list.wish = math.max(list.wish, ends)
        list.first = math.min(list.first, tonumber(string.match(rest, '%d+')))
      else
        list.holders, list.ends = list.holders + 1, math.max(list.ends, ends)
      end
    end
  end
  return list
end

-- Puts one more there, for so many milliseconds from now. REST is "SINCE TOKEN LABEL".
local function add(list, kind, left, rest)
  local ends = now + left
  list[#list + 1] = string.format('\n%s %.0f %s', kind, ends, rest)
  if kind == 'w' then
    list.wish = math.max(list.wish, ends)
  else
    list.ends = math.max(list.ends, ends)
  end
end

local function set(value, ttl)
  redis.call('SET', KEYS[1], value, 'PX', ttl)
end

-- Replaces the value even if the server's memory is full, as extensions and releases must. A server
-- refuses SET only as a script's first write, and it never refuses PEXPIRE for lack of memory.
local function overwrite(value, ttl)
  redis.call('PEXPIRE', KEYS[1], ttl)
  set(value, ttl)
end

-- The key lives for as long as the last who has the lock. If nobody has, as long as the last who waits.
local function write(what, list, store)
  store = store or set
  local ends = list.ends > 0 and list.ends or list.wish
  if ends > 0 then
    store(what .. table.concat(list), string.format('%.0f', ends - now + 1))
  else
    redis.call('DEL', KEYS[1])
  end
end
