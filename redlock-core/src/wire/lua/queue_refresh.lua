-- Renews a waiter's queue entry and reports on the lock.
--
-- KEYS[1]  the lock key
-- KEYS[2]  the queue key
-- ARGV[1]  the waiter's lock value
-- ARGV[2]  the entry's new lifetime in milliseconds
-- ARGV[3]  1 to reserve a free lock for the first waiter, 0 to keep it free
--
-- Reply: see include/queue_status.lua. 0 if the waiter has neither an entry nor a reservation.

local read = include('read')
local key, queue, caller, call, now, MAX_LIFETIME = include('queue')
local status = include('queue_status')

local value, err = read(key)
if err then
  return err
end

-- An error is a table, and counts as a missing entry. The join that follows reports its cause.
if tonumber(redis.pcall('zscore', queue, caller) or '') then
  call('pexpire', queue, MAX_LIFETIME)
  call('zadd', queue, -now() - ARGV[2], '~' .. caller)
elseif value ~= caller then
  return 0
end
return status(value, 0)
