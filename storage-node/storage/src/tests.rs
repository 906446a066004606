//! Raft snapshots between databases on disk, and what a crash leaves of one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use placement::{Bucket, BucketRange, PartitionId, TableId};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use runtime::config::Compression;
use state_machine::delta::Delta;
use state_machine::engine::{Changes, PinnedState, StateEngine, StateError, StateView};
use state_machine::keys::{self, GroupRecord, KeyRange};
use state_machine::memory::MemoryState;
use tempfile::TempDir;

use super::{RocksState, RocksStateOptions};

const GROUP: PartitionId = PartitionId(5);
const TABLE: TableId = TableId(2);

fn open(folder: &Path, export_file_bytes: u64) -> Arc<RocksState> {
    let sizes = RocksStateOptions { export_file_bytes, ..RocksStateOptions::default() };
    RocksState::open(&folder.join("state"), sizes).unwrap()
}

fn buckets(first: u16, last: u16) -> BucketRange {
    BucketRange { first: Bucket(first), last: Bucket(last) }
}

/// The ranges of the group: its records, and two of four buckets of a table.
fn ranges() -> [KeyRange; 2] {
    [keys::records_of(GROUP), keys::data_of(TABLE, buckets(1, 2))]
}

fn write(state: &dyn StateEngine, keys: impl IntoIterator<Item = Bytes>, value: &'static [u8]) {
    let mut changes = Changes::default();
    keys.into_iter().for_each(|key| changes.put(key, Bytes::from_static(value)));
    state.write(changes).unwrap();
}

fn all(state: &dyn StateView) -> BTreeMap<Bytes, Bytes> {
    let everything = KeyRange { start: Bytes::new(), end: Bytes::from_static(&[0xFF; 16]) };
    let mut walk = state.iterate(&everything, false).unwrap();
    let mut found = BTreeMap::new();
    while let Some((key, value)) = walk.current() {
        found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        walk.advance().unwrap();
    }
    found
}

fn owned(key: &Bytes) -> bool {
    ranges().iter().any(|range| range.start <= *key && *key < range.end)
}

