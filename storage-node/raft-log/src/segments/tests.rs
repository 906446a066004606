//! Segments behave like a log in memory, also after crashes, and never lose acknowledged entries.

use std::fs::{self, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use encryption::{OpenedKey, UserKeys};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::type_config::alias::LeaderIdOf;
use placement::PartitionId;
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::engine::ReplicaState;
use crate::memory::MemoryEngine;
use crate::type_config::{EntryData, LogId, TypeConfig, Vote};

/// Small enough that a few entries fill a segment.
const BUFFER: usize = 8 << 10;
const REPLICA: ReplicaId = ReplicaId(1);

fn entry(term: u64, index: u64, size: usize) -> Entry {
    let data = EntryData(Bytes::from(vec![(term ^ index) as u8; size]));
    Entry::new(LogId::new_term_index(term, index), EntryPayload::Normal(data))
}

fn append(replica: ReplicaId, term: u64, indexes: Range<u64>, size: usize) -> Record {
    Record::Append { replica, entries: indexes.map(|index| entry(term, index, size)).collect() }
}

fn record(replica: ReplicaId) -> Record {
    let group = PartitionId(replica.0 * 10);
    let bootstrap = Bytes::from_static(b"birth");
    Record::Replica(ReplicaRecord { group, replica, bootstrap, state: ReplicaState::Alive })
}

/// A copy of the folder as a crash now would leave it.
fn crashed(folder: &Path) -> TempDir {
    fn copy(from: &Path, to: &Path) {
        for item in fs::read_dir(from).unwrap() {
            let item = item.unwrap();
            let to = to.join(item.file_name());
            if item.file_type().unwrap().is_dir() {
                fs::create_dir(&to).unwrap();
                copy(&item.path(), &to);
            } else if item.file_name() != "unfinished" {
                match fs::copy(item.path(), to) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    copied => drop(copied.unwrap()),
                }
            }
        }
    }
    // A compaction in the background can replace files during the copy.
    for _ in 0..100 {
        let before = table_files(folder);
        let left = TempDir::new().unwrap();
        copy(folder, left.path());
        if table_files(folder) == before {
            return left;
        }
    }
    panic!("the database never stopped writing table files");
}

/// The table files of the database with their sizes.
fn table_files(folder: &Path) -> Vec<(PathBuf, u64)> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for item in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            if item.file_type().unwrap().is_dir() {
                folders.push(item.path());
            } else if item.path().extension().is_some_and(|end| end == "sst") {
                files.push((item.path(), item.metadata().map_or(0, |file| file.len())));
            }
        }
    }
    files.sort();
    files
}

fn segment_files(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.join(FOLDER)).unwrap().map(|item| item.unwrap().path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "segment")).collect();
    files.sort();
    files
}

/// The state of all replicas in a log.
fn all(engine: &dyn LogEngine) -> Vec<(ReplicaId, Positions, Vec<Entry>)> {
    let of = |replica| {
        let entries = engine.read_entries(replica, 0..u64::MAX, usize::MAX).unwrap();
        (replica, engine.positions(replica).unwrap(), entries)
    };
    engine.replicas().unwrap().into_iter().map(of).collect()
}

fn assert_equal(segments: &Segments, model: &MemoryEngine) {
    assert_eq!(all(segments), all(model));
    assert_eq!(segments.replica_records().unwrap(), model.replica_records().unwrap());
}

#[derive(Debug, Clone)]
enum Step {
    /// The number of entries, and their size.
    Append(u64, usize),
    /// Removes this many entries from the end.
    Truncate(u64),
    /// Purges this many entries, or more than there are.
    Purge(u64),
    Vote(u64),
    Committed(bool),
    Destroy,
    GiveBack,
    Close,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1_u64..8, 0_usize..600).prop_map(|(count, size)| Step::Append(count, size)),
        1 => (200_000_usize..600_000).prop_map(|size| Step::Append(1, size)),
        3 => (1_u64..12).prop_map(Step::Truncate),
        3 => (1_u64..30).prop_map(Step::Purge),
        1 => (1_u64..9).prop_map(Step::Vote),
        1 => any::<bool>().prop_map(Step::Committed),
        1 => Just(Step::Destroy),
        1 => Just(Step::GiveBack),
        1 => Just(Step::Close),
        1 => Just(Step::Crash),
    ]
}

