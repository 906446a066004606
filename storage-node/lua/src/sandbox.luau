-- Builds the globals of scripts: those of Lua 5.1 in Redis 7, all read-only. Returns the function `run`.
-- Scripts must never reach a local of this file, because those outlive a run.

local caught, out_of_time, SCRIPT_NAME = ...

-- Luau cannot interrupt one attempt to match, whose work is at most the product of the lengths of the
-- subject and the pattern. A larger product aborts the script. A plain search compares many bytes at once.
local MAX_MATCH_WORK = 2 ^ 26
local MAX_SEARCH_WORK = 2 ^ 32
-- Nor can it interrupt one replacement, whose captures may all be empty.
local MAX_TEMPLATE_BYTES = 2 ^ 20
-- The arguments and results of `unpack` together, as in Redis. Libraries find this limit by trying.
local MAX_UNPACK_VALUES = 8000

local pcall, xpcall, tostring, type = pcall, xpcall, tostring, type
local resume, sort, frame = coroutine.resume, table.sort, debug.info
local unpack = unpack
local rawlen = rawlen

-- The state of the current run.
local execute, protocol, error_line

-- Commands.

redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.0.15", 0x07000f
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3

function redis.call(...)
    local reply, is_error = execute(protocol, ...)
    if is_error then error(reply) end
    return reply
end

function redis.pcall(...)
    return (execute(protocol, ...))
end

function redis.setresp(version)
    version = tonumber(version)
    if version ~= 2 and version ~= 3 then error({ err = "ERR RESP version must be 2 or 3." }) end
    protocol = version
end

function redis.status_reply(text)
    return if type(text) == "string" then { ok = text } else { err = "ERR wrong number or type of arguments" }
end

function redis.error_reply(text)
    if type(text) ~= "string" then return { err = "ERR wrong number or type of arguments" } end
    text = text:gsub("^%-", "", 1)
    return { err = if text:find(" ", 1, true) then text else "ERR " .. text }
end

-- The message is dropped: users must not be able to fill or forge the log of a node.
function redis.log(level, message)
    if message == nil then error({ err = "ERR redis.log() requires two arguments or more." }) end
    if type(level) ~= "number" or level < 0 or level > 3 then error({ err = "ERR Invalid debug level." }) end
end

-- All effects are always replicated.
function redis.replicate_commands()
    return true
end

function redis.set_repl(flags)
    if type(flags) ~= "number" or flags < 0 or flags > 3 then
        error({ err = "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE." })
    end
end

-- Errors. Each one that a script catches must pass `caught`.

local function checked(is_ok, ...)
    if is_ok then return true, ... end
    return false, caught((...))
end

local function with_message(is_ok, ...)
    if not is_ok and type((...)) == "table" and type((...).err) == "string" then return false, (...).err end
    return is_ok, ...
end

local function handled(handler, is_ok, ...)
    if is_ok then return true, ... end
    return false, (select(2, checked(pcall(handler, ...))))
end

function _G.pcall(...)
    return with_message(checked(pcall(...)))
end

function _G.xpcall(body, handler)
    return handled(handler, checked(pcall(body)))
end

function coroutine.resume(...)
    return checked(resume(...))
end

-- Functions that could run for long without a step.

for _, name in { "find", "match", "gmatch", "gsub" } do
    local search = string[name]
    string[name] = function(subject, pattern, ...)
        if type(pattern) == "string" then
            local is_plain = name == "find" and select(2, ...)
            local work = (if type(subject) == "string" then #subject else 1) * #pattern
            if work > (if is_plain then MAX_SEARCH_WORK else MAX_MATCH_WORK) then out_of_time() end
        end
        if name == "gsub" and type((...)) == "string" and #(...) > MAX_TEMPLATE_BYTES then
            if string.find((...), "%", 1, true) then out_of_time() end
        end
        return search(subject, pattern, ...)
    end
end

function table.sort(list, is_less)
    sort(list, if is_less then function(a, b) return is_less(a, b) end else function(a, b) return a < b end)
end

for _, name in { "foreach", "foreachi" } do
    local each = table[name]
    table[name] = function(list, visit)
        return each(list, function(key, value) return visit(key, value) end)
    end
end

-- What differs in Lua 5.1.

function _G.tostring(value)
    return if type(value) == "number" then string.format("%.14g", value) else tostring(value)
end

function _G.unpack(...)
    local list, first, last = ...
    if type(list) == "table" then
        local results = (last or rawlen(list)) - (first or 1) + 1
        if results + select("#", ...) > MAX_UNPACK_VALUES then error("too many results to unpack", 2) end
    end
    return unpack(...)
end

function _G.collectgarbage(option)
    return if option == "count" then gcinfo() else 0
end

_G._VERSION, math.mod, string.gfind = "Lua 5.1", math.fmod, string.gmatch

-- Everything else is removed, also what later versions of Luau add.

local find, split, freeze, randomseed = table.find, string.split, table.freeze, math.randomseed

local function keep_only(library, names)
    local kept = split(names, " ")
    for name in library do
        if not find(kept, name) then library[name] = nil end
    end
end

keep_only(coroutine, "create resume running status wrap yield")
keep_only(string, "byte char find format gfind gmatch gsub len lower match rep reverse sub upper")
keep_only(table, "concat foreach foreachi getn insert maxn remove sort")
keep_only(math, "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min \z
    mod modf pi pow rad random randomseed sin sinh sqrt tan tanh")
keep_only(_G, "_G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable ipairs \z
    math next pairs pcall rawequal rawget rawset redis select setmetatable string struct table tonumber \z
    tostring type unpack xpcall")

setmetatable(_G, freeze({
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
    __newindex = function() error("Attempt to modify a readonly table", 2) end,
}))
freeze(getmetatable(""))
for _, value in _G do
    if type(value) == "table" then freeze(value) end
end

local function note_line(raised)
    for level = 2, 8 do
        local source, line = frame(level, "sl")
        if source == SCRIPT_NAME then
            error_line = line
            break
        end
    end
    return raised
end

local function run(script, execute_command, seed)
    execute, protocol, error_line = execute_command, 2, nil
    randomseed(seed)
    local is_ok, result = xpcall(script, note_line)
    return is_ok, result, protocol, error_line
end

return run
