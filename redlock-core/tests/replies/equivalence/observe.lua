-- Runs a script at a fixed time, and returns its reply and its notifications, separated by `|`.
--
-- ARGV[1..2]  the reply to TIME
-- ARGV[3..]   the script's arguments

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
for i = 3, #ARGV do
  arguments[i - 2] = ARGV[i]
end

local api = { call = intercept(redis.call), pcall = intercept(redis.pcall) }
local has_returned, reply = pcall(script, api, KEYS, arguments)
return (has_returned and '' or 'raised ') .. describe(reply) .. '|' .. table.concat(notifications)
