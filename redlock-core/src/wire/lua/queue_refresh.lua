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
local key, caller = include('queue')
local renew_entry = include('renew_entry')
local status = include('queue_status')

local value, err = read(key)
if err then
  return err
end

local has_entry = renew_entry()
if not has_entry and value ~= caller then
  return 0
end
return status(value, 0)
