//! Any registers of a `HyperLogLog`. Invalid ones stay unchanged, and valid ones keep their count when they are merged.

use redis_commands::Reply;
use redis_commands::memory::MemoryStore;

const DENSE_BYTES: usize = 12_288;

pub fn run(registers: &[u8]) {
    let dense: Vec<u8> = registers.iter().copied().cycle().take(DENSE_BYTES).collect();
    for (encoding, registers) in [(1, registers), (0, &dense)] {
        let value = [&b"HYLL"[..], &[encoding], &[0; 11], registers].concat();
        let mut store = MemoryStore::default();
        store.run(MemoryStore::environment(None), &["SET".into(), "k".into(), value.into()]).unwrap();
        let before = store.items.clone();
        let count = store.run_line("PFCOUNT k");
        store.run_line("PFMERGE copy k");
        store.run_line("PFADD k a b c");
        match count {
            Reply::Integer(_) => assert_eq!(store.run_line("PFCOUNT copy"), count),
            _ => assert_eq!(store.items, before),
        }
    }
}
