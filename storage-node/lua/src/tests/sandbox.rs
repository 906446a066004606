//! What hostile scripts cannot do.

use redis_commands::scripts::{Invocation, Script, ScriptEngine as _};

use super::*;

const TOO_LONG: &str = "aborted -ERR the script takes too long";
const TOO_LARGE: &str = "aborted -ERR the script needs more than 64 MiB";

/// The script itself, and the script inside of everything that catches errors.
fn with_catches(body: &str) -> [String; 5] {
    [
        body.to_owned(),
        format!("pcall(function() {body} end) return 1"),
        format!("xpcall(function() {body} end, function() return 1 end) return 1"),
        format!("coroutine.resume(coroutine.create(function() {body} end)) return 1"),
        format!("pcall(coroutine.wrap(function() {body} end)) return 1"),
    ]
}

#[track_caller]
fn assert_begins(server: &mut Server, script: &str, expected: &str) {
    let reply = server.eval(script);
    assert!(reply.starts_with(expected), "{script:.200}: {reply:.200}");
}

#[test]
fn nothing_survives_a_run() {
    let mut server = Server::new();
    for script in [
        "x = 1",
        "redis = 1",
        "redis.call = 1",
        "rawset(_G, 'x', 1)",
        "cjson.x = 1",
        "table.insert(math, 1)",
        "getmetatable('').__index = {}",
        "getmetatable('').__index.x = 1",
        "getmetatable(_G).__index = nil",
        "setmetatable(_G, nil)",
        "setmetatable(string, {})",
    ] {
        assert!(server.eval(script).contains("ttempt to modify a readonly table"), "{script}");
    }
    server.eval("KEYS.x = 1 ARGV[1] = 1 redis.setresp(3)");
    assert_eq!(server.eval("return {KEYS.x or #ARGV, redis.call('get', 'a')}"), "*2 :0 _");
    let mut random_after_seed = || {
        server.eval("math.randomseed(7)");
        server.eval("return math.random(1e9)")
    };
    assert_ne!(random_after_seed(), random_after_seed());
}

#[test]
fn only_known_globals_exist() {
    let mut server = Server::new();
    for name in
        ["loadstring", "load", "require", "getfenv", "setfenv", "debug", "os", "print", "newproxy", "buffer"]
    {
        let expected =
            format!("-ERR user_script:1: Script attempted to access nonexistent global variable '{name}'");
        assert_eq!(server.eval(&format!("return {name}")), expected);
    }
    let bytecode = mlua::chunk::Compiler::new().compile("return 1").unwrap();
    assert!(server.engine.load("", &bytecode).is_err());
}

#[test]
fn users_do_not_share_an_interpreter() {
    let mut server = Server::new();
    let mut address_for = |user: &str| {
        let environment = Environment { user, ..MemoryStore::environment(None) };
        text(server.run_in(environment, &["EVAL", "return tostring(_G)", "0"]))
    };
    let first = address_for("ann");
    assert_ne!(first, address_for("bob"));
    assert_eq!(first, address_for("ann"));
    (0..20).for_each(|user| drop(address_for(&user.to_string())));
    assert_eq!(server.engine.idle.lock().len(), crate::MAX_IDLE_INTERPRETERS);
}

#[test]
fn slow_scripts_are_aborted_at_the_time_limit() {
    let mut server = Server::with_speed(50);
    for script in with_catches("while true do pcall(function() while true do end end) end") {
        assert_begins(&mut server, &script, TOO_LONG);
    }
    // Each of these would run for minutes.
    for script in [
        "string.find(('a'):rep(200), ('a*'):rep(20) .. 'b')",
        "string.match(('a'):rep(1e6), '[' .. ('b'):rep(1e5) .. 'a]*c')",
        "string.find(('a'):rep(4e6), ('a'):rep(2e6) .. 'b', 1, true)",
        "local a, t = ('a'):rep(1e6), {} local b = a .. 'b' for i = 1, 1e5 do t[i] = i % 2 == 0 and a or b end \
         table.sort(t)",
        "local s, t = ('1'):rep(1e6) .. 'x', {} for i = 1, 1e5 do t[i] = s end table.foreachi(t, string.match)",
        "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
        "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end cmsgpack.pack(t)",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
    ] {
        assert_begins(&mut server, script, TOO_LONG);
    }
}

#[test]
fn the_clock_is_read_between_operators_on_long_strings() {
    let mut server = Server::with_readings(30);
    let script =
        |length: &str, operators: &str| format!("local s, x = ('1'):rep({length}) {}", operators.repeat(40));
    for operator in ["x = s + 0 ", "x = -s ", "x = s < '2' ", "x = s .. '' ", "x = KEYS[s] "] {
        assert_eq!(server.eval(&script("9", operator)), "_");
        assert_begins(&mut server, &script("17e6", operator), TOO_LONG);
    }
    for script in with_catches(&script("17e6", "x = s < '2' ")) {
        assert_begins(&mut server, &script, TOO_LONG);
    }
}

