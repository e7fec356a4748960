-- Adds a waiter to a lock's queue.
--
-- KEYS[1]  the lock key
-- KEYS[2]  the queue key
-- ARGV[1]  the waiter's lock value
-- ARGV[2]  the entry's lifetime in milliseconds
-- ARGV[3]  1 to reserve a free lock for the first waiter, 0 to keep it free
-- ARGV[4]  the ticket, or 0 to join at the end
--
-- Reply: see include/queue_status.lua. 0 if the value is already present, which reveals a duplicate node.

local read = include('read')
local key, queue, caller, call, _, _, _, _, is_subscribed, now, MAX_LIFETIME = include('queue')
local status = include('queue_status')

local value, err = read(key)
if err or value == caller then
  return err or 0
end

-- A queue is a sorted set, and always expires.
local last = redis.pcall('zrevrange', queue, 0, 0, 'WITHSCORES')
if last.err and not string.find(last.err, 'WRONGTYPE', 1, true) then
  return last
elseif last.err or call('pttl', queue) == -1 then
  return { err = 'KEYCOLLISION key "' .. queue .. '" is not a wait queue' }
elseif not is_subscribed(caller) then
  return { err = 'ERR the client is not subscribed to its channel' }
end

-- Tickets up to 1,000,000,000 are reserved for waiters that return from a split vote.
local ticket = tonumber(ARGV[4])
if ticket == 0 then
  ticket = math.floor(math.max(1e9, tonumber(last[2] or 0))) + 1
end

-- A full server lets a script continue after its first write. This one needs no memory, so waiters
-- can still queue there.
call('pexpire', queue, MAX_LIFETIME)
if call('zadd', queue, 'NX', ticket, caller, -now() - ARGV[2], '~' .. caller) == 0 then
  return 0
end
call('pexpire', queue, MAX_LIFETIME)
return status(value, ticket)
