-- Takes over a held lock as adopt.lua does, and increments its counters.
--
-- KEYS      lock keys, followed by the counter key of each
-- ARGV[1]   new lock value
-- ARGV[2]   TTL in milliseconds; see include/replace_keys.lua for its prefixes
-- ARGV[3]   counter retention in milliseconds, or 0 for no expiry
-- ARGV[4]   unit in microseconds to which the clock is rounded down
-- ARGV[5..] previous value of each lock key, followed by the number of these values
--
-- Reply: the counters, as an array of strings. 0, with nothing changed, if a key lacks its previous value.
-- A KEYCOLLISION error, with nothing changed, if a counter key holds other data.
-- A NOPTTL error, with nothing changed, if it cannot add to the TTL.

local locks, check_counters = include('counters')
local check_previous = include('check_previous')
local increment_counters = include('increment_counters')
local choose_ttls, replace_keys = include('replace_keys')

local refusal = check_previous(locks) or check_counters() or choose_ttls(locks)
if refusal then
  return refusal
end

local counters = increment_counters()
return replace_keys(locks) and counters or 0
