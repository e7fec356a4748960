local ttls = {}

-- Chooses the TTL of the first `count` keys. Call it before any other write: `PEXPIRE` needs no memory, so a
-- full server lets the script continue. Returns nil, or an error reply.
--
-- ARGV[2] is a time in milliseconds, with an optional prefix:
--   +  adds it to each key's TTL, so that adopt_undo.lua can subtract it again
--   >  keeps a longer TTL, on a server that has `PEXPIRE GT`
local function choose_ttls(count)
  local prefix, digits = string.match(ARGV[2], '^(%D?)(%d+)$')
  local ttl = tonumber(digits)
  for i = 1, count do
    local left = prefix == '+' and redis.pcall('pttl', KEYS[i])
    if prefix == '>' then
      if type(redis.pcall('pexpire', KEYS[i], ttl, 'GT')) == 'table' then
        redis.call('pexpire', KEYS[i], ttl)
      end
    elseif not left then
      ttls[i] = ttl
      redis.call('pexpire', KEYS[1], ttl)
    elseif type(left) == 'table' then
      return { err = 'NOPTTL the script cannot read the TTL' }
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
