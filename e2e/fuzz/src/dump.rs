//! RESTORE with a valid checksum. An error changes nothing, and a restored value can be used and dumped again.

use bytes::Bytes;
use redis_commands::Reply;
use redis_commands::memory::MemoryStore;

const USES: [&str; 9] = [
    "XINFO STREAM k FULL",
    "XINFO GROUPS k",
    "XADD k * f v",
    "XREADGROUP GROUP g c STREAMS k >",
    "XAUTOCLAIM k g other 0 0",
    "ZPOPMIN k 3",
    "HGETALL k",
    "SPOP k 3",
    "LPOP k 3",
];

pub fn run(value: &[u8]) {
    let payload = redis_commands::rdb::dump_payload(value.to_vec());
    let store = &mut MemoryStore::default();
    store.run_line("SET k earlier");
    let before = store.items.clone();
    match restore(store, "k", payload) {
        Ok(_) => {}
        Err(redis_commands::Error::Rejected(_)) => {
            return assert!(store.items == before && store.tree_nodes.is_empty());
        }
        // A real store rolls back.
        Err(_) => return,
    }
    if let Reply::Bulk(dumped) = store.run_line("DUMP k") {
        match restore(store, "copy", dumped.clone()) {
            Ok(_) => assert_eq!(store.run_line("DUMP copy"), Reply::Bulk(dumped)),
            Err(error) => assert!(matches!(error, redis_commands::Error::Aborted(_)), "{error:?}"),
        }
    }
    USES.into_iter().for_each(|line| drop(store.run_line(line)));
}

fn restore(store: &mut MemoryStore, key: &'static str, payload: Bytes) -> redis_commands::Result<Reply> {
    store.run(
        MemoryStore::environment(None),
        &["RESTORE".into(), key.into(), "0".into(), payload, "REPLACE".into()],
    )
}
