-- Replaces the values of the first `count` keys with ARGV[1], and sets their TTL to ARGV[2]. A key without a
-- previous value is created. Returns whether all keys were set.
--
-- It deletes nothing: a migrating cluster slot refuses commands on a missing key, so the lock would be lost.
local function replace_keys(count)
  for i = 1, count do
    local condition = i <= tonumber(ARGV[#ARGV]) and 'XX' or 'NX'
    if not redis.call('set', KEYS[i], ARGV[1], condition, 'PX', ARGV[2]) then
      return false
    end
  end
  return true
end

return replace_keys
