use super::{Id, Stream};
use crate::memory::MemoryStore;
use crate::transcript::{calls_of, check, words_of};
use crate::{Context, Error};

/// The stream `s` with the entries 1-0, 2-0 and so on, and the group `g` that has read none.
fn with_entries(count: u128) -> MemoryStore {
    let mut store = MemoryStore::default();
    store.now_ms += 1_000;
    check(&mut store, "XGROUP CREATE s g $ MKSTREAM -> OK");
    let context = &mut Context::new(&mut store, MemoryStore::environment(None), 0);
    let fields = words_of("f v");
    let mut stream = Stream::open(context, &"s".into()).unwrap();
    (1..=count).for_each(|ms| stream.append(context, Id(ms << 64), &fields).unwrap());
    stream.save_as("", context).unwrap();
    store
}

#[test]
fn ids_only_grow() {
    let transcript = "
        XADD s * f v -> 1000-0
        XADD s 2000-* f v -> 2000-0
        XADD s * f v -> 2000-1
        XDEL s 2000-1 -> 1
        XADD s 2000-1 f v -> -ERR The ID specified in XADD is equal or smaller
        XSETID s 2000-18446744073709551615 -> OK
        XADD s 2000-* f v -> -ERR The ID specified in XADD is equal or smaller
        XADD s * f v -> 2001-0
        XADD none NOMKSTREAM * f v -> nil
        EXISTS none -> 0";
    check(&mut with_entries(0), transcript);
}

