local queue, caller, call, is_subscribed, now, MAX_LIFETIME = include('queue')

-- Adds the caller to the queue with the lifetime ARGV[2] and the ticket ARGV[4], or at the end if
-- that is 0. Returns nil and the ticket. Otherwise returns the reply: an error, or 0 if the caller
-- is already queued.
local function enqueue()
  -- A queue is a sorted set, and always expires.
  local last = redis.pcall('zrevrange', queue, 0, 0, 'WITHSCORES')
  if last.err and not string.find(last.err, 'WRONGTYPE', 1, true) then
    return last
  elseif last.err or call('pttl', queue) == -1 then
    return { err = 'KEYCOLLISION key "' .. queue .. '" is not a wait queue' }
  elseif not is_subscribed(caller) then
    return { err = 'ERR the client is not subscribed to its channel' }
  end

  -- Tickets up to 1,000,000,000 are reserved for waiters that return from a split vote.
  local ticket = tonumber(ARGV[4])
  if ticket == 0 then
    ticket = math.floor(math.max(1e9, tonumber(last[2] or 0))) + 1
  end

  -- A full server lets a script continue after its first write. This one needs no memory, so
  -- waiters can still queue there.
  call('pexpire', queue, MAX_LIFETIME)
  if call('zadd', queue, 'NX', ticket, caller, -now() - ARGV[2], '~' .. caller) == 0 then
    return 0
  end
  call('pexpire', queue, MAX_LIFETIME)
  return nil, ticket
end

return enqueue
