//! Conversions, errors and libraries.

use super::*;

/// Each line has a script, ` => `, and the reply of Redis 7.0.15.
const CASES: &str = include_str!("replies.txt");
/// Each script begins with this.
const HEX: &str =
    "local function hex(s) return (s:gsub('.', function(c) return ('%02x'):format(c:byte()) end)) end";

#[test]
fn scripts_have_the_replies_of_redis() {
    let mut server = Server::new();
    let mut differences = Vec::new();
    for case in CASES.lines() {
        let (script, expected) = case.split_once(" => ").unwrap();
        server.store = MemoryStore::default();
        let reply = server.eval(&format!("{HEX} {script}"));
        if reply != expected {
            differences.push(format!("{script}\n  expected {expected}\n       got {reply}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_error_of_redis_also_names_an_unknown_command() {
    let reply = Server::new().eval("return redis.call('nothing')");
    assert_eq!(reply, r#"-ERR Unknown Redis command called from script ("nothing")"#);
}

#[test]
fn unpack_has_the_limit_of_redis() {
    let mut server = Server::new();
    for (length, result, expected) in [
        (7999, "#{unpack(t)}", ":7999"),
        (8000, "#{unpack(t)}", "-ERR user_script:1: too many results to unpack"),
        (9000, "#{unpack(t, 2, 7998)}", ":7997"),
        (9000, "tostring((pcall(unpack, t, 2, 7999)))", "$5 false"),
    ] {
        let script = format!("local t = {{}} for i = 1, {length} do t[i] = i end return {result}");
        assert_eq!(server.eval(&script), expected, "{script}");
    }
}

#[test]
fn a_script_can_unpack_each_page_of_a_scan() {
    let script = "
        for i = 1, 20000 do redis.call('SET', 'key:' .. i, i) end
        local cursor, deleted, largest = 0, 0, 0
        repeat
            local page = redis.call('SCAN', cursor, 'MATCH', 'key:*', 'COUNT', 7)
            cursor = tonumber(page[1])
            deleted = deleted + redis.call('DEL', unpack(page[2]))
            largest = math.max(largest, #page[2])
        until cursor == 0
        return {deleted, largest}";
    assert_eq!(Server::new().eval(script), "*2 :20000 :7");
}
