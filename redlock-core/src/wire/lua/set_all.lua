-- Acquires or repairs a lock over several keys. Keys that already hold the value keep their TTL.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
--
-- Reply: 1 if the missing keys were set. 0, with nothing changed, if a key holds another value or
-- no key is missing.

local check_available = include('check_available')
local set_missing = include('set_missing')

return check_available(#KEYS) or math.min(set_missing(#KEYS), 1)
