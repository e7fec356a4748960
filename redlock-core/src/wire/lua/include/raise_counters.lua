local locks, raise = include('counters')

-- Raises every counter to at least the fencing token ARGV[4], and restarts its retention.
local function raise_counters()
  for i = locks + 1, #KEYS do
    raise(KEYS[i], ARGV[4])
  end
end

return raise_counters
