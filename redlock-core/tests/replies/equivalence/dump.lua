-- Describes the contents and TTLs of KEYS.
--
-- ARGV[1]  the unit in milliseconds to which TTLs are rounded

local function round(millis)
  return math.floor(millis / ARGV[1] + 0.5)
end

local lines = {}
for i, key in ipairs(KEYS) do
  local kind = redis.call('type', key).ok
  local ttl = redis.call('pttl', key)
  local contents = kind
  if kind == 'string' then
    contents = redis.call('get', key)
  elseif kind == 'zset' then
    contents = table.concat(redis.call('zrange', key, 0, -1, 'WITHSCORES'), ' ')
  end
  lines[i] = key .. '=' .. contents .. '/' .. (ttl < 0 and ttl or round(ttl))
end
return table.concat(lines, '; ')
