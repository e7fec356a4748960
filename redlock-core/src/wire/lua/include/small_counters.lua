-- Fencing counters that are missing, or small enough for Lua's arithmetic. A script leaves every
-- other case to include/counters.lua.

-- Returns the counter as a number, false if it is missing, or nil in any other case.
local function read_counter(key)
  -- Lua 5.1 numbers are inexact above 2^53.
  local MAX_EXACT = 9e15
  -- A smaller number may be application data.
  local MIN_COUNTER = 1e15

  local stored = redis.pcall('get', key)
  if not stored then
    return false
  end
  local counter = type(stored) == 'string' and string.find(stored, '^[1-9]%d*$') and tonumber(stored)
  return counter and counter >= MIN_COUNTER and counter < MAX_EXACT and counter or nil
end

-- Returns a function that gives the successor of a result of `read_counter`, as a string. It
-- computes the value of include/increment_counters.lua, with the clock rounded down to `unit`.
local function successors(unit)
  local time = redis.call('time')
  local micros = time[1] * 1000000 + time[2]
  local floor, floor_text = micros - time[2] % unit, nil

  return function(counter)
    -- A counter that was lost, or restored from an old snapshot, resumes from the clock.
    local successor = (counter or micros) + 1
    if successor > floor then
      return string.format('%.0f', successor)
    end
    floor_text = floor_text or string.format('%.0f', floor)
    return floor_text
  end
end

return read_counter, successors
