-- Describes the contents and TTLs of KEYS.
--
-- ARGV[1]  the time at which the script under test ran, in Unix milliseconds
-- ARGV[2]  the unit in milliseconds to which times are rounded

local function round(millis)
  return math.floor(millis / ARGV[2] + 0.5)
end

local function members(key)
  local words = redis.call('zrange', key, 0, -1, 'WITHSCORES')
  -- The lease that replaces a reservation depends on the key's TTL, and so on the real time.
  if string.find(key, 'readers', 1, true) then
    for i = 2, #words, 2 do
      words[i] = round(words[i] - ARGV[1])
    end
  end
  return table.concat(words, ' ')
end

local lines = {}
for i, key in ipairs(KEYS) do
  local kind = redis.call('type', key).ok
  local ttl = redis.call('pttl', key)
  local contents = kind
  if kind == 'string' then
    contents = redis.call('get', key)
  elseif kind == 'zset' then
    contents = members(key)
  end
  lines[i] = key .. '=' .. contents .. '/' .. (ttl < 0 and ttl or round(ttl))
end
return table.concat(lines, '; ')