fn part(of: &BTreeMap<Bytes, Bytes>, inside: bool) -> BTreeMap<Bytes, Bytes> {
    of.iter()
        .filter(|(key, _)| owned(key) == inside)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn exported(pinned: &Arc<dyn PinnedState>, folder: &TempDir) -> Vec<PathBuf> {
    Arc::clone(pinned).export(ranges().into(), folder.path()).map(|file| file.unwrap().path).collect()
}

/// Keys of the group and of all its neighbours: other buckets of the table, other tables, records
/// of other groups, and the first and last keys of each range.
fn some_of_everything(step: usize) -> Vec<Bytes> {
    let mut found = Vec::new();
    for table in [TableId(1), TABLE, TableId(3)] {
        for bucket in 0..4 {
            for number in (0..60).step_by(step) {
                found.push(keys::item(table, Bucket(bucket), format!("key-{number:03}").as_bytes()));
                found.push(keys::expiry(table, Bucket(bucket), number as u64, b"key"));
            }
        }
    }
    for group in [4, 5, 6] {
        found.push(keys::group_record(PartitionId(group), GroupRecord::Progress));
        found.push(keys::session(PartitionId(group), &[step as u8; 16]));
    }
    found.push(keys::item(TABLE, Bucket(0), &[0xFF; 40]));
    found.push(keys::item(TABLE, Bucket(3), b""));
    found.push(ranges()[1].start.clone());
    found
}

#[test]
fn a_snapshot_replaces_its_own_ranges_and_nothing_else() {
    let folders = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    // The smallest files have one item each, and the largest have all.
    for file_bytes in [1, 500, 64 << 20] {
        let source = open(folders[0].path(), file_bytes);
        let target = open(folders[1].path(), file_bytes);
        write(&*source, some_of_everything(2), b"new");
        write(&*target, some_of_everything(3), b"old");
        target.flush().unwrap();
        // A part of the data is still in memtables, and a reader has pinned an older state.
        write(&*target, some_of_everything(5), b"older");
        let reader = target.pin();
        let before = all(&*target);
        assert!(part(&before, true).len() > 10 && part(&before, false).len() > 10);

        let pinned = source.pin();
        write(&*source, some_of_everything(1), b"after the pin");
        let scratch = TempDir::new().unwrap();
        let files = exported(&pinned, &scratch);
        assert!(if file_bytes > 1000 { files.len() == 2 } else { files.len() > 10 }, "{}", files.len());
        target.replace(&files).unwrap();

        let after = all(&*target);
        assert_eq!(part(&after, true), part(&all(&*pinned), true));
        assert_eq!(part(&after, false), part(&before, false));
        assert_eq!(all(&*reader), before, "a state that was pinned before does not change");
        // The new state is durable at once, including the neighbours.
        for (key, value) in &after {
            assert_eq!(target.get_flushed(key).unwrap().as_ref(), Some(value));
        }
        // Later writes count, also inside the ranges.
        let first = keys::item(TABLE, Bucket(1), b"key-000");
        write(&*target, [first.clone()], b"later");
        assert_eq!(target.get(&first).unwrap().unwrap(), "later");

        drop((reader, pinned, source, target));
        let target = open(folders[1].path(), file_bytes);
        let mut expected = after;
        expected.insert(first, Bytes::from_static(b"later"));
        assert_eq!(all(&*target), expected);
    }
}

#[test]
fn the_key_ranges_of_snapshot_files_are_known_before_they_are_ingested() {
    let folder = TempDir::new().unwrap();
    for state in [open(folder.path(), 64 << 20) as Arc<dyn StateEngine>, MemoryState::new()] {
        write(&*state, some_of_everything(1), b"value");
        let before = all(&*state);
        let scratch = TempDir::new().unwrap();
        let files = exported(&state.pin(), &scratch);
        let mut covered = state.key_ranges_of(&files).unwrap();
        covered.sort_by(|one, other| one.start.cmp(&other.start));
        assert_eq!(covered, ranges());
        state.replace(&files).unwrap();
        assert_eq!(all(&*state), before, "the files were changed");
        assert_eq!(state.key_ranges_of(&[]).unwrap(), []);
    }
}

#[test]
fn imported_keys_are_durable_at_once_and_replace_older_values() {
    let folder = TempDir::new().unwrap();
    for state in [open(folder.path(), 64 << 20) as Arc<dyn StateEngine>, MemoryState::new()] {
        write(&*state, some_of_everything(1), b"old");
        let mut erased = Changes::default();
        erased.delete_range(keys::data_of(TABLE, buckets(1, 2)));
        state.write(erased).unwrap();
        let mut expected = all(&*state);

        let sorted = |value: &'static [u8]| -> Vec<(Bytes, Bytes)> {
            let keys = (0..3).flat_map(|bucket| {
                let key =
                    move |number| keys::item(TABLE, Bucket(bucket), format!("key-{number:03}").as_bytes());
                (0..100).map(key)
            });
            keys.map(|key| (key, Bytes::from_static(value))).collect()
        };
        // A crash can repeat an import.
        for value in [b"first", b"again"] {
            let scratch = TempDir::new().unwrap();
            state.import(&sorted(value), scratch.path()).unwrap();
            state.import(&[], scratch.path()).unwrap();
            expected.extend(sorted(value));
            assert_eq!(all(&*state), expected, "other keys have changed");
            for (key, value) in sorted(value) {
                assert_eq!(state.get_flushed(&key).unwrap(), Some(value));
            }
        }
        // Later changes count.
        let first = keys::item(TABLE, Bucket(1), b"key-000");
        write(&*state, [first.clone()], b"later");
        assert_eq!(state.get(&first).unwrap().unwrap(), "later");
    }
}

/// A faulty sender may leave out the range deletion that each file begins with.
#[test]
fn a_file_without_range_deletions_has_the_range_of_its_keys() {
    let folder = TempDir::new().unwrap();
    let state = open(folder.path(), 500);
    let path = folder.path().join("000000.sst");
    let options = rocksdb::Options::default();
    let mut writer = rocksdb::SstFileWriter::create(&options);
    writer.open(&path).unwrap();
    for key in ["a", "b", "c"] {
        writer.put(key, "value").unwrap();
    }
    writer.finish().unwrap();
    let range = KeyRange { start: "a".into(), end: "c".into() };
    assert_eq!(state.key_ranges_of(&[path]).unwrap(), [range]);
}

#[test]
fn an_empty_group_empties_its_ranges() {
    let folders = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let source = open(folders[0].path(), 500);
    let target = open(folders[1].path(), 500);
    write(&*target, some_of_everything(1), b"old");
    let before = all(&*target);
    let scratch = TempDir::new().unwrap();
    let files = exported(&source.pin(), &scratch);
    target.replace(&files).unwrap();
    assert_eq!(all(&*target), part(&before, false));
}

