-- Adds a reader to a lock's queue. It gets a reservation at once if it is first, readers have the
-- key, and ARGV[3] is 1.
--
-- KEYS     the lock key, the queue key and the readers key
-- ARGV[1]  the reader's lock value
-- ARGV[2..4] and the reply are those of queue_join.lua.

local caller = include('queue')
local open, admit, has_lease, first_waiter = include('leases')
local enqueue = include('enqueue')
local status = include('queue_status')

local value, is_shared, err = open()
if err or (is_shared and has_lease(caller)) then
  return err or 0
end

local refusal, ticket = enqueue()
if refusal then
  return refusal
end
if is_shared and ARGV[3] == '1' and first_waiter() == caller then
  admit(1)
end
return status(is_shared and has_lease(caller) and caller or value, ticket)
