-- Confirms, extends or checks a reader's lease. A confirmation also admits the next readers in the
-- queue.
--
-- KEYS     the lock key, the queue key (only in a confirmation) and the readers key
-- ARGV[1]  the reader's lock value
-- ARGV[2]  the new TTL in milliseconds, or 0 to keep the current one
--
-- Reply: 1 if the reader has a lease, otherwise 0.

local open, admit, has_lease, set_lease, BATCH = include('leases')

local _, is_shared, err = open()
if not is_shared then
  return err or 0
elseif ARGV[2] == '0' then
  return has_lease(ARGV[1]) and 1 or 0
end

if #KEYS == 3 then
  -- The confirmation does not depend on a working queue.
  pcall(admit, BATCH)
end
return has_lease(ARGV[1]) and set_lease(ARGV[1], ARGV[2]) and 1 or 0