/// A file that cannot be ingested changes nothing, because all ranges are replaced in one step.
#[test]
fn snapshot_files_are_ingested_together_or_not_at_all() {
    let folders = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let source = open(folders[0].path(), 200);
    let target = open(folders[1].path(), 200);
    write(&*source, some_of_everything(1), b"new");
    write(&*target, some_of_everything(2), b"old");
    let before = all(&*target);
    let scratch = TempDir::new().unwrap();
    let files = exported(&source.pin(), &scratch);
    std::fs::write(files.last().unwrap(), b"not an SST file").unwrap();
    assert!(target.replace(&files).is_err());
    assert_eq!(all(&*target), before);
    drop(target);
    assert_eq!(all(&*open(folders[1].path(), 200)), before);
}

#[test]
fn flushed_reads_ignore_what_is_not_flushed() {
    let folder = TempDir::new().unwrap();
    for state in [open(folder.path(), 500) as Arc<dyn StateEngine>, MemoryState::new()] {
        let key = keys::group_record(GROUP, GroupRecord::Progress);
        write(&*state, [key.clone()], b"1");
        assert_eq!(state.get_flushed(&key).unwrap(), None);
        state.flush().unwrap();
        assert_eq!(state.get_flushed(&key).unwrap().unwrap(), "1");
        write(&*state, [key.clone()], b"2");
        assert_eq!(state.get_flushed(&key).unwrap().unwrap(), "1");
        assert_eq!(state.get(&key).unwrap().unwrap(), "2");
        let mut changes = Changes::default();
        changes.delete_range(keys::records_of(GROUP));
        state.write(changes).unwrap();
        assert_eq!(
            state.get_flushed(&key).unwrap().unwrap(),
            "1",
            "a deletion that is not flushed is ignored too"
        );
        state.flush().unwrap();
        assert_eq!(state.get_flushed(&key).unwrap(), None);
    }
}

#[test]
fn a_state_in_memory_ingests_a_snapshot_too() {
    let source = MemoryState::new();
    let target = MemoryState::new();
    write(&*source, some_of_everything(2), b"new");
    write(&*target, some_of_everything(3), b"old");
    let before = all(&*target);
    let scratch = TempDir::new().unwrap();
    let files = exported(&source.pin(), &scratch);
    target.replace(&files).unwrap();
    assert_eq!(part(&all(&*target), true), part(&all(&*source), true));
    assert_eq!(part(&all(&*target), false), part(&before, false));
    target.crash();
    assert_eq!(part(&all(&*target), true), part(&all(&*source), true), "it is durable at once");
}

const COMPRESSIONS: [Compression; 3] = [Compression::None, Compression::Lz4, Compression::Zstd];

/// Writes compressible data and ingests it as snapshot files. Other files are not compressed while
/// there are only a few of them.
fn ingest_files(state: &RocksState) {
    let text = b"{\"name\":\"a name\",\"note\":\"a note\"}".repeat(100);
    let mut changes = Changes::default();
    some_of_everything(1).into_iter().for_each(|key| changes.put(key, text.clone().into()));
    state.write(changes).unwrap();
    let scratch = TempDir::new().unwrap();
    let files = exported(&state.pin(), &scratch);
    state.replace(&files).unwrap();
}

#[test]
fn all_options_open_and_preserve_the_data() {
    for compression in COMPRESSIONS {
        for choice in 0..16_u64 {
            let chosen = RocksStateOptions {
                compression,
                bloom_bits: if choice & 1 == 0 { 0 } else { 10 },
                memory_mapped_reads: choice & 2 == 0,
                shares_write_buffers: choice & 4 == 0,
                background_bytes_per_second: (choice & 8) << 27,
                ..RocksStateOptions::default()
            };
            let folder = TempDir::new().unwrap();
            let before = {
                let state = RocksState::open(folder.path(), chosen.clone()).unwrap();
                ingest_files(&state);
                write(&*state, some_of_everything(3), b"new");
                all(&*state)
            };
            let state = RocksState::open(folder.path(), chosen.clone()).unwrap();
            assert_eq!(all(&*state), before, "{chosen:?}");
            for (key, value) in &before {
                assert_eq!(state.get(key).unwrap().as_ref(), Some(value), "{chosen:?}");
            }
            assert_eq!(state.get(b"no such key").unwrap(), None, "{chosen:?}");
        }
    }
}

