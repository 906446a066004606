//! Large values in real files, with and without encryption.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use encryption::{OpenedKey, UserKeys};
use placement::{Bucket, BucketRange, TableId};
use rand::RngExt as _;
use state_machine::engine::{Changes, StateView as _};
use tempfile::TempDir;

use super::*;
use crate::damage::ANY_BLOB_FILE;
use crate::{RocksStateOptions, StateFiles as _};

const TABLE: TableId = TableId(1);
const MARKER: &[u8] = b"a text that must not be on the disk";

fn open(folder: &TempDir, options: &RocksStateOptions) -> Arc<RocksState> {
    RocksState::open(&folder.path().join("state"), options.clone()).unwrap()
}

fn key(bucket: u16, number: usize) -> Bytes {
    keys::item(TABLE, Bucket(bucket), &number.to_be_bytes())
}

/// Writes values that cannot be compressed into one file.
fn write(state: &RocksState, bucket: u16, numbers: impl Iterator<Item = usize>, bytes: usize) {
    let mut changes = Changes::default();
    for number in numbers {
        let mut value = vec![0_u8; bytes];
        rand::rng().fill(&mut value[..]);
        value[..MARKER.len()].copy_from_slice(MARKER);
        changes.put(key(bucket, number), value.into());
    }
    state.write(changes).unwrap();
    state.flush().unwrap();
}

fn collect_down_to(state: &RocksState, spare_bytes: u64, bytes: u64) {
    state.find_garbage();
    for _ in 0..6_000 {
        state.tune(spare_bytes).unwrap();
        if state.file_bytes() < bytes {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the files still have {} bytes", state.file_bytes());
}

/// Whether a compaction on an empty disk rewrites a blob file.
fn is_rewritten(state: &RocksState) -> bool {
    let files = blob_files::list(&state.db);
    state.find_garbage();
    state.tune(u64::MAX).unwrap();
    state.compact();
    blob_files::list(&state.db) != files
}

#[test]
fn the_size_of_a_bucket_counts_its_own_blobs() {
    let folder = TempDir::new().unwrap();
    let options = RocksStateOptions::default();
    let expected = [(0, 10, 1 << 20), (1, 500, 5 << 10), (2, 5_000, 200)];
    let state = open(&folder, &options);
    for (bucket, count, bytes) in expected {
        write(&state, bucket, 0..count, bytes);
    }
    state.compact();
    drop(state);
    let state = open(&folder, &options);
    for (bucket, count, bytes) in expected {
        let range = keys::data_of(TABLE, BucketRange { first: Bucket(bucket), last: Bucket(bucket) });
        let found = state.approximate_bytes(&[range]) as usize;
        let written = count * bytes;
        assert!(found.abs_diff(written) < written / 5, "bucket {bucket} has {found} of {written} bytes");
    }
}

#[test]
fn blob_files_are_rewritten_only_while_they_have_much_garbage() {
    let folder = TempDir::new().unwrap();
    let state = open(&folder, &RocksStateOptions::default());
    (0..4).for_each(|file| write(&state, 0, file * 100..(file + 1) * 100, 10_000));
    write(&state, 0, (0..400).step_by(4), 10_000);
    assert!(!is_rewritten(&state), "a fifth of garbage stays");
    // The disk is full.
    collect_down_to(&state, 0, 4_400_000);

    let mut changes = Changes::default();
    (0..400).filter(|number| number % 10 > 0).for_each(|number| changes.delete(key(0, number)));
    state.write(changes).unwrap();
    collect_down_to(&state, u64::MAX, 700_000);
    assert!((0..400).all(|number| state.get(&key(0, number)).unwrap().is_some() == (number % 10 == 0)));
}

#[test]
fn the_garbage_of_a_removed_replica_is_collected_once() {
    let folder = TempDir::new().unwrap();
    let state = open(&folder, &RocksStateOptions::default());
    write(&state, 0, 0..400, 10_000);
    let mut changes = Changes::default();
    changes.delete_range(KeyRange { start: key(0, 0), end: key(0, 100) });
    state.write(changes).unwrap();
    assert!(!is_rewritten(&state));
    state.limit_present_garbage();
    collect_down_to(&state, u64::MAX, 3_200_000);

    state.tune(u64::MAX).unwrap();
    // A compaction that began before may still collect garbage.
    state.compact();
    write(&state, 0, 100..175, 10_000);
    assert!(!is_rewritten(&state), "the garbage of later overwrites stays");
}

#[test]
fn a_damaged_blob_file_is_found_by_a_read_and_by_its_verification() {
    let opened = OpenedKey::create(&UserKeys::parse(&[b'k'; 64]).unwrap()).unwrap();
    for cipher in [None, Some(opened.cipher)] {
        let folder = TempDir::new().unwrap();
        let options = RocksStateOptions { cipher, ..Default::default() };
        let state = open(&folder, &options);
        (0..2).for_each(|bucket| write(&state, bucket, 0..1, 10_000));
        let files = state.list().unwrap();
        files.iter().for_each(|file| state.verify(file).unwrap());

        let last = files.iter().rfind(|file| file.keys == keys::all()).unwrap();
        let path = folder.path().join(format!("state/{:06}.blob", last.number));
        let contents = fs::read(&path).unwrap();
        assert_eq!(contents.windows(MARKER.len()).any(|part| part == MARKER), options.cipher.is_none());
        let file = fs::File::options().write(true).open(&path).unwrap();
        let set = |at: usize, mask: u8| file.write_all_at(&[contents[at] ^ mask], at as u64).unwrap();

        set(contents.len() - 1_000, 1);
        assert!(state.get(&key(1, 0)).unwrap_err().is_damage() && state.get(&key(0, 0)).is_ok());
        assert_eq!(options.damage.state_files(), [ANY_BLOB_FILE].into());
        assert!(state.verify(&state.list().unwrap()[0]).unwrap_err().is_damage());
        assert_eq!(options.damage.state_files(), [last.number].into());
        assert!(options.damage.incidents() == 1 && !options.damage.is_state_unusable());
        set(contents.len() - 1_000, 0);

        let start = if options.cipher.is_some() { encryption::PREFIX_BYTES } else { 0 };
        for at in (start..start + 100).chain(contents.len() - 50..contents.len()) {
            set(at, 1);
            assert!(state.verify(last).is_err(), "byte {at} is not verified");
            set(at, 0);
        }
        state.verify(last).unwrap();
    }
}
