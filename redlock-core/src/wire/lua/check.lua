-- Checks whether a lock is still held, without changing it.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
--
-- Reply: 1 if all keys hold the value, otherwise 0. A WRONGTYPE error if a key is not a string.
--
-- A multi-key acquire sends this script once for each further key (R36), so keep it short.

for i = 1, #KEYS do
  if redis.call('get', KEYS[i]) ~= ARGV[1] then
    return 0
  end
end
return 1
