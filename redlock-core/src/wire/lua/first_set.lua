-- Acquires one key like `SET NX PX`, after checking that the ACL user could release and extend it.
-- Only `SET NX` grants the lock, so this is safe on servers that do not run scripts atomically.
--
-- KEYS[1]   lock key
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
-- ARGV[3]   present if the user must be allowed to extend by script
-- ARGV[4]   present if the user need not be allowed to release by script
--
-- Reply: 1 if the key was set, 0 if it exists. The server's ACL error if a permission is missing,
-- and an `unknown command` error if a command is disabled.

local read = include('read')

-- Raises the server's own error if the user may not run the command. Returns an error if the server
-- lacks it, because the server's own would not name the command.
local function require_command(command, ...)
  local known, allowed = true, true
  if redis.acl_check_cmd then
    known, allowed = pcall(redis.acl_check_cmd, command, ...)
  elseif redis.breakpoint then
    -- Redis before 7.0, recognised by its script debugger, checks a permission only by running the
    -- command. Its scripts are atomic, so the key is still missing and the command has no effect.
    local reply = redis.pcall(command, ...)
    allowed = type(reply) ~= 'table'
    known = allowed or not string.find(reply.err, 'Unknown', 1, true)
  end
  if not known then
    return { err = "ERR unknown command '" .. command .. "'" }
  elseif not allowed then
    -- The server rejects this call, so it cannot alter the key.
    redis.call(command, ...)
  end
end

local value, err = read(KEYS[1])
if value or err then
  return err or 0
end

return not ARGV[4] and require_command('del', KEYS[1])
  or ARGV[3] and require_command('pexpire', KEYS[1], ARGV[2])
  or redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) and 1
  or 0
