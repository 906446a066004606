//! What the repair relies on, tried on real files of this version of RocksDB.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use encryption::{Cipher, OpenedKey, UserKeys};
use placement::{Bucket, BucketRange, TableId};
use state_machine::engine::{Changes, StateEngine, StateView};
use tempfile::TempDir;

use super::*;
use crate::RocksStateOptions;

const ITEMS: usize = 200;
const TABLES: [TableId; 3] = [TableId(1), TableId(2), TableId(3)];

struct Fixture {
    state: Arc<RocksState>,
    options: RocksStateOptions,
    folder: TempDir,
}

fn range(table: TableId) -> KeyRange {
    keys::data_of(table, BucketRange { first: Bucket(0), last: Bucket(0) })
}

fn count(state: &dyn StateView, table: TableId) -> StateResult<usize> {
    let mut iterator = state.iterate(&range(table), false)?;
    let mut count = 0;
    while iterator.current().is_some() {
        count += 1;
        iterator.advance()?;
    }
    Ok(count)
}

impl Fixture {
    /// A state with one ingested file for each table.
    fn new(cipher: Option<Cipher>) -> Self {
        let folder = TempDir::new().unwrap();
        let options = RocksStateOptions { cipher, ..Default::default() };
        let open = |name| RocksState::open(&folder.path().join(name), options.clone()).unwrap();
        let source = open("source");
        let state = open("state");
        for table in TABLES {
            let mut changes = Changes::default();
            for number in 0..ITEMS {
                let value: [u8; 1024] = rand::random();
                changes.put(keys::item(table, Bucket(0), &number.to_be_bytes()), Bytes::from(value.to_vec()));
            }
            source.write(changes).unwrap();
            let files = source.pin().export(vec![range(table)], folder.path());
            state.replace(&files.map(|file| file.unwrap().path).collect::<Vec<_>>()).unwrap();
        }
        Self { state, options, folder }
    }

    fn file_of(&self, table: TableId) -> StateFile {
        self.state.list().unwrap().into_iter().find(|file| file.keys.overlaps(&range(table))).unwrap()
    }

    fn flip(&self, file: &StateFile, offset: u64) {
        let path = self.folder.path().join(format!("state/{:06}.sst", file.number));
        let file = fs::File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[!byte[0]], offset).unwrap();
    }
}

#[test]
fn a_flipped_byte_is_found_in_any_block_although_the_block_is_cached() {
    let key = OpenedKey::create(&UserKeys::parse(&[b'k'; 64]).unwrap()).unwrap();
    for cipher in [None, Some(key.cipher)] {
        let fixture = Fixture::new(cipher);
        let state = &fixture.state;
        let file = fixture.file_of(TABLES[1]);
        assert_eq!(count(&**state, TABLES[1]).unwrap(), ITEMS);
        // Data blocks, and the blocks after them: filter, index, range deletions and properties.
        let tail = (file.bytes - 3_000..file.bytes - 100).step_by(50);
        for offset in [10_000, file.bytes / 2].into_iter().chain(tail) {
            fixture.flip(&file, offset);
            assert!(state.verify(&file).is_err_and(|error| error.is_damage()), "{offset} of {file:?}");
            fixture.flip(&file, offset);
        }
        state.verify(&file).unwrap();
        assert_eq!(fixture.options.damage.state_files(), [file.number].into());
    }
}

#[test]
fn a_damaged_file_is_removed_from_an_open_database() {
    let fixture = Fixture::new(None);
    let state = &fixture.state;
    let file = fixture.file_of(TABLES[1]);
    fixture.flip(&file, file.bytes / 2);
    let before = state.pin();
    assert!(count(&**state, TABLES[1]).unwrap_err().is_damage());
    assert_eq!(fixture.options.damage.state_files(), [file.number].into());

    state.set_compactions(false).unwrap();
    let quarantined = fixture.folder.path().join("quarantined");
    state.checkpoint(&quarantined).unwrap();
    let mut changes = Changes::default();
    changes.delete_range(file.all_keys());
    state.write(changes).unwrap();
    state.flush().unwrap();
    assert!(file.is_removable && state.remove(&file).unwrap());
    state.set_compactions(true).unwrap();
    assert_eq!(TABLES.map(|table| count(&**state, table).unwrap()), [ITEMS, 0, ITEMS]);
    TABLES.iter().for_each(|table| state.rewrite_range(&range(*table)).unwrap());

    let quarantined = RocksState::open_read_only(&quarantined, &fixture.options).unwrap();
    for older in [before, quarantined] {
        assert_eq!(count(&*older, TABLES[0]).unwrap(), ITEMS);
        assert!(count(&*older, TABLES[1]).unwrap_err().is_damage(), "it must not appear empty");
    }
}

#[test]
fn a_compaction_that_reads_a_damaged_file_causes_a_restart() {
    let fixture = Fixture::new(None);
    let state = &fixture.state;
    let file = fixture.file_of(TABLES[1]);
    fixture.flip(&file, file.bytes / 2);
    state.rewrite_range(&range(TABLES[1])).unwrap_err();
    let mut changes = Changes::default();
    changes.delete_range(range(TABLES[0]));
    assert!(state.write(changes).unwrap_err().is_damage());
    assert_eq!(fixture.options.damage.state_files(), [file.number].into());
    assert!(fixture.options.damage.restart.is_cancelled());
}

#[test]
fn a_missing_file_is_damage() {
    let fixture = Fixture::new(None);
    let state = &fixture.state;
    let file = fixture.file_of(TABLES[1]);
    fs::remove_file(fixture.folder.path().join(format!("state/{:06}.sst", file.number))).unwrap();
    assert!(state.verify(&file).unwrap_err().is_damage());
    assert!(state.checkpoint(&fixture.folder.path().join("checkpoint")).unwrap_err().is_damage());
}
