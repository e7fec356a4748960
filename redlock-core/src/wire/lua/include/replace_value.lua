-- Gives an existing key another value, without shortening its TTL. Returns whether the key has that
-- value now.
local function replace_value(key, value)
  -- Garnet's `KEEPTTL` can drop the key, which would free a held lock. An error is a table.
  local left = redis.pcall('pttl', key)
  if type(left) == 'number' and left >= 0 then
    return redis.call('set', key, value, 'XX', 'PX', string.format('%.0f', math.max(left, 1)))
  end

  -- A user without `PTTL` has no other way. A dropped key must then not count as a vote.
  return redis.call('set', key, value, 'XX', 'KEEPTTL') and redis.call('get', key) == value
end

return replace_value