#[test]
fn the_clock_is_read_between_the_metamethods_of_one_instruction() {
    let mut server = Server::with_readings(80);
    for function in ["rawget", "table.maxn", "pairs({})"] {
        let script = |count: usize| {
            let chain = "t .. ".repeat(count);
            format!(
                "local s, t = ('1'):rep(17e6), setmetatable({{}}, {{__concat = {function}}}) s = {chain} nil"
            )
        };
        assert_eq!(server.eval(&script(1)), "_");
        assert_begins(&mut server, &script(100), TOO_LONG);
    }
}

#[test]
fn calls_that_cannot_be_interrupted_are_limited() {
    let mut server = Server::new();
    let with = |count: usize, value: &str, call: &str| {
        format!("local s, t = {value}, {{}} for i = 1, {count} do t[i] = s end {call} return 1")
    };
    for call in ["math.max(unpack(t))", "string.char(unpack(t))", "string.format(('%d'):rep(#t), unpack(t))"]
    {
        assert_eq!(server.eval(&with(7999, "1", call)), ":1");
        let with_bytes = call.replace("unpack(t)", "('1'):rep(#t):byte(1, -1)");
        assert_begins(&mut server, &with(20_000, "1", &with_bytes), TOO_LONG);
        assert_begins(
            &mut server,
            &with(100, "('0'):rep(1e6)", &format!("pcall(function() {call} end)")),
            TOO_LONG,
        );
    }
    assert_begins(&mut server, "string.gsub('a', '()', ('%1'):rep(1e6))", TOO_LONG);
    assert_eq!(server.eval("return #string.gsub('a', 'a', ('b'):rep(2e6))"), ":2000000");
}

#[test]
fn each_argument_of_a_script_is_a_step() {
    let mut server = Server::with_readings(30);
    let words: Vec<&str> = ["EVAL", "return 1", "0"].into_iter().chain(["a"; 100]).collect();
    assert!(text(server.run(&words)).starts_with(TOO_LONG));
}

#[test]
fn names_and_constants_are_limited() {
    let mut server = Server::new();
    // Each pair of a high and a low part gives another constant, from few distinct words.
    for form in ["KEYS.aHxL", "H00L", "H.L", "He-L", "'H L'", "\"H L\"", "`H L`", "[[H L]]", "[=[H L]=]"] {
        let script = |highs: usize| {
            let constant = |n: usize| {
                form.replace('H', &(n / 100).to_string()).replace('L', &(n % 100).to_string()) + ","
            };
            format!("return #{{{} 1}} > 0", (0..highs * 100).map(constant).collect::<String>())
        };
        assert_eq!(server.eval(&script(20)), ":1", "{form}");
        assert_begins(&mut server, &script(70), "aborted -ERR the script has more than 6000 names");
    }
}

#[test]
fn an_interpreter_is_dropped_after_many_runs() {
    let mut server = Server::with_readings(1000);
    let is_kept = |_| {
        assert_eq!(server.eval("return 1"), ":1");
        server.engine.idle.lock().len() == 1
    };
    let kept: Vec<bool> = (0..250).map(is_kept).collect();
    assert!(kept[0] && kept.contains(&false));
}

#[test]
fn steps_limit_a_script_if_the_clock_stands_still() {
    let mut server = Server::new();
    assert_begins(&mut server, "while true do end", TOO_LONG);
    assert_eq!(server.eval("return 1"), ":1");
}

#[test]
fn memory_is_limited() {
    let mut server = Server::new();
    for body in ["string.rep('a', 1e8)", "local s = ('a'):rep(2e7) cmsgpack.pack(s, s, s)"] {
        with_catches(body).iter().for_each(|script| assert_begins(&mut server, script, TOO_LARGE));
    }
    for body in [
        "for i = 1, 100 do t[i] = s .. i end",
        "while true do t = {t} end",
        "return table.concat(t)",
        "return t",
        "return redis.pcall('echo', unpack(t))",
        "return cmsgpack.pack(t)",
        "return struct.pack(('c0'):rep(100), unpack(t))",
    ] {
        let script = format!("local s, t = ('a'):rep(1e6), {{}} for i = 1, 100 do t[i] = s end {body}");
        assert_begins(&mut server, &script, TOO_LARGE);
    }
    assert_begins(
        &mut server,
        "local s = ('a'):rep(8e6) for i = 1, 12 do local x = s .. i end return 1",
        ":1",
    );
    assert_begins(&mut server, "return #string.rep('a', 5e7)", ":50000000");
    assert_begins(&mut server, &" ".repeat(300_000), "aborted -ERR the script is larger than 256 KiB");
}

