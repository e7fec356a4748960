local raise_ttl = include('raise_ttl')
local replace_value = include('replace_value')

-- ARGV[2] is the TTL in milliseconds. With the prefix `>`, a key that has a longer TTL keeps it.
local prefix, new_ttl = string.match(ARGV[2], '^(>?)(%d+)$')
local keeps_ttl = {}

-- Returns whether any of the first `count` keys keeps its TTL. Call it before any other write:
-- `PEXPIRE` needs no memory, so a full server lets the script continue.
local function choose_ttls(count)
  for i = 1, count do
    -- Without the extra millisecond, an equal TTL would count as longer.
    if prefix == '>' and raise_ttl(KEYS[i], new_ttl + 1) then
      keeps_ttl[i] = true
    end
  end
  if not keeps_ttl[1] then
    redis.call('pexpire', KEYS[1], new_ttl)
  end
  return next(keeps_ttl) ~= nil
end

-- Replaces the values of the first `count` keys with ARGV[1], and sets their TTL. A key without a
-- previous value is created. Returns whether all keys were set.
--
-- It deletes nothing: a migrating cluster slot refuses commands on a missing key, so the lock would
-- be lost.
local function replace_keys(count)
  for i = 1, count do
    local is_set
    if i > tonumber(ARGV[#ARGV]) then
      is_set = redis.call('set', KEYS[i], ARGV[1], 'NX', 'PX', new_ttl)
    elseif keeps_ttl[i] then
      is_set = replace_value(KEYS[i], ARGV[1])
    else
      is_set = redis.call('set', KEYS[i], ARGV[1], 'XX', 'PX', new_ttl)
    end
    if not is_set then
      return false
    end
  end
  return true
end

return choose_ttls, replace_keys
