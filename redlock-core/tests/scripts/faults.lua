-- Returns a replacement for `redis`, with the faults of faults.rs that a single simulated server
-- cannot inject.

local faults = ...

local KEYLESS = { publish = true, pubsub = true, time = true }

local function interfere(command)
  if faults.evict and faults.evict.before == command then
    redis.call('del', faults.evict.key)
    faults.evict = nil
  end
  if faults.steal and faults.steal.before == command then
    redis.call('set', faults.steal.key, 'stolen')
    faults.steal = nil
  end
end

local api = {}

function api.pcall(command, ...)
  interfere(command)

  local key, _, option = ...
  if command == faults.disabled then
    return { err = 'ERR Unknown Redis command called from script' }
  elseif faults.redis6 and option == 'GT' then
    return { err = 'ERR Wrong number of args calling Redis command from script' }
  elseif faults.migrating and not KEYLESS[command] and redis.call('exists', key) == 0 then
    return { err = 'ERR Script attempted to access a non local key in a cluster node' }
  end
  return redis.pcall(command, ...)
end

function api.call(...)
  local reply = api.pcall(...)
  if type(reply) == 'table' and reply.err then
    error(reply)
  end
  return reply
end

if faults.redis6 then
  function api.breakpoint() end
elseif not faults.compatible then
  function api.acl_check_cmd(command, ...)
    assert(command ~= faults.disabled, 'Invalid command passed to redis.acl_check_cmd()')
    return redis.acl_check_cmd(command, ...)
  end
end

return api
