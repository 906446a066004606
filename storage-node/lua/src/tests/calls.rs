//! The commands of scripts, and the cache.

use redis_commands::scripts::digest_of;

use super::*;

const NO_SCRIPT: &str = "-NOSCRIPT No matching script. Please use EVAL.";

#[test]
fn a_script_gets_its_keys_and_arguments() {
    let mut server = Server::new();
    let mut run = |count| text(server.run(&["EVAL", "return {KEYS, ARGV}", count, "a", "b"]));
    assert_eq!(run("1"), "*2 *1 $1 a *1 $1 b");
    assert_eq!(run("3"), "-ERR Number of keys can't be greater than number of args");
    assert_eq!(run("-1"), "-ERR Number of keys can't be negative");
}

#[test]
fn an_error_names_its_line_and_is_a_normal_reply() {
    let mut server = Server::new();
    let script = "#!lua\nredis.call('set', 'a', 'x')\nredis.call('lpop', 'a')";
    let digest = crate::program::digest(script.as_bytes());
    let expected = format!(
        "WRONGTYPE Operation against a key holding the wrong kind of value script: {digest}, on @user_script:3."
    );
    assert_eq!(server.run(&["EVAL", script, "0"]), Ok(Reply::Error(expected)));
}

#[test]
fn scripts_are_cached_until_a_flush() {
    let mut server = Server::new();
    let digest = "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB";
    assert_eq!(text(server.run(&["EVALSHA", digest, "0"])), NO_SCRIPT);
    server.eval("return 1");
    assert_eq!(text(server.run(&["EVALSHA_RO", digest, "0"])), ":1");
    assert_eq!(server.engine.source("", digest.as_bytes()).unwrap(), "return 1");
    server.engine.flush("");
    assert_eq!(text(server.run(&["EVALSHA", digest, "0"])), NO_SCRIPT);
    assert_eq!(server.engine.load("", b"return 1").unwrap(), digest.to_lowercase());
    assert!(
        server.eval("return +").starts_with("-ERR Error compiling script (new function): user_script:1: ")
    );
    assert_eq!(digest_of(&["evalSHA".into(), "d".into()]).unwrap(), "d");
    assert_eq!(digest_of(&["eval".into(), "d".into()]), None);
}

#[test]
fn a_full_cache_keeps_the_scripts_that_are_used() {
    let engine = Server::new().engine;
    let used = engine.load("", b"return 1").unwrap();
    let unused = engine.load("", b"return 2").unwrap();
    let padding = "x".repeat(200_000);
    for number in 0..100 {
        engine.load("", format!("return '{padding}', {number}").as_bytes()).unwrap();
        assert!(engine.source("", &used).is_some());
    }
    assert_eq!(engine.source("", &unused), None);
}

#[test]
fn read_only_scripts_cannot_write() {
    let mut server = Server::new();
    let rejected = "-ERR Write commands are not allowed from read-only scripts.";
    assert_eq!(text(server.run(&["EVAL_RO", "return redis.call('del', 'a')", "0"])), rejected);
    assert_eq!(server.eval("#!lua flags=allow-stale,no-writes\nreturn redis.call('set', 'a', 1)"), rejected);
    assert_eq!(text(server.run(&["EVAL_RO", "return redis.call('exists', 'a')", "0"])), ":0");
    assert_eq!(server.eval("#!lua flags=fast\n"), "-ERR Unexpected flag in script shebang: fast");
}

#[test]
fn rights_apply_to_every_key() {
    let mut server = Server::new();
    let readable = ["r".into(), "both".into()];
    let writable = ["w".into(), "both".into()];
    let environment =
        Environment { readable: &readable, writable: &writable, ..MemoryStore::environment(None) };
    for (command, is_allowed) in [
        ("'get', 'r1'", true),
        ("'set', 'w1', 1", true),
        ("'incr', 'both'", true),
        ("'get', 'w1'", false),
        ("'set', 'r1', 1", false),
        ("'getdel', 'w1'", false),
        ("'mget', 'r1', 'other'", false),
        ("'rename', 'both', 'other'", false),
        ("'publish', 'r1', 1", false),
    ] {
        let reply =
            text(server.run_in(environment, &["EVAL", &format!("return redis.call({command})"), "0"]));
        assert_eq!(!reply.starts_with("-NOPERM"), is_allowed, "{command}: {reply}");
    }
}

#[test]
fn without_space_a_script_adds_no_data_even_after_a_delete() {
    let mut server = Server::new();
    let full = Reply::Error("OOM full".into());
    let environment = Environment { no_space: Some(&full), ..MemoryStore::environment(None) };
    let mut after = |first: &str| {
        let script = format!("redis.call('{first}', 'a') return redis.pcall('set', 'b', 1)");
        text(server.run_in(environment, &["EVAL", &script, "0"]))
    };
    assert_eq!([after("del"), after("get")], ["aborted -OOM full"; 2]);
}

#[test]
fn a_script_neither_blocks_nor_affects_later_commands() {
    let mut server = Server::new();
    let full = Reply::Error("OOM full".into());
    let environment = Environment { no_space: Some(&full), ..MemoryStore::environment(Some(&server.engine)) };
    let mut context = redis_commands::Context::new(&mut server.store, environment, 0);
    context.may_block = true;
    let words = ["eval", "return redis.call('blpop', 'a', 0)", "0"].map(Bytes::from);
    assert_eq!(context.run(redis_commands::find(b"eval").unwrap(), &words), Ok(Reply::Null));
    assert!(context.may_block && context.environment.no_space.is_some());
}

#[test]
fn scripts_can_be_disabled() {
    assert_eq!(
        MemoryStore::default().run_line("EVAL return 0"),
        redis_commands::scripts::disabled().into_reply()
    );
}

#[test]
fn a_user_cannot_run_flush_or_evict_the_scripts_of_another() {
    let mut server = Server::new();
    let digest = server.engine.load("ann", b"return 1").unwrap();
    assert_eq!(text(server.run(&["EVALSHA", str::from_utf8(&digest).unwrap(), "0"])), NO_SCRIPT);
    let padding = "x".repeat(200_000);
    for number in 0..100 {
        server.engine.load("bob", format!("return '{padding}', {number}").as_bytes()).unwrap();
    }
    server.engine.flush("bob");
    assert!(server.engine.source("ann", &digest).is_some());
}

#[test]
fn the_cache_and_the_idle_interpreters_share_one_limit() {
    let max_bytes = 5 << 20;
    let mut server = Server { engine: Engine::new(|| Duration::ZERO, 1, max_bytes), ..Server::new() };
    let script = format!("return #'{}'", "x".repeat(200_000));
    for user in 0..20 {
        let environment = Environment { user: &user.to_string(), ..MemoryStore::environment(None) };
        assert_eq!(text(server.run_in(environment, &["EVAL", &script, "0"])), ":200000");
        assert!(server.engine.used_bytes() <= max_bytes);
    }
    assert!(server.engine.used_bytes() > max_bytes / 2);
}

#[test]
fn a_large_compilation_interrupts_a_script_with_little_memory() {
    let mut server = Server::new();
    let little = Environment { script_memory_bytes: Some(4 << 20), ..MemoryStore::environment(None) };
    let script = format!("return #{{{}}}", "1,".repeat(10_000));
    assert_eq!(server.run_in(little, &["EVAL", &script, "0"]), Err(Error::Interrupted));
    assert_eq!(server.eval(&script), ":10000");
    assert_eq!(text(server.run_in(little, &["EVAL", &script, "0"])), ":10000", "it is cached now");
}
