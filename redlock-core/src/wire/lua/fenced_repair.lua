-- Repairs a fenced lock: raises the counters to its fencing token and sets the missing lock keys.
-- It also restarts the counters' retention.
--
-- KEYS      lock keys, followed by the counter key of each
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
-- ARGV[3]   counter retention in milliseconds, or 0 for no expiry
-- ARGV[4]   fencing token
--
-- Reply: 1 if a key was set, 0 if none was missing. 0, with nothing changed, if a key holds another
-- value. A KEYCOLLISION error, with nothing changed, if a counter key holds other data.

local locks, check_counters = include('counters')
local check_available = include('check_available')
local raise_counters = include('raise_counters')
local set_missing = include('set_missing')

local refusal = check_available(locks) or check_counters()
if refusal then
  return refusal
end

raise_counters()
return math.min(set_missing(locks), 1)
