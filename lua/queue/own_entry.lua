-- The steps of queue/general.lua that add, refresh or remove the caller's entry.
-- luacheck: read globals find format_entry is_connected locate parse_entry record_choice splice sub

local function remove_entry(call)
  local queue = call.queue
  -- A server whose memory is full refuses only a script's first write, and never PEXPIRE.
  redis.call('PEXPIRE', call.keys[2], queue.ttl)
  if find(call.ticket, '[^0]') then
    local from, to = locate(queue, call.ticket)
    local entry = from < to and parse_entry(queue.text, from)
    splice(queue, from, to, '')
    if queue.tail then
      local may_have_copies = (queue.tail.count_before(call.ticket) or 0) < LINE_TAIL_LEN
      local _, taken = queue.tail.take(call.ticket, may_have_copies)
      entry = entry or taken
    end
    record_choice(call, entry, true)
  end
end

-- Adds or refreshes the caller's entry, unless the caller already has the lock or the queue is full.
local function update_entry(call)
  local QUEUE_BYTES_MAX = 262144
  local OFFER_BYTES_MAX = 12288
  local queue, tail, own, value = call.queue, call.queue.tail, call.own, call.lock.value
  local ticket, mode, token, is_new = call.ticket, call.mode, call.token, call.is_new
  if value and token ~= '-' and is_new ~= '1' and find(value, token, 1, true) then
    return
  end
  local can_remove, old, ahead
  if tail then
    can_remove, old = tail.take(ticket, is_new == '0')
  end
  if can_remove then
    tail.spill(ticket)
    ahead = tail.count_before(ticket)
  end
  local from, to = locate(queue, ticket)
  if from < to then
    old = parse_entry(queue.text, from)
    record_choice(call, old)
  elseif call.operation == 'claim' and mode ~= 'x1' and sub(mode, 1, 1) == 'x' then
    -- A claim for a choice of slots only replaces its copy. Leaving the line would not remove a new entry.
    return
  elseif #queue.text > QUEUE_BYTES_MAX or (ahead or 0) >= TAIL_LEN_MAX then
    own.is_left_out = true
    return
  end

  -- The client repeats an offer as new only if it knows that this node has neither stored nor granted it. Any other
  -- call can only refresh a stored offer, so a node grants each token at most once.
  if call.terms and (is_new == '1' or old and sub(old.offer, 1, TOKEN_LEN) == token) then
    own.offer = token .. ',' .. call.terms
  end
  local entry = {
    ticket = ticket, kind = sub(mode, 1, 1), limit = tonumber(sub(mode, 2)), state = 'movable', seen = call.now,
    channel = call.wake == 'push' and 0 or tonumber(call.wake), due = 0, offer = own.offer, label = call.label,
  }
  if not (old and old.channel and old.channel == entry.channel or is_connected(entry.ticket, entry.channel)) then
    entry.channel, entry.offer = nil, '-'
  end
  -- A waiter ahead that cannot subscribe probably cannot publish either when it releases the lock.
  local has_pull_ahead = (find(queue.text, ' pull ', 1, true) or from) < from
  local is_notified = entry.channel and not has_pull_ahead

  local belongs_in_tail = queue.is_long and (ahead ~= 0 or from == to and tail.starts_at(from))
  -- The first such waiter therefore stays in the string, where later ones see it.
  if belongs_in_tail and ahead and (entry.channel or has_pull_ahead) and tail.add(entry) then
    splice(queue, from, to, '')
  else
    entry.state = belongs_in_tail and 'waits' or 'movable'
    -- An offer this far back would be stale before its turn, and makes every call slower.
    entry.offer = from <= OFFER_BYTES_MAX and entry.offer or '-'
    splice(queue, from, to, format_entry(entry))
  end
  record_choice(call, entry)
  own.entry, own.flags = entry, (is_notified and FLAG_SUBSCRIBED or 0) + (entry.offer ~= '-' and FLAG_HAS_OFFER or 0)
end
