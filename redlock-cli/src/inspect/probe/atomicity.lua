-- Reads one key repeatedly while another connection writes to it. Changes nothing.
--
-- KEYS[1]  the test key
-- ARGV[1]  the number of reads
-- Reply    1 if the value changed, which proves that scripts are not atomic; otherwise 0

local first = redis.call('get', KEYS[1])
for _ = 1, tonumber(ARGV[1]) do
  local value = redis.call('get', KEYS[1])
  if first and value and value ~= first then
    return 1
  end
end
return 0
