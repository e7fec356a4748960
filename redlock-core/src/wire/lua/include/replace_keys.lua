local ttls = {}

-- Chooses the TTL of the first `count` keys. Call it before any other write: `PEXPIRE` needs no memory, so a
-- full server lets the script continue.
--
-- If ARGV[2] starts with `+`, it is added to each key's TTL, and adopt_undo.lua can subtract it again. A user
-- that may not read the TTL gets the longer of the two instead, or ARGV[2] on a server without `PEXPIRE GT`.
local function choose_ttls(count)
  local ttl = tonumber(ARGV[2])
  for i = 1, count do
    local left = string.sub(ARGV[2], 1, 1) == '+' and redis.pcall('pttl', KEYS[i])
    if not left then
      ttls[i] = ttl
      redis.call('pexpire', KEYS[1], ttl)
    elseif type(left) == 'table' then
      if type(redis.pcall('pexpire', KEYS[i], ttl, 'GT')) == 'table' then
        redis.call('pexpire', KEYS[i], ttl)
      end
    elseif left >= 0 then
      ttls[i] = left + ttl
      redis.call('pexpire', KEYS[i], math.max(left, 1))
    end
  end
end

-- Replaces the values of the first `count` keys with ARGV[1], and sets their TTL. A key without a previous
-- value is created. Returns whether all keys were set.
--
-- It deletes nothing: a migrating cluster slot refuses commands on a missing key, so the lock would be lost.
local function replace_keys(count)
  for i = 1, count do
    local condition = i <= tonumber(ARGV[#ARGV]) and 'XX' or 'NX'
    local is_set
    if ttls[i] then
      is_set = redis.call('set', KEYS[i], ARGV[1], condition, 'PX', ttls[i])
    else
      is_set = redis.call('set', KEYS[i], ARGV[1], condition, 'KEEPTTL')
    end
    if not is_set then
      return false
    end
  end
  return true
end

return choose_ttls, replace_keys
