-- Lists up to 100 readers of a lock. Changes nothing.
--
-- KEYS[1]  the readers key: a sorted set of lock values, scored by their expiry time (Unix ms)
-- Reply    an array with the value and the remaining milliseconds of each reader

local time = redis.call('time')
local now = time[1] * 1000 + math.floor(time[2] / 1000)

local values = redis.call('zrangebyscore', KEYS[1], now + 1, '+inf')
-- Expiry times differ between nodes. Sorting by value makes all nodes list the same readers.
table.sort(values)

local readers = {}
for i = 1, math.min(#values, 100) do
  readers[2 * i - 1] = values[i]
  -- On some servers, the set can expire during the script.
  readers[2 * i] = (redis.call('zscore', KEYS[1], values[i]) or now) - now
end
return readers
