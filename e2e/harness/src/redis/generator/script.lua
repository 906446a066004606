-- Calls generated commands, and converts their replies: see scripts.rs.
local function describe(value)
  if type(value) == 'number' then return string.format('number %.17g', value) end
  if type(value) ~= 'table' then return type(value) .. ' ' .. tostring(value) end
  -- Redis compares strings in its locale, so the fields are sorted by their digests.
  local fields, digests = {}, {}
  for key, field in pairs(value) do
    local text = describe(key) .. ' = ' .. describe(field)
    fields[#fields + 1], digests[text] = text, redis.sha1hex(text)
  end
  table.sort(fields, function(one, other) return digests[one] < digests[other] end)
  return '{' .. table.concat(fields, ', ') .. '}'
end

local function portable(value)
  -- The highest integers are rounded to this number. C does not define its conversion to an integer.
  if value == 2 ^ 63 then return 2 ^ 62 end
  if type(value) == 'table' then
    -- Redis marks errors for its statistics.
    value.ignore_error_stats_update = nil
    for key, field in pairs(value) do value[key] = portable(field) end
  end
  return value
end

local conversions = {
  none = function(value) return value end,
  text = describe,
  type = type,
  json = cjson.encode,
  msgpack = cmsgpack.pack,
}
local results, calls, at = {}, 0, 1
while ARGV[at] do
  local call, convert, last = redis[ARGV[at]], conversions[ARGV[at + 2]], at + 3 + ARGV[at + 3]
  redis.setresp(tonumber(ARGV[at + 1]))
  calls = calls + 1
  results[calls] = convert(portable(call(unpack(ARGV, at + 4, last))))
  at = last + 1
end
if calls == 1 then return results[1] end
return results
