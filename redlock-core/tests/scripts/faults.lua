-- Returns a replacement for `redis`, with the faults of faults.rs that a single simulated server
-- cannot inject.

local faults = ...

local KEYLESS = { publish = true, pubsub = true, time = true }
local SETS_TTL = { pexpire = true, pexpireat = true, set = true }
local CHANGES_EXPIRY = { persist = true, pexpire = true, pexpireat = true }
local WRITES = { del = true, set = true, zadd = true, zrem = true }

-- The keys on which the script has called a command of SETS_TTL.
local is_written = {}

local function expire(key)
  -- The row may deny `PTTL` or `DEL`. An error is a table.
  local ttl = tonumber(redis.pcall('pttl', key)) or math.huge
  if ttl < 0 or (is_written[key] and ttl >= faults.expiry.new_ttl) then
    return
  end
  if redis.pcall('del', key) ~= 1 then
    redis.call('pexpireat', key, '1')
  end
end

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

local api = { calls = 0 }

function api.pcall(command, ...)
  api.calls = api.calls + 1
  if faults.expiry and faults.expiry.before_call == api.calls then
    for _, key in ipairs(faults.expiry.keys) do
      expire(key)
    end
  end
  interfere(command)

  local key, _, option = ...
  if command == faults.disabled then
    return { err = 'ERR Unknown Redis command called from script' }
  elseif faults.redis6 and option == 'GT' then
    return { err = 'ERR Wrong number of args calling Redis command from script' }
  elseif faults.migrating and not KEYLESS[command] and redis.call('exists', key) == 0 then
    return { err = 'ERR Script attempted to access a non local key in a cluster node' }
  end

  if faults.lingers and key == faults.lingers then
    if CHANGES_EXPIRY[command] then
      return { err = 'ERR Lua encountered an error: Unexpected Lua error' }
    elseif WRITES[command] then
      faults.lingers = nil
    end
  end

  if SETS_TTL[command] then
    is_written[key] = true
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