/// The records of a step in this term, based on the state of the model.
fn records(step: &Step, replica: ReplicaId, term: u64, model: &MemoryEngine) -> Vec<Record> {
    let positions = model.positions(replica).unwrap();
    let next = positions.last.map_or(0, |last| last.index() + 1);
    let purged = positions.purged.map_or(0, |purged| purged.index() + 1);
    match step {
        Step::Append(count, size) => vec![append(replica, term, next..next + count, *size)],
        Step::Truncate(count) => {
            let from = next.saturating_sub(*count).max(purged);
            vec![Record::Truncate { replica, from }, append(replica, term, from..from + 2, 50)]
        }
        Step::Purge(count) => {
            let index = purged + count;
            let entries = model.read_entries(replica, index..index + 1, 0).unwrap();
            let log_id = entries.first().map_or(LogId::new_term_index(term, index), |entry| entry.log_id);
            vec![Record::Purge { replica, log_id }]
        }
        Step::Vote(term) => {
            let leader_id = LeaderIdOf::<TypeConfig> { term: *term, voted_for: 2 };
            vec![Record::Vote { replica, vote: Vote { leader_id, committed: false } }]
        }
        Step::Committed(some) => {
            vec![Record::Committed { replica, log_id: positions.last.filter(|_| *some) }]
        }
        Step::Destroy | Step::GiveBack | Step::Close | Step::Crash => Vec::new(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn segments_behave_like_a_log_in_memory(steps in proptest::collection::vec((0_u64..3, step()), 1..150)) {
        let mut folder = TempDir::new().unwrap();
        let mut segments = Segments::open(folder.path(), BUFFER, None).unwrap();
        let model = MemoryEngine::default();
        // The id of a destroyed replica is never reused, so a new one takes its place.
        let mut ids = [1, 2, 3].map(ReplicaId);
        for id in ids {
            segments.write(&[record(id)]).unwrap();
            model.write(&[record(id)]).unwrap();
        }
        for (term, (which, step)) in (1..).zip(steps) {
            let id = &mut ids[which as usize];
            let records = match step {
                Step::GiveBack => {
                    segments.free_space().unwrap();
                    Vec::new()
                }
                Step::Close => {
                    drop(segments);
                    segments = Segments::open(folder.path(), BUFFER, None).unwrap();
                    Vec::new()
                }
                Step::Crash => {
                    let left = crashed(folder.path());
                    drop(segments);
                    segments = Segments::open(left.path(), BUFFER, None).unwrap();
                    folder = left;
                    Vec::new()
                }
                Step::Destroy => {
                    let gone = std::mem::replace(id, ReplicaId(id.0 + 3));
                    vec![Record::Destroy { replica: gone }, record(*id)]
                }
                step => records(&step, *id, term, &model),
            };
            if !records.is_empty() {
                segments.write(&records).unwrap();
                model.write(&records).unwrap();
            }
            assert_equal(&segments, &model);
        }
        let files = segment_files(folder.path());
        prop_assert!(files.len() < 20, "segment files are reused: {files:?}");
    }
}

/// A log after a crash, with entries of these sizes in batches of their own, and the positions of
/// the batches in its only segment.
fn written(sizes: &[usize]) -> (TempDir, PathBuf, Vec<Range<u64>>) {
    let folder = TempDir::new().unwrap();
    let segments = Segments::open(folder.path(), 4 << 20, None).unwrap();
    let mut batches = Vec::new();
    for (index, size) in (0..).zip(sizes) {
        let begin = segments.writer.lock().offset;
        segments.write(&[append(REPLICA, 1, index..index + 1, *size)]).unwrap();
        batches.push(begin..segments.writer.lock().offset);
    }
    let left = crashed(folder.path());
    let file = segment_files(left.path()).remove(0);
    (left, file, batches)
}

#[test]
fn encrypted_segments_are_read_after_a_crash_and_hide_their_entries() {
    let keys = UserKeys::parse(&[b'k'; 32]).unwrap();
    let cipher = OpenedKey::create(&keys).unwrap().cipher;
    let folder = TempDir::new().unwrap();
    let segments = Segments::open(folder.path(), BUFFER, Some(&cipher)).unwrap();
    let entries = |number: u64| append(REPLICA, 1, number..number + 1, 1000);
    for number in 0..100 {
        segments.write(&[entries(number)]).unwrap();
    }
    let left = crashed(folder.path());
    let reopened = Segments::open(left.path(), BUFFER, Some(&cipher)).unwrap();
    let expected: Vec<_> = (0..100).map(|index| entry(1, index, 1000)).collect();
    assert_eq!(reopened.read_entries(REPLICA, 0..100, usize::MAX).unwrap(), expected);
    drop(reopened);
    for file in segment_files(left.path()) {
        let bytes = fs::read(file).unwrap();
        let is_repeated = |part: &[u8]| part[0] != 0 && part.iter().all(|byte| *byte == part[0]);
        assert!(!bytes.windows(100).any(is_repeated), "an entry is readable");
    }
}

fn last_index(folder: &TempDir) -> Result<Option<u64>, LogError> {
    let segments = Segments::open(folder.path(), 4 << 20, None)?;
    let last = segments.positions(REPLICA)?.last.map(|last| last.index());
    // The next entry replaces the batch that was cut off.
    let next = last.map_or(0, |last| last + 1);
    segments.write(&[append(REPLICA, 2, next..next + 1, 10)])?;
    drop(segments);
    let again = Segments::open(folder.path(), 4 << 20, None)?.positions(REPLICA)?.last;
    assert_eq!(again, Some(LogId::new_term_index(2, next)));
    Ok(last)
}

#[test]
fn an_incomplete_last_batch_is_dropped_and_overwritten() {
    let sizes = [300, 300, 100_000];
    let last = written(&sizes).2.remove(2);
    for missing in [0..4, 4..8, 8..16, 16..24, 50_000..54_096, 99_000..100_000, 0..100_000] {
        let (folder, file, _) = written(&sizes);
        let file = OpenOptions::new().write(true).open(file).unwrap();
        file.write_all_at(&vec![0; (missing.end - missing.start) as usize], last.start + missing.start)
            .unwrap();
        assert_eq!(last_index(&folder).unwrap(), Some(1), "without its bytes {missing:?}");
    }
}

#[test]
fn damage_before_a_later_batch_is_an_error_with_its_position() {
    let (folder, path, batches) = written(&[300; 20]);
    let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
    for batch in [0, 7, 18].map(|at: usize| batches[at].clone()) {
        for at in (batch.start..batch.start + 30).chain([batch.end - 20]) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            for bit in [1, 0x80] {
                file.write_all_at(&[byte[0] ^ bit], at).unwrap();
                let Err(error) = Segments::open(folder.path(), 4 << 20, None) else {
                    panic!("opened with {at} damaged")
                };
                assert!(
                    matches!(&error, LogError::Damaged { file, offset, .. }
                    if *file == path && *offset == batch.start),
                    "{error}"
                );
            }
            file.write_all_at(&byte, at).unwrap();
        }
    }
    assert_eq!(last_index(&folder).unwrap(), Some(19));
}

#[test]
fn a_missing_or_truncated_segment_is_an_error() {
    let folder = TempDir::new().unwrap();
    let segments = Segments::open(folder.path(), BUFFER, None).unwrap();
    for index in 0..40 {
        segments.write(&[append(REPLICA, 1, index..index + 1, 300)]).unwrap();
    }
    let count = segment_files(&crashed(folder.path()).keep()).len();
    assert!(count > 3);
    for which in 0..count {
        let left = crashed(folder.path());
        let file = segment_files(left.path()).remove(which);
        fs::remove_file(&file).unwrap();
        let error = Segments::open(left.path(), BUFFER, None).err().unwrap();
        assert!(matches!(&error, LogError::MissingFile { file: named } if *named == file), "{error}");
    }
    for which in [1, count - 1] {
        let left = crashed(folder.path());
        let file = segment_files(left.path()).remove(which);
        let truncated = OpenOptions::new().write(true).open(&file).unwrap();
        truncated.set_len(truncated.metadata().unwrap().len() / 2).unwrap();
        let error = Segments::open(left.path(), BUFFER, None).err().unwrap();
        assert!(matches!(&error, LogError::Damaged { file: named, .. } if *named == file), "{error}");
    }
}

#[test]
fn no_damaged_byte_of_a_write_ahead_file_empties_a_new_log() {
    let (folder, ..) = written(&[300; 3]);
    let mut tried = 0;
    for path in crate::wal::write_ahead_files(folder.path()).unwrap() {
        let intact = fs::read(&path).unwrap();
        for at in 0..intact.len() {
            let left = crashed(folder.path());
            let mut bytes = intact.clone();
            bytes[at] ^= 1;
            fs::write(left.path().join(path.file_name().unwrap()), bytes).unwrap();
            assert_eq!(last_index(&left).unwrap(), Some(2), "byte {at} of {}", path.display());
            tried += 1;
        }
    }
    assert!(tried > 0);
}

#[test]
fn a_log_that_must_exist_is_not_created() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("raft");
    let reopen = || Segments::reopen(&path, BUFFER, None);
    assert!(matches!(reopen(), Err(LogError::MissingFile { .. })));
    assert!(!path.exists());
    drop(RocksEngine::open(&path, DATABASE_BUFFER_BYTES, None).unwrap());
    assert!(matches!(reopen(), Err(LogError::Checkpoint)));
    drop(Segments::open(&path, BUFFER, None).unwrap());
    reopen().unwrap();
}

/// After a replica has caught up that lacked the whole log, there may be no writes for long.
#[test]
fn the_space_of_purged_entries_is_freed_without_further_writes() {
    let folder = TempDir::new().unwrap();
    let segments = Segments::open(folder.path(), 1 << 20, None).unwrap();
    for index in 0..64 {
        segments.write(&[append(REPLICA, 1, index..index + 1, 1 << 20)]).unwrap();
    }
    // The database writes and compacts its files in the background.
    let eventually = |what: &str, is_so: &dyn Fn(u64) -> bool| {
        for _ in 0..4_800 {
            if is_so(segments.database.file_bytes()) {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("{what}: {} bytes are in the database", segments.database.file_bytes());
    };
    eventually("the database should be full", &|bytes| bytes > 50 << 20);
    segments.write(&[Record::Purge { replica: REPLICA, log_id: LogId::new_term_index(1, 63) }]).unwrap();
    eventually("only the newest files and those with other data should be left", &|bytes| {
        segments.free_space().unwrap();
        bytes < 32 << 20
    });
}
