-- Checks whether a lock is still held, without changing it.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
--
-- Reply: 1 if all keys hold the value, otherwise 0.

local check_held = include('check_held')

return check_held(#KEYS) or 1
