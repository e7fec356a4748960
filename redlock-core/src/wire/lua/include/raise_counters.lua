local locks, create, raise = include('counters')

-- Raises every counter to at least the fencing token ARGV[4]. A missing counter starts from the
-- clock: starting it at the token could issue a number that the lost counter had already issued.
local function raise_counters()
  for i = locks + 1, #KEYS do
    create(KEYS[i])
    -- Writes even if the counter is high enough, because WAIT covers only the writes of its own
    -- connection.
    redis.call('set', KEYS[i], raise(KEYS[i], ARGV[4]), 'KEEPTTL')
  end
end

return raise_counters
