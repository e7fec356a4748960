-- Deletes a lock key if it holds the given value.
--
-- KEYS[1]   lock key
-- ARGV[1]   lock value
--
-- Reply: 1 if the key had the value, otherwise 0. A WRONGTYPE error if the key is not a string.

if redis.call('get', KEYS[1]) == ARGV[1] then
  redis.call('del', KEYS[1])
  return 1
else
  return 0
end
