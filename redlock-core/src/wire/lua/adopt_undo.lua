-- Undoes a failed adoption, so that the transfer token is valid again and the lock ends when it would have.
-- If the user may not read the TTL, the keys keep theirs.
--
-- KEYS      lock keys
-- ARGV[1]   the adopter's lock value
-- ARGV[2]   the detached lock's value
-- ARGV[3]   milliseconds that the adoption added to the keys' TTL
--
-- Reply: the number of keys restored.

local read = include('read')

local function restore(key)
  local left = redis.pcall('pttl', key)
  if type(left) == 'table' or left < 0 then
    return redis.call('set', key, ARGV[2], 'XX', 'KEEPTTL')
  end
  return redis.call('set', key, ARGV[2], 'XX', 'PX', math.max(left - tonumber(ARGV[3]), 1))
end

local restored = 0
for i = 1, #KEYS do
  local value, err = read(KEYS[i])
  if err then
    return err
  elseif value == ARGV[1] and restore(KEYS[i]) then
    restored = restored + 1
  end
end
return restored
