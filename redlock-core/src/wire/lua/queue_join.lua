-- Adds a waiter to a lock's queue.
--
-- KEYS[1]  the lock key
-- KEYS[2]  the queue key
-- ARGV[1]  the waiter's lock value
-- ARGV[2]  the entry's lifetime in milliseconds
-- ARGV[3]  1 to reserve a free lock for the first waiter, 0 to keep it free
-- ARGV[4]  the ticket, or 0 to join at the end
--
-- Reply: see include/queue_status.lua. 0 if the value is already present, which reveals a duplicate
-- node.

local read = include('read')
local key, caller = include('queue')
local enqueue = include('enqueue')
local status = include('queue_status')

local value, err = read(key)
if err or value == caller then
  return err or 0
end

local refusal, ticket = enqueue()
return refusal or status(value, ticket)
