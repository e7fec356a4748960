local key, caller, call, notify, head, grant, is_subscribed = include('queue')

-- Grants a free lock if ARGV[3] is 1, and returns the reply to a join or a refresh:
--   1. 1 if the key is reserved for the caller, otherwise 0
--   2. `ticket`
--   3. 1 if another waiter is first, otherwise 0
--   4. 1 if the client that has the key is subscribed, otherwise 0
--   5. the start of the key's value, which identifies that client without revealing its token
--   6. the key's PTTL
-- `value` is the key's current value. `ticket` is 0 for a refresh.
local function status(value, ticket)
  local first
  -- A newcomer does not grant the key to earlier waiters. They may be keeping it free for a
  -- holder's repair.
  if value or ARGV[3] == '0' or (ticket > 0 and ARGV[4] == '0' and head() ~= caller) then
    first = head()
  else
    value, first = grant()
  end
  value = type(value) == 'string' and value or ''
  local subscribed = value ~= caller and is_subscribed(value)
  -- A holder only hands over if it knows of waiters. The first waiter repeats this in case it was
  -- lost.
  if subscribed and (ticket > 0 or first == caller) then
    notify(value, 'wait')
  end
  return {
    value == caller and 1 or 0,
    ticket,
    first and first ~= caller and 1 or 0,
    subscribed and 1 or 0,
    string.sub(value, 1, 24),
    call('pttl', key),
  }
end

return status
