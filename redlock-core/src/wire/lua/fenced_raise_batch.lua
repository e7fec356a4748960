-- Raises the counters of several independent locks to their fencing tokens, and restarts their
-- retention. It leaves every unusual case to fenced_raise.lua.
--
-- KEYS[2i - 1]  lock key
-- KEYS[2i]      its counter key
-- ARGV[2i - 1]  its lock value
-- ARGV[2i]      its fencing token
-- ARGV[#ARGV]   counter retention in milliseconds, or 0 for no expiry
--
-- Reply: a string with one digit per lock. 1 if its counter was raised, 0 if it is unchanged for
-- any reason.

local read_counter = include('small_counters')
local write_counter = include('write_counter')

local function raise(key, fence)
  local counter = read_counter(key)
  -- A counter must never fall.
  local is_behind = counter and counter <= tonumber(fence)
  return is_behind and not write_counter(redis.pcall, key, fence, ARGV[#ARGV]).err
end

local results = {}
for i = 2, #KEYS, 2 do
  local is_held = redis.pcall('get', KEYS[i - 1]) == ARGV[i - 1]
  results[#results + 1] = is_held and raise(KEYS[i], ARGV[i]) and '1' or '0'
end
return table.concat(results)
