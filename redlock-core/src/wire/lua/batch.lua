-- Releases or extends several independent locks, in order.
--
-- KEYS[i]       lock key
-- ARGV[2i - 1]  its lock value
-- ARGV[2i]      its new TTL in milliseconds, or 0 to delete it
--
-- Without arguments no value matches, which tests whether the server accepts the keys together.
--
-- Reply: a string with one digit per key. 1 if the operation succeeded, 0 if it had no effect for
-- any reason.

local results = {}
for i, key in ipairs(KEYS) do
  local ttl = ARGV[2 * i]
  local is_done = redis.pcall('get', key) == ARGV[2 * i - 1]
  if is_done and ttl == '0' then
    -- An error is a table.
    is_done = type(redis.pcall('del', key)) == 'number'
  elseif is_done then
    is_done = redis.pcall('pexpire', key, ttl) == 1
  end
  results[i] = is_done and '1' or '0'
end
return table.concat(results)
