-- Undoes a failed adoption, so that the transfer token is valid again. The keys keep their TTL.
--
-- KEYS      lock keys
-- ARGV[1]   the adopter's lock value
-- ARGV[2]   the detached lock's value
--
-- Reply: the number of keys restored.

local raise_ttl = include('raise_ttl')
local read = include('read')
local replace_value = include('replace_value')

local function restore(key)
  -- A full server refuses `SET` as the first write of a script.
  raise_ttl(key, 1)
  return replace_value(key, ARGV[2])
end

local restored = 0
for i = 1, #KEYS do
  local value, err = read(KEYS[i])
  if err then
    return err
  elseif value == ARGV[1] and restore(KEYS[i]) then
    restored = restored + 1
  end
end
return restored
