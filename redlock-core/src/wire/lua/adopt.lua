-- Takes over a held lock by replacing its values in one step, so that no other client can acquire it.
--
-- KEYS      lock keys
-- ARGV[1]   new lock value
-- ARGV[2]   TTL in milliseconds; see include/replace_keys.lua for its prefixes
-- ARGV[3..] previous value of each lock key, followed by the number of these values
--
-- Reply: 1 if the keys were replaced. 0, with nothing changed, if a key lacks its previous value.
-- A NOPTTL error, with nothing changed, if it cannot add to the TTL.

local check_previous = include('check_previous')
local choose_ttls, replace_keys = include('replace_keys')

local refusal = check_previous(#KEYS) or choose_ttls(#KEYS)
if refusal then
  return refusal
end

return replace_keys(#KEYS) and 1 or 0
