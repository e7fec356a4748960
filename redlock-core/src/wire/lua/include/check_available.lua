local read = include('read')

-- Returns nil if each of the first `count` keys is missing or holds ARGV[1].
-- Otherwise returns the reply: 0 or an error.
local function check_available(count)
  for i = 1, count do
    if redis.call('exists', KEYS[i]) == 1 then
      local value, err = read(KEYS[i])
      if value ~= ARGV[1] then
        return err or 0
      end
    end
  end
end

return check_available
