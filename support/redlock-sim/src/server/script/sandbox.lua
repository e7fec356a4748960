-- The environment of scripts on a simulated node. Returns the globals and a function that runs a script.

local sha1hex = ...

-- server(true, ...) executes a command. server(false, ...) only checks the ACL. Set for each script.
local server

local function read_only(fields)
  return setmetatable({}, {
    __index = fields,
    __newindex = function()
      error('Attempt to modify a readonly table', 2)
    end,
    __metatable = false,
  })
end

local function raise_if_error(reply)
  if type(reply) == 'table' and reply.err then
    error(reply)
  end
  return reply
end

local api = { sha1hex = sha1hex }

function api.pcall(...)
  return server(true, ...)
end

function api.call(...)
  return raise_if_error(server(true, ...))
end

function api.acl_check_cmd(...)
  return raise_if_error(server(false, ...)) == 1
end

function api.error_reply(text)
  return { err = text }
end

function api.status_reply(text)
  return { ok = text }
end

-- Errors of the interpreter itself, such as an exhausted instruction budget, cannot be caught.
local function raise_if_fatal(err)
  if type(err) == 'userdata' then
    error(err)
  end
end

-- On real servers, `pcall` returns the text of a command's error instead of the table.
local function finish_pcall(ok, ...)
  if ok then
    return true, ...
  end
  local err = ...
  raise_if_fatal(err)
  return false, type(err) == 'table' and err.err or err
end

-- The C library's generator is shared by the process, so it would make simulations irreproducible.
math.random, math.randomseed = nil, nil -- luacheck: ignore 122

local globals = {
  redis = read_only(api),
  math = read_only(math),
  string = read_only(string),
  table = read_only(table),
  pcall = function(...)
    return finish_pcall(pcall(...))
  end,
}
for name in ('_VERSION assert error ipairs next pairs select tonumber tostring type unpack'):gmatch('%S+') do
  globals[name] = _G[name]
end
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

-- Returns the script line that is running, or 1 if a tail call has removed it from the stack.
-- `error` reports the position of any stack level, so the debug library is not needed.
local function current_line()
  for level = 2, 10 do
    local _, position = pcall(error, '', level)
    local line = tostring(position):match('^user_script:(%d+)')
    if line then
      return tonumber(line)
    end
  end
  return 1
end

local function locate(err)
  return { cause = err, line = current_line() }
end

-- Returns the script's result, or an error reply and the line that raised it.
local function run(script, host, keys, arguments)
  server, globals.KEYS, globals.ARGV = host, keys, arguments
  local ok, result = xpcall(script, locate)
  if ok then
    return result
  end
  local cause = result.cause
  raise_if_fatal(cause)
  return { err = type(cause) == 'table' and cause.err or 'ERR ' .. tostring(cause) }, result.line
end

return read_only(globals), run
