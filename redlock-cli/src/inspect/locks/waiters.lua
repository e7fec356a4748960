-- Lists the first 100 waiters of a lock in queue order. Changes nothing.
--
-- KEYS[1]  the queue, a sorted set with two members per waiter:
--          VALUE, scored by its sequence number, and ~VALUE, scored by minus its expiry time (Unix ms)
-- Reply    an array of the waiters' values

local time = redis.call('time')
local now = time[1] * 1000 + time[2] / 1000

local waiters = {}
for _, value in ipairs(redis.call('zrangebyscore', KEYS[1], '(0', '+inf')) do
  -- The entry of a dead waiter stays in the set until it reaches the head.
  local score = redis.call('zscore', KEYS[1], '~' .. value)
  if score and -score > now then
    waiters[#waiters + 1] = value
    if #waiters == 100 then
      break
    end
  end
end
return waiters
