-- Writes a counter through `call`, and restarts its retention, which is 0 for no expiry. It takes
-- one command, because the counter could expire between two.
local function write_counter(call, key, value, retention)
  if retention == '0' then
    return call('set', key, value)
  end
  return call('set', key, value, 'PX', retention)
end

return write_counter
