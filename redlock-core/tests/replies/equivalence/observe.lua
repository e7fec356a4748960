-- Runs a script at a fixed time, and returns its reply and its notifications, separated by `|`.
--
-- ARGV[1..2]  the reply to TIME
-- ARGV[3]     the unit of all TTLs in milliseconds
-- ARGV[4..]   the script's arguments

local script = ...

local notifications = {}

-- The server still runs each command, so that it can refuse it.
local function intercept(run)
  return function(command, ...)
    local reply = run(command, ...)
    local first, second = ...
    if type(reply) == 'table' and reply.err then
      return reply
    elseif command == 'time' then
      return { ARGV[1], ARGV[2] }
    elseif command == 'pttl' and reply > 0 then
      -- Hides the real time since the key was written. One millisecond can decide which lease is
      -- the latest.
      return math.ceil(reply / ARGV[3]) * ARGV[3]
    elseif command == 'pubsub' then
      return { second, string.find(second, 'gone', 1, true) and 0 or 1 }
    elseif command == 'publish' then
      notifications[#notifications + 1] = first .. ' ' .. second .. ';'
    end
    return reply
  end
end

local function describe(reply)
  if type(reply) ~= 'table' then
    return tostring(reply)
  end
  return reply.err or '[' .. table.concat(reply, ' ') .. ']'
end

local arguments = {}
for i = 4, #ARGV do
  arguments[i - 3] = ARGV[i]
end

local api = { call = intercept(redis.call), pcall = intercept(redis.pcall) }
local has_returned, reply = pcall(script, api, KEYS, arguments)
return (has_returned and '' or 'raised ') .. describe(reply) .. '|' .. table.concat(notifications)
