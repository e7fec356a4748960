-- Acquires one key like `SET NX PX`, after checking that the ACL user could release it again.
-- Only `SET NX` grants the lock, so this is safe on servers that do not run scripts atomically.
--
-- KEYS[1]   lock key
-- ARGV[1]   lock value
-- ARGV[2]   TTL in milliseconds
-- ARGV[3]   present if the user must also be allowed to extend by script
--
-- Reply: 1 if the key was set, 0 if it exists. The server's ACL error if a permission is missing.

local read = include('read')

-- Raises the server's own error if the user cannot run the command.
local function require_permission(command, ...)
  if redis.acl_check_cmd then
    local known, allowed = pcall(redis.acl_check_cmd, command, ...)
    -- The server rejects both of these calls, so neither can alter the key.
    if not known then
      redis.call(command)
    elseif not allowed then
      redis.call(command, ...)
    end
  elseif redis.breakpoint then
    -- Redis before 7.0, recognised by its script debugger, checks a permission only by running the command.
    -- Its scripts are atomic, so the key is still missing and the command has no effect.
    redis.call(command, ...)
  end
end

local value, err = read(KEYS[1])
if value or err then
  return err or 0
end

require_permission('del', KEYS[1])
if ARGV[3] then
  require_permission('pexpire', KEYS[1], ARGV[2])
end
return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) and 1 or 0
