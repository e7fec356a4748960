-- Raises the counters of a held lock to its fencing token, and restarts their retention.
--
-- KEYS      lock keys, followed by the counter key of each
-- ARGV[1]   lock value
-- ARGV[2]   unused; keeps the argument positions of the other fenced scripts
-- ARGV[3]   counter retention in milliseconds, or 0 for no expiry
-- ARGV[4]   fencing token
--
-- Reply: 1 if no counter is now below the token. 0, with nothing changed, if a lock key lacks the
-- value. A KEYCOLLISION error, with nothing changed, if a counter key holds other data.

local locks, check_counters = include('counters')
local check_held = include('check_held')
local raise_counters = include('raise_counters')

local refusal = check_held(locks) or check_counters()
if refusal then
  return refusal
end

-- These writes need no memory, so a full server lets the script continue. Such a server grants an
-- adoption, and the quorum may then need its raise: a slower node's counter can be past the token.
for i = locks + 1, #KEYS do
  if ARGV[3] == '0' then
    redis.call('persist', KEYS[i])
  else
    redis.call('pexpire', KEYS[i], ARGV[3])
  end
end

raise_counters()
return 1
