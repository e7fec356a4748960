-- Deletes each lock key that holds the given value.
--
-- KEYS      lock keys
-- ARGV[1]   lock value
--
-- Reply: the number of keys that had the value.

local read = include('read')

local deleted = 0
for i = 1, #KEYS do
  local value, err = read(KEYS[i])
  if err then
    return err
  elseif value == ARGV[1] then
    redis.call('del', KEYS[i])
    deleted = deleted + 1
  end
end
return deleted
