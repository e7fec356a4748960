-- Takes over a held lock by replacing its values in one step, so that no other client can acquire it.
--
-- KEYS      lock keys
-- ARGV[1]   new lock value
-- ARGV[2]   TTL in milliseconds
-- ARGV[3..] previous value of each lock key, followed by the number of these values
--
-- Reply: 1 if the keys were replaced. 0, with nothing changed, if a key lacks its previous value.

local check_previous = include('check_previous')
local set_missing = include('set_missing')

local refusal = check_previous(#KEYS)
if refusal then
  return refusal
end

for i = 1, #KEYS do
  redis.call('del', KEYS[i])
end
return set_missing(#KEYS) == #KEYS and 1 or 0
