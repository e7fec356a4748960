-- The readers of the lock KEYS[1].
--
-- The last key is a sorted set of their lock values, scored by the expiry of each lease in Unix
-- milliseconds. Leases count only while the lock key holds MARKER. Both keys expire with the latest
-- lease.

local read = include('read')
local key, caller, call, notify, head, remove, now = include('queue')

local leases, MARKER = KEYS[#KEYS], 'redlock-readers'

local function is_reader(value)
  return type(value) == 'string' and string.sub(value, 41, 47) == '+shared'
end

local function has_lease(value)
  return tonumber(call('zscore', leases, value) or 0) > now()
end

-- Gives both keys the expiry of the latest lease, which deletes them if none is left. Returns
-- whether the lock key existed. A relative expiry could end too early if the server stalled during
-- the script.
local function update_expiry()
  local at = string.format('%.0f', call('zrevrange', leases, 0, 0, 'WITHSCORES')[2] or 1)
  call('pexpireat', leases, at)
  return call('pexpireat', key, at) == 1
end

local function set_lease(value, ttl)
  local time = now()
  -- This write needs no memory, so a full server lets the script continue.
  call('zremrangebyscore', leases, '-inf', time)
  call('zadd', leases, time + ttl, value)
  return update_expiry()
end

-- Ends a lease. Returns whether the lock key existed.
local function remove_lease(value)
  if call('zrevrange', leases, 0, 1)[2] then
    call('zrem', leases, value)
    return update_expiry()
  end
  -- The marker goes first. A migrating slot refuses to read the emptied set, and a marker without
  -- leases would block everyone until it expires.
  local existed = call('pexpireat', key, 1) == 1
  call('pexpireat', leases, 1)
  return existed
end

-- Returns whether the set of leases exists. The second result is an error if its key holds other
-- data.
local function find_leases()
  local last = redis.pcall('zrevrange', leases, 0, 0)
  if last.err and not string.find(last.err, 'WRONGTYPE', 1, true) then
    return false, last
  elseif last.err or (last[1] and not is_reader(last[1])) then
    return false, { err = 'KEYCOLLISION key "' .. leases .. '" is not a set of readers' }
  end
  return last[1] ~= nil
end

-- Makes `value` the only reader. Returns an error if that is impossible.
local function start_sharing(value, ttl)
  local _, err = find_leases()
  if err then
    return err
  end
  -- Leases that outlived their marker are void, because a writer may have held the lock since.
  -- Deleting them with PEXPIREAT also proves that the user may give the new set an expiry.
  call('pexpireat', leases, 1)
  -- Refuses a user that could not release the lease.
  call('zscore', leases, value)
  call('zrem', leases, value)
  set_lease(value, ttl)
  call('set', key, MARKER, 'PX', ttl)
end

-- Returns the lock key's value, whether readers can join it, and any error.
--
-- The queue reserves the key for a reader as it does for a writer. This turns the reservation into
-- a lease. A marker whose leases were evicted stays untouched until it expires, because their
-- holders rely on it.
local function open()
  local value, err = read(key)
  if is_reader(value) then
    value, err = MARKER, start_sharing(value, math.max(call('pttl', key), 1))
  end
  if err or value ~= MARKER then
    return value, false, err
  end
  return value, find_leases()
end

-- Returns the first waiter and the rest of its lifetime.
local function first_waiter()
  -- Without an expiry the key is missing, or is not a queue.
  if call('pttl', KEYS[2]) >= 0 then
    return head()
  end
end

-- Reserves a lease for up to `count` readers at the head of the queue. The lock key must hold the
-- marker.
--
-- Only a caller that knows that readers hold the lock may admit others. On a node that a writer has
-- yet to repair, overlapping reservations would otherwise keep the marker for as long as readers
-- wait.
local function admit(count)
  local first, left = first_waiter()
  local before = first
  while count > 0 and is_reader(first) do
    remove(first)
    -- A holder that repaired this node may still have an entry here. Its lease must not get
    -- shorter.
    if not has_lease(first) and set_lease(first, left) and first ~= caller then
      notify(first, 'have')
    end
    first, left = head()
    count = count - 1
  end
  if first and first ~= before then
    -- A reader refreshes at once, and so admits the next ones.
    notify(first, is_reader(first) and 'open' or 'look')
  end
end

-- The most readers that one script admits. A longer script would delay the renewals of other locks.
local BATCH = 512

return open, admit, has_lease, set_lease, start_sharing, remove_lease, first_waiter, BATCH
