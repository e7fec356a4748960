local now = include('now')

-- The value of a lock key that readers hold.
local MARKER = 'redlock-readers'

-- Makes `value` the only reader of the lock KEYS[1]. The last key, for the leases, must be missing.
local function add_first_lease(value, ttl)
  local at = string.format('%.0f', now() + ttl)
  redis.call('zadd', KEYS[#KEYS], at, value)
  redis.call('pexpireat', KEYS[#KEYS], at)
  redis.call('set', KEYS[1], MARKER, 'PX', ttl)
end

return MARKER, add_first_lease