#[test]
fn files_are_read_however_they_were_compressed() {
    for first in COMPRESSIONS {
        for second in COMPRESSIONS {
            let folder = TempDir::new().unwrap();
            let open = |compression| {
                let chosen = RocksStateOptions { compression, ..RocksStateOptions::default() };
                RocksState::open(folder.path(), chosen).unwrap()
            };
            let before = {
                let state = open(first);
                ingest_files(&state);
                all(&*state)
            };
            let state = open(second);
            assert_eq!(all(&*state), before, "{first:?}, then {second:?}");
            write(&*state, some_of_everything(2), b"new");
            state.flush().unwrap();
            drop(state);
            let mut expected = before;
            expected.extend(some_of_everything(2).into_iter().map(|key| (key, Bytes::from_static(b"new"))));
            assert_eq!(all(&*open(first)), expected);
        }
    }
}

#[test]
fn compression_reduces_the_size_of_files() {
    let bytes = COMPRESSIONS.map(|compression| {
        let folder = TempDir::new().unwrap();
        let chosen = RocksStateOptions { compression, ..RocksStateOptions::default() };
        let state = RocksState::open(folder.path(), chosen).unwrap();
        for _ in 0..3 {
            ingest_files(&state);
        }
        state.compact();
        state.file_bytes()
    });
    // With so little data, only Zstd compresses files, because it includes the last level.
    assert!(bytes[0].abs_diff(bytes[1]) * 100 < bytes[0], "{bytes:?}");
    assert!(bytes[2] * 5 < bytes[0], "{bytes:?}");
}

