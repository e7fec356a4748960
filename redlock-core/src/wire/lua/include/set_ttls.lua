-- Gives the first `count` keys the TTL ARGV[2], and returns nil. Stops at a key that has expired
-- since the script checked it, and returns the reply 0: a vote would let the caller rely on a name
-- that is free.
local function set_ttls(count)
  for i = 1, count do
    if redis.call('pexpire', KEYS[i], ARGV[2]) == 0 then
      return 0
    end
  end
end

return set_ttls