#[test]
fn a_script_cannot_catch_what_ends_its_transaction() {
    let engine = Server::new().engine;
    for error in [Error::Interrupted, Error::over_limit("too much")] {
        for script in with_catches("pcall(redis.pcall, 'get', 'a') redis.pcall('get', 'b')") {
            let source = Bytes::from(script);
            let mut calls = 0;
            let invocation = Invocation {
                memory_bytes: None,
                script: Script::Source(&source),
                keys: &[],
                arguments: &[],
                user: "",
            };
            let result = engine.run(invocation, &mut |_, _| {
                calls += 1;
                Err(error.clone())
            });
            assert_eq!((result, calls), (Err(error.clone()), 1));
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "only a new thread has a known stack size")]
fn recursion_does_not_overflow_the_native_stack() {
    let test = || {
        let mut server = Server::new();
        for (before, after) in [
            ("(", ")"),
            ("{", "}"),
            ("{a=", "}"),
            ("f(", ")"),
            ("f{", "}"),
            ("-", ""),
            ("not ", ""),
            ("a..", ""),
            ("a and ", ""),
            ("a[", "]"),
            ("`{", "}`"),
            ("if a then ", " else a"),
            ("function() return ", " end"),
            ("function() if a then return ", " end end"),
        ] {
            for depth in [120, 190, 240, 330, 495, 990, 5000] {
                drop(
                    server.engine.load(
                        "",
                        format!("return {}a{}", before.repeat(depth), after.repeat(depth)).as_bytes(),
                    ),
                );
            }
        }
        for (start, before, after) in [
            ("", "do ", " end"),
            ("", "if a then ", " end"),
            ("", "for a in a do ", " end"),
            ("", "function a() ", " end"),
            ("", "local function a() ", " end"),
            ("type a = ", "{", "}"),
            ("type a = ", "(", ")"),
            ("type a = ", "a<", ">"),
            ("type a = ", "() -> ", ""),
        ] {
            for depth in [330, 495, 990, 5000] {
                drop(
                    server.engine.load(
                        "",
                        format!("{start}{}{}", before.repeat(depth), after.repeat(depth)).as_bytes(),
                    ),
                );
            }
        }
        for (script, expected) in [
            ("local function f() return 1 + f() end f()", "-ERR user_script:1: stack overflow"),
            ("local function f() string.gsub('a', 'a', f) end f()", "-ERR "),
            ("local function f() table.sort({1, 2}, f) end f()", "-ERR "),
            ("local function f() coroutine.wrap(f)() end f()", "-ERR "),
            ("local function f() return tostring(setmetatable({}, {__tostring = f})) end f()", "-ERR "),
            ("local t = {} t[1] = t return t", "aborted -ERR the result of the script has more than 128"),
            (
                "local t = {} t.map = {a = t} return t",
                "aborted -ERR the result of the script has more than 128",
            ),
            (
                "local t = {} t.a = t cjson.encode(t)",
                "-ERR user_script:1: Cannot serialise, excessive nesting",
            ),
            ("cjson.decode(('['):rep(1e5))", "-ERR user_script:1: Found too many nested data structures"),
            ("cmsgpack.unpack(('\\145'):rep(1e5))", "-ERR user_script:1: The input has more than 128"),
            (
                "local t = {} t.a = t local function f() pcall(cjson.encode, t) string.gsub('a', 'a', f) end f()",
                "-ERR ",
            ),
        ] {
            assert_begins(&mut server, script, expected);
        }
    };
    // The threads of a node have 2 MiB. The rest is for the callers.
    std::thread::Builder::new().stack_size(1536 << 10).spawn(test).unwrap().join().unwrap();
}

#[test]
fn a_script_with_little_memory_is_interrupted_and_cannot_catch_that() {
    let mut server = Server::new();
    let little = Environment { script_memory_bytes: Some(4 << 20), ..MemoryStore::environment(None) };
    for script in with_catches("return #('x'):rep(5e7)") {
        assert_eq!(server.run_in(little, &["EVAL", &script, "0"]), Err(Error::Interrupted));
        assert_begins(&mut server, &script, ":");
    }
}

#[test]
fn the_tracebacks_of_caught_errors_count_as_memory() {
    let mut server = Server::new();
    let little = Environment { script_memory_bytes: Some(4 << 20), ..MemoryStore::environment(None) };
    let script = format!(
        "local t, f = {{}} function t.{}(n) if n > 0 then f(n - 1) else bit.band() end end f = select(2, next(t)) \
         for i = 1, tonumber(ARGV[1]) do pcall(f, 19) end return 1",
        "n".repeat(480)
    );
    assert_eq!(server.run_in(little, &["EVAL", &script, "0", "10"]), Ok(Reply::Integer(1)));
    assert_eq!(server.run_in(little, &["EVAL", &script, "0", "1000"]), Err(Error::Interrupted));
}

#[test]
fn variables_share_their_memory_with_texts_replies_and_commands() {
    let mut server = Server::new();
    server.eval("for i = 1, 20 do redis.call('rpush', 'list', ('a'):rep(1e6)) end");
    for body in ["cmsgpack.pack(unpack(t))", "return t", "redis.call('lrange', 'list', 0, -1)"] {
        let mut run_beside = |bytes: &str| {
            let strings = "local s, t = ('a'):rep(1e6), {} for i = 1, 20 do t[i] = s end";
            server.run(&["EVAL", &format!("local kept = ('b'):rep({bytes}) {strings} {body}"), "0"]).map(drop)
        };
        assert_eq!(run_beside("1"), Ok(()), "{body}");
        assert!(matches!(run_beside("5e7"), Err(Error::Aborted(_))), "{body}");
    }
}
