-- Raises the TTL of lock keys if all of them hold the given value. A key that has a longer TTL
-- keeps it, because the client that set it may have reported that deadline.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
--
-- Reply: 1 if all keys have at least that TTL. Otherwise 0, with nothing changed.

local check_held = include('check_held')

local refusal = check_held(#KEYS)
if refusal then
  return refusal
end

-- `PEXPIRE … GT` may write nothing, and `WAIT` would then prove nothing about the replicas.
for i = 1, #KEYS do
  local ttl = math.max(redis.call('pttl', KEYS[i]), tonumber(ARGV[2]))
  -- Some servers convert a round Lua number to exponent notation, and then reject it.
  if redis.call('pexpire', KEYS[i], string.format('%.0f', ttl)) == 0 then
    return 0
  end
end
return 1
