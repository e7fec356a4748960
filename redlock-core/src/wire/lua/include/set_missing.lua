-- Sets each of the first `count` keys that is missing to ARGV[1], with the TTL ARGV[2].
-- Returns the number of keys set.
local function set_missing(count)
  local set = 0
  for i = 1, count do
    if redis.call('set', KEYS[i], ARGV[1], 'NX', 'PX', ARGV[2]) then
      set = set + 1
    end
  end
  return set
end

return set_missing
