-- Fencing counters. KEYS holds the lock keys, followed by one counter key for each.
-- ARGV[3] is the retention of an idle counter in milliseconds, or 0 to keep it forever.

local read = include('read')

local locks = math.floor(#KEYS / 2)

-- Returns nil if every counter key is missing or holds a counter. Otherwise returns the error
-- reply. Call this before the first write: the key may be application data, or a lock whose name
-- ends in `:fence`.
local function check_counters()
  local is_lock = {}
  for i = 1, locks do
    is_lock[KEYS[i]] = true
  end
  for i = locks + 1, #KEYS do
    local value, err = read(KEYS[i])
    -- A lock token can consist of decimal digits too, but it is longer than a 64-bit integer.
    local valid = not value or (type(value) == 'string' and #value < 20 and string.find(value, '^%d+$'))
    if err or not valid or is_lock[KEYS[i]] then
      return err or { err = 'KEYCOLLISION key "' .. KEYS[i] .. '" is not a fencing counter' }
    end
  end
end

-- Returns the server's Unix time in microseconds as a string, rounded down to `unit`, which divides
-- a second.
local function clock(unit)
  local time = redis.call('time')
  return string.format('%s%06d', time[1], time[2] - time[2] % unit)
end

-- Creates a missing counter from the clock, so that a lost counter resumes above its previous
-- value.
local function create(key)
  if redis.call('exists', key) == 0 then
    redis.call('set', key, clock(1))
    if ARGV[3] ~= '0' then
      redis.call('pexpire', key, ARGV[3])
    end
  end
end

-- Raises a counter to at least `floor` and returns its value.
-- Compares decimal strings, because Lua 5.1 numbers are inexact above 2^53.
local function raise(key, floor)
  local value = redis.call('get', key)
  if #value < #floor or (#value == #floor and value < floor) then
    redis.call('set', key, floor, 'KEEPTTL')
    return floor
  end
  return value
end

local function restart_retention(key)
  if ARGV[3] == '0' then
    redis.call('persist', key)
  else
    redis.call('pexpire', key, ARGV[3])
  end
end

return locks, check_counters, create, raise, clock, restart_retention
