local queue, caller, call, now, MAX_LIFETIME = include('queue')

-- Gives the caller's queue entry the lifetime ARGV[2]. Returns whether it has an entry.
local function renew_entry()
  -- An error is a table, and counts as a missing entry. The join that follows reports its cause.
  if not tonumber(redis.pcall('zscore', queue, caller) or '') then
    return false
  end
  -- If the queue has just expired, `ZADD` would create one that never expires and refuses all joins.
  if call('pexpire', queue, MAX_LIFETIME) == 0 then
    return false
  end
  call('zadd', queue, -now() - ARGV[2], '~' .. caller)
  return true
end

return renew_entry
