//! The commands on streams and consumer groups.
//!
//! No id comes from the clock: most have the time 5. Trimming is exact, because with `~` its result
//! is unspecified. An idle time is either 0 or never reached.

use rand::RngExt as _;

use super::Generator;
use super::ReplyComparison::{Bytes, Strings};
use super::templates::DataType;
use super::words::pick;

pub(super) const STREAMS: DataType = DataType {
    name: "stream",
    commands: &[
        (30, "XADD key new-id member,value+", Bytes),
        (3, "XADD key NOMKSTREAM? MAXLEN,length|MAXLEN,=,length|MINID,id? new-id member value", Bytes),
        (2, "XLEN key", Bytes),
        (6, "XRANGE|XREVRANGE key bound bound COUNT,count?", Bytes),
        (4, "XDEL key id+", Bytes),
        (2, "XTRIM key MAXLEN,length|MINID,id|MINID,=,id|MAXLEN,length,LIMIT,count|LIMIT,count", Bytes),
        (1, "XSETID key id ENTRIESADDED,length? MAXDELETEDID,id?", Bytes),
        (3, "XREAD COUNT,count? STREAMS key,id|key,$|key,key,id,id|key,>|key,key,id", Bytes),
        (2, "XREAD BLOCK timeout STREAMS key id|$", Bytes),
        (10, "XGROUP CREATE key group 0 MKSTREAM", Bytes),
        (4, "XGROUP CREATE key group 0|$|id MKSTREAM? ENTRIESREAD,length?", Bytes),
        (2, "XGROUP SETID key group 0|$|id ENTRIESREAD,length?", Bytes),
        (1, "XGROUP DESTROY key group", Bytes),
        (3, "XGROUP CREATECONSUMER|DELCONSUMER key group consumer", Bytes),
        (12, "XREADGROUP GROUP group consumer COUNT,count? STREAMS key,>|key,key,>,>", Bytes),
        (4, "XREADGROUP GROUP group consumer COUNT,count? NOACK? STREAMS key >|0|id|$", Bytes),
        (2, "XREADGROUP GROUP group consumer BLOCK timeout STREAMS key >", Bytes),
        (5, "XACK key group id+", Bytes),
        (4, "XPENDING key group", Bytes),
        (4, "XPENDING key group IDLE,idle? bound bound count consumer?", Strings),
        (
            5,
            "XCLAIM key group consumer idle id+ FORCE? JUSTID? RETRYCOUNT,count|LASTID,id|IDLE,count?",
            Bytes,
        ),
        (4, "XAUTOCLAIM key group consumer idle bound COUNT,count? JUSTID?", Bytes),
        (4, "XINFO GROUPS key", Bytes),
        (2, "XINFO CONSUMERS key group", Strings),
        (3, "XINFO STREAM key FULL|FULL,COUNT,count?", Strings),
        (1, "RENAME key key", Bytes),
        (1, "COPY key key REPLACE?", Bytes),
        (1, "DEL key", Bytes),
    ],
    placeholder,
};

const ODD_IDS: &[&str] = &["", "x", "5-", "-5", "5-1-1", "0", "0-0", "4", "5", "4-*", "+", "-", "(", "05-01"];

fn placeholder(generator: &mut Generator, name: &str) -> Option<Vec<u8>> {
    let is_odd = generator.random.random_bool(0.05);
    let random = &mut generator.random;
    Some(match name {
        "id" | "new-id" | "bound" if is_odd => pick(random, ODD_IDS),
        "new-id" if random.random_bool(0.9) => b"5-*".to_vec(),
        "id" | "new-id" => format!("5-{}", random.random_range(0..30)).into_bytes(),
        "bound" if random.random_bool(0.5) => pick(random, &["-", "+"]),
        "bound" => [pick(random, &["", "("]), placeholder(generator, "id")?].concat(),
        "length" => generator.integer_in(-2..40),
        "group" => pick(random, &["group", "group", "group", "group 2"]),
        "consumer" => pick(random, &["ann", "anna", "bob", ""]),
        "idle" => pick(random, &["0", "0", "0", "-1", "1000000000", "x"]),
        // In milliseconds.
        "timeout" => pick(random, &["10", "10", "10", "-1", "0.5"]),
        _ => return None,
    })
}
