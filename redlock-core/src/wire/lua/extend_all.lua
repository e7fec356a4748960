-- Sets the TTL of several lock keys if all of them hold the given value.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
--
-- Reply: 1 if the TTLs were set. Otherwise 0, with nothing changed.

local check_held = include('check_held')

local refusal = check_held(#KEYS)
if refusal then
  return refusal
end

for i = 1, #KEYS do
  redis.call('pexpire', KEYS[i], ARGV[2])
end
return 1
