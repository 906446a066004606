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
