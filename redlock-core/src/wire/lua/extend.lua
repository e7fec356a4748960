-- Sets the TTL of a lock key if it holds the given value.
--
-- KEYS[1]   lock key
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
--
-- Reply: 1 if the TTL was set, otherwise 0. A WRONGTYPE error if the key is not a string.

if redis.call('get', KEYS[1]) == ARGV[1] then
  return redis.call('pexpire', KEYS[1], ARGV[2])
else
  return 0
end
