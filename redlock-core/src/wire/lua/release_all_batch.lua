-- Releases several independent locks that have the same number of keys. It leaves a lock that lacks
-- one of its keys to release_all.lua.
--
-- KEYS     the keys of each lock
-- ARGV[i]  its lock value
--
-- Reply: a string with one character per lock. 1 if all its keys were deleted, and 0 if they are
-- unchanged for any reason. `?` if a deletion failed, possibly after others.

local function release(first, last, value)
  for i = first, last do
    if redis.pcall('get', KEYS[i]) ~= value then
      return '0'
    end
  end

  for i = first, last do
    -- An error is a table.
    if type(redis.pcall('del', KEYS[i])) ~= 'number' then
      return '?'
    end
  end
  return '1'
end

local keys_each, results = math.floor(#KEYS / #ARGV), {}
for i, value in ipairs(ARGV) do
  results[i] = release((i - 1) * keys_each + 1, i * keys_each, value)
end
return table.concat(results)