#[test]
fn imported_files_have_the_chosen_compression() {
    let bytes = COMPRESSIONS.map(|compression| {
        let folder = TempDir::new().unwrap();
        let scratch = TempDir::new().unwrap();
        let chosen = RocksStateOptions { compression, ..RocksStateOptions::default() };
        let state = RocksState::open(folder.path(), chosen).unwrap();
        let items = (0..10_000_u32).map(|number| {
            let value =
                format!(r#"{{"note":"the same in all items","number":{}}}"#, u64::from(number).pow(4));
            (keys::item(TABLE, Bucket(0), &number.to_be_bytes()), Bytes::from(value))
        });
        state.import(&items.collect::<Vec<_>>(), scratch.path()).unwrap();
        state.file_bytes()
    });
    assert!(bytes.is_sorted_by(|larger, smaller| *larger > smaller + smaller / 10), "{bytes:?}");
}

/// A block cache that shares the memory of the memtables counts them as its own.
#[test]
fn memtables_are_charged_to_a_cache_that_shares_their_memory() {
    for shares_write_buffers in [false, true] {
        let folder = TempDir::new().unwrap();
        let chosen = RocksStateOptions { shares_write_buffers, ..RocksStateOptions::default() };
        let state = RocksState::open(folder.path(), chosen).unwrap();
        let mut changes = Changes::default();
        changes.put(Bytes::from_static(b"key"), vec![7; 8 << 20].into());
        state.write(changes).unwrap();
        assert_eq!(state.block_cache_bytes() > 8 << 20, shares_write_buffers);
        state.flush().unwrap();
        assert!(state.memtable_bytes() < 8 << 20);
    }
}

/// With as many puts as deletes, as in a watched table, where each delete writes a change record.
#[test]
fn the_space_of_deleted_keys_is_freed_without_further_writes() {
    const ITEMS: u64 = 200;
    const ITEM_BYTES: usize = 100 << 10;
    let folder = TempDir::new().unwrap();
    let open = || RocksState::open(folder.path(), RocksStateOptions::default()).unwrap();
    let state = open();
    let item = |number: u64| keys::item(TABLE, Bucket(1), &number.to_be_bytes());
    let mut changes = Changes::default();
    let mut random = SmallRng::seed_from_u64(1);
    for number in 0..ITEMS {
        let mut value = vec![0; ITEM_BYTES];
        random.fill(&mut value[..]);
        changes.put(item(number), value.into());
    }
    state.write(changes).unwrap();
    state.flush().unwrap();
    state.compact();
    let full = state.file_bytes();
    assert!(full > ITEMS * ITEM_BYTES as u64, "{full}");
    assert_eq!(state.ranges_to_compact(1, full).unwrap(), []);

    let mut changes = Changes::default();
    for number in 0..ITEMS {
        changes.delete(item(number));
        changes.put(item(ITEMS + number), Bytes::from_static(b"a change"));
    }
    state.write(changes).unwrap();
    state.flush().unwrap();
    assert!(state.file_bytes() > full, "RocksDB already freed the space on its own");
    drop(state);
    let state = open();
    assert_eq!(state.ranges_to_compact(full, full).unwrap(), [], "too little to free");
    let ranges = state.ranges_to_compact(full / 4, full).unwrap();
    assert!(!ranges.is_empty());
    ranges.iter().for_each(|range| state.compact_range(range));
    assert!(state.file_bytes() < full / 10, "{} of {full}", state.file_bytes());
    assert_eq!(state.ranges_to_compact(1, full).unwrap(), []);
}

/// A scan skips a key of the order cache that its snapshot lacks. A key on disk must not look like that.
#[test]
fn a_read_that_must_not_block_fails_for_a_key_in_a_file() {
    let folder = TempDir::new().unwrap();
    let state = open(folder.path(), 1 << 20);
    let [small, large] = [b"s", b"l"].map(|key| keys::item(TABLE, Bucket(1), key));
    write(&*state, [small.clone()], b"value");
    write(&*state, [large.clone()], &[7; 8 << 10]);
    assert!(state.pin_cached().get(&small).unwrap().is_some());
    state.flush().unwrap();
    // The second key is in a cached block by then, but its blob is not.
    for key in [small, large] {
        let read = state.pin_cached().get(&key);
        assert!(matches!(read, Err(StateError::WouldBlock)), "{read:?}");
        let value = state.get(&key).unwrap();
        assert!(value.is_some());
        assert_eq!(state.pin_cached().get(&key).unwrap(), value);
    }
}

#[test]
fn each_kind_of_read_applies_the_deltas_in_all_files() {
    // The second record is in a blob file.
    for bytes in [1_000, 100_000] {
        let folder = TempDir::new().unwrap();
        let mut state = open(folder.path(), u64::MAX);
        let key = keys::item(TABLE, Bucket(1), b"k");
        let mut value = vec![7; bytes];
        let mut changes = Changes::default();
        changes.put(key.clone(), value.clone().into());
        state.write(changes).unwrap();
        for step in 0..8 {
            if step % 2 == 0 {
                // This flushes the memtable, and empties the block cache.
                drop(state);
                state = open(folder.path(), u64::MAX);
            }
            let old = value.clone();
            let earlier = state.pin();
            value.insert(step * 100, 1);
            let mut changes = Changes::default();
            changes.delta(key.clone(), Delta::between(&old, &value).unwrap().into_bytes());
            state.write(changes).unwrap();
            if step == 5 {
                state.compact();
            }
            let cached = state.pin_cached();
            let first = cached.iterate(&keys::items_of(TABLE, Bucket(1)), false);
            for found in [
                first.map(|first| first.current().map(|(_, value)| Bytes::copy_from_slice(value))),
                cached.get(&key),
            ] {
                assert!(
                    matches!(found, Err(StateError::WouldBlock)) || found.unwrap().unwrap() == value,
                    "{bytes} bytes, step {step}"
                );
            }
            assert_eq!(state.get(&key).unwrap().unwrap(), value);
            assert_eq!(all(&*state)[&key], value);
            assert_eq!(earlier.get(&key).unwrap().unwrap(), old);
        }
    }
}

#[test]
fn an_export_fills_no_cache_and_continues_at_the_end_of_any_file() {
    let [source, files, target] = std::array::from_fn(|_| TempDir::new().unwrap());
    let state = open(source.path(), 100_000);
    let key = |number: u32| keys::item(TABLE, Bucket(1), &number.to_be_bytes());
    write(&*state, (0..2_000).map(key), &[7; 1_000]);
    state.flush().unwrap();
    let cached_bytes = state.block_cache_bytes();
    let all = keys::all_of_table(TABLE);
    let export = |range, folder: &str| {
        let folder = files.path().join(folder);
        std::fs::create_dir(&folder).unwrap();
        state.pin().export(vec![range], &folder).map(Result::unwrap)
    };
    let mut exported: Vec<_> = export(all.clone(), "first").take(3).collect();
    exported.extend(export(all.starting_at(&exported[2].end).unwrap(), "second"));
    assert!(exported.len() > 15 && state.block_cache_bytes() < cached_bytes + 100_000);
    let copy = open(target.path(), u64::MAX);
    copy.replace(&exported.into_iter().map(|file| file.path).collect::<Vec<_>>()).unwrap();
    assert!((0..2_000).all(|number| copy.get(&key(number)).unwrap().is_some()));
}
