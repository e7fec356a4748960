-- Adds a reader to a lock's queue. It gets a reservation at once if only readers are ahead of it.
--
-- KEYS     the lock key, the queue key and the readers key
-- ARGV[1]  the reader's lock value
-- ARGV[2..4] and the reply are those of queue_join.lua.

local _, _, caller = include('queue')
local open, admit, has_lease = include('leases')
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
admit(is_shared)
return status(is_shared and has_lease(caller) and caller or value, ticket)