#[test]
fn ranges_include_or_exclude_their_bounds() {
    let transcript = "
        XRANGE s (1 3 -> [[2-0 [f v]] [3-0 [f v]]]
        XREVRANGE s (4-0 - COUNT 2 -> [[3-0 [f v]] [2-0 [f v]]]
        XRANGE s 3 2 -> []
        XREAD COUNT 1 STREAMS none s 0 2 -> [s [[3-0 [f v]]]]";
    check(&mut with_entries(4), transcript);
}

#[test]
fn approximate_trimming_waits_for_a_batch() {
    let large = "v".repeat(5_000);
    let transcript = format!(
        "XTRIM s MAXLEN ~ 201 -> 0
        XTRIM s MAXLEN ~ 0 LIMIT 120 -> 120
        XTRIM s MINID 123 -> 2
        XADD s MAXLEN 0 * f v -> 1000-0
        XLEN s -> 0
        EXISTS s -> 1
        XADD s MAXLEN ~ 1 * f {large} -> 1000-1
        XADD s MAXLEN ~ 1 * f {large} -> 1000-2
        XLEN s -> 1"
    );
    check(&mut with_entries(300), &transcript);
}

#[test]
fn a_blocked_read_resolves_the_last_id_once() {
    let mut store = with_entries(2);
    let mut context = Context::new(&mut store, MemoryStore::environment(None), 0);
    context.may_block = true;
    let result = context.run(crate::find(b"xread").unwrap(), &words_of("XREAD BLOCK 0 STREAMS s none $ $"));
    assert_eq!(result, Err(Error::Blocked(words_of("XREAD BLOCK 0 STREAMS s none 2-0 0-0"))));
}

#[test]
fn entries_are_pending_until_they_are_acknowledged() {
    let transcript = "
        XREADGROUP GROUP g ann COUNT 2 STREAMS s > -> [s [[1-0 [f v]] [2-0 [f v]]]]
        XREADGROUP GROUP g anna COUNT 1 STREAMS s > -> [s [[3-0 [f v]]]]
        XREADGROUP GROUP g bob COUNT 1 NOACK STREAMS s > -> [s [[4-0 [f v]]]]
        XPENDING s g -> [3 1-0 3-0 [[ann 2] [anna 1]]]
        XINFO GROUPS s -> [[name g consumers 3 pending 3 last-delivered-id 4-0 entries-read 4 lag 1]]
        XDEL s 1 -> 1
        XREADGROUP GROUP g ann STREAMS s 0 -> [s [[1-0 nil] [2-0 [f v]]]]
        XACK s g 1 1 4 -> 1
        XPENDING s g - + 9 ann -> [[2-0 ann 0 2]]
        XGROUP DELCONSUMER s g ann -> 1
        XPENDING s g - + 9 -> [[3-0 anna 0 1]]
        XGROUP DESTROY s g -> 1
        XGROUP CREATE s g 0 -> OK
        XINFO CONSUMERS s g -> []
        XPENDING s g - + 9 anna -> []";
    check(&mut with_entries(5), transcript);
}

#[test]
fn only_idle_entries_are_claimed() {
    let mut store = with_entries(4);
    store.run_line("XREADGROUP GROUP g ann STREAMS s >");
    check(&mut store, "XCLAIM s g bob 500 1 -> []");
    store.now_ms += 500;
    let transcript = "
        XCLAIM s g bob 500 1 -> [[1-0 [f v]]]
        XDEL s 2 -> 1
        XAUTOCLAIM s g bob 500 - COUNT 2 JUSTID -> [4-0 [3-0] [2-0]]
        XPENDING s g - + 9 -> [[1-0 bob 0 2] [3-0 bob 0 1] [4-0 ann 500 1]]
        XPENDING s g IDLE 1 - + 9 -> [[4-0 ann 500 1]]
        XINFO CONSUMERS s g -> [[name ann pending 1 idle 500] [name bob pending 2 idle 0]]";
    check(&mut store, transcript);
}

#[test]
fn a_rejected_group_read_delivers_nothing() {
    let transcript = "
        XREADGROUP GROUP g ann STREAMS s none > > -> -NOGROUP No such key 'none'
        XPENDING s g -> [0 nil nil nil]";
    check(&mut with_entries(1), transcript);
}

#[test]
fn a_name_cannot_hide_a_key_from_the_check_of_rights() {
    let transcript = "
        XREADGROUP NOACK GROUP g streams STREAMS s > -> -ERR syntax error
        XREADGROUP GROUP g streams STREAMS s > -> [s [[1-0 [f v]]]]";
    check(&mut with_entries(1), transcript);
}

#[test]
fn commands_without_an_effect_write_nothing() {
    let mut store = with_entries(1);
    store.run_line("XREADGROUP GROUP g ann STREAMS s >");
    store.now_ms += 500;
    for command in [
        "XREADGROUP GROUP g bob BLOCK 0 STREAMS s >",
        "XREADGROUP GROUP g ann STREAMS s 1",
        "XACK s g 9",
        "XDEL s 9",
        "XTRIM s MAXLEN 1",
        "XTRIM none MAXLEN 0",
        "XCLAIM s g bob 900 1",
        "XAUTOCLAIM s g bob 900 0",
    ] {
        assert_eq!(calls_of(&mut store, command), "get", "{command}");
    }
}

#[test]
fn one_entry_among_50_000_pending_ones_costs_little() {
    let mut store = with_entries(50_001);
    for consumer in 0..1_000 {
        store.run_line(&format!("XREADGROUP GROUP g c{consumer} COUNT 50 STREAMS s >"));
    }
    for line in [
        "XREADGROUP GROUP g c7 STREAMS s > -> [s [[50001-0 [f v]]]]",
        "XREADGROUP GROUP g c500 COUNT 1 STREAMS s 0 -> [s [[25001-0 [f v]]]]",
        "XACK s g 25000 -> 1",
        "XCLAIM s g c7 0 40000 JUSTID -> [40000-0]",
        "XPENDING s g 401 + 1 c7 -> [[40000-0 c7 0 1]]",
        "XADD s * f v -> 50001-1",
        "XINFO GROUPS s -> [[name g consumers 1000 pending 50000 last-delivered-id 50001-0 entries-read 50001 lag 1]]",
    ] {
        check(&mut store, line);
        assert!(store.work_bytes < 100_000, "{line}: {}", store.work_bytes);
    }
    check(&mut store, "XGROUP DESTROY s g -> 1\nXTRIM s MAXLEN 1 -> 50001");
    assert!(store.tree_nodes.is_empty());
}
