-- Renews a reader's queue entry and reports on the lock.
--
-- KEYS     the lock key, the queue key and the readers key
-- ARGV[1]  the reader's lock value
-- ARGV[2..3] and the reply are those of queue_refresh.lua.
-- ARGV[4]  1 to admit the readers at the head of the queue, if readers have the key

local caller = include('queue')
local renew_entry = include('renew_entry')
local open, admit, has_lease, BATCH = include('leases')
local status = include('queue_status')

local value, is_shared, err = open()
if err then
  return err
end

local has_entry = renew_entry()
if has_entry and is_shared and ARGV[4] == '1' then
  admit(BATCH)
end
if is_shared and has_lease(caller) then
  return status(caller, 0)
end
return has_entry and status(value, 0) or 0
