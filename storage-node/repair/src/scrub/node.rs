//! The part of each node in a scrub. It reads with a low priority.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backup_store::BucketDigest;
use bytes::Bytes;
use encryption::{Cipher, DataFile};
use internal::{
    Digest, DigestRangeRequest, DigestRangeResponse, DigestRef, EndDigestRequest, KeepDifferencesRequest,
    KeyDigest, VerifyFileRequest, VerifyFileResponse, command,
};
use placement::PartitionId;
use proto::failure;
use proto::v1::{Failure, Item};
use raft::group_state::ranges_of;
use raft::health::{Health, PinnedEntry};
use raft::{Group, Groups};
use runtime::seams::{clock, threads};
use safety_rules::Rule;
use state_machine::engine::StateResult;
use state_machine::keys::KeyRange;
use storage::StateFiles;
use storage::disk::DiskMonitor;

/// A range ends with the key that makes it this large.
const RANGE_BYTES: u64 = 1 << 20;
/// A follower that has not applied the digest's entry within this time is not compared.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The oldest files with differences are deleted beyond this number.
const MAX_DIFFERENCE_FILES: usize = 64;

/// Verifies the data of this node.
pub struct NodeScrub {
    /// This node's replicas.
    pub groups: Arc<Groups>,
    pub files: Arc<dyn StateFiles>,
    /// The disk usage.
    pub disk: Arc<DiskMonitor>,
    /// The folder for the keys in which replicas of this node differ from the others.
    pub differences: PathBuf,
    /// Encrypts these files.
    pub cipher: Option<Cipher>,
}

impl NodeScrub {
    /// Verifies the next file.
    pub async fn verify_file(&self, request: VerifyFileRequest) -> Result<VerifyFileResponse, Failure> {
        let files = Arc::clone(&self.files);
        let verify = move || -> StateResult<VerifyFileResponse> {
            let all = files.list()?;
            let last = if request.last > 0 { request.last } else { all.last().map_or(0, |file| file.number) };
            let next = all.iter().find(|file| file.number > request.after && file.number <= last);
            let Some(file) = next else { return Ok(VerifyFileResponse::default()) };
            let is_damaged = files
                .verify(file)
                .map(|()| false)
                .or_else(|error| error.is_damage().then_some(true).ok_or(error))?;
            Ok(VerifyFileResponse { number: file.number, last, bytes: file.bytes, is_damaged })
        };
        threads::background(verify).await.map_err(|error| failure::internal(error.to_string()))
    }

    /// Has all replicas of a group pin their state. This node must be its leader.
    pub async fn start_digest(&self, digest: DigestRef) -> Result<(), Failure> {
        let proposed =
            self.replica(digest)?.propose(command::Command::Digest(Digest { id: digest.id }), None);
        proposed.await.map(drop).map_err(|error| failure::rejected(error.to_string()))
    }

    /// Computes the digest of the next range. Equal replicas end it at the same key.
    pub async fn digest_range(&self, request: DigestRangeRequest) -> Result<DigestRangeResponse, Failure> {
        let (group, pinned) = self.pinned(request.digest.unwrap_or_default()).await?;
        let read = move || -> StateResult<DigestRangeResponse> {
            let mut digest = BucketDigest::default();
            let mut keys = Vec::new();
            let (end, bytes) = read_range(group, &pinned, &request.start, |item| {
                digest.add(&item);
                if request.with_keys {
                    keys.push(KeyDigest { sha256: digest_of(&item), key: item.key });
                }
            })?;
            Ok(DigestRangeResponse { end, sha256: digest.finish().to_vec().into(), bytes, keys })
        };
        threads::background(read).await.map_err(|error| failure::internal(error.to_string()))
    }

    /// Writes the keys of a range that differ from those of the majority to a file, with their values.
    pub async fn keep_differences(&self, request: KeepDifferencesRequest) -> Result<(), Failure> {
        let (group, pinned) = self.pinned(request.digest.unwrap_or_default()).await?;
        let folder = self.differences.clone();
        let cipher = self.cipher.clone();
        let keep = move || -> io::Result<PathBuf> {
            let text = differences(group, &pinned, &request.start, request.majority.unwrap_or_default())?;
            fs::create_dir_all(&folder)?;
            let mut kept: Vec<PathBuf> = fs::read_dir(&folder)?.flatten().map(|entry| entry.path()).collect();
            kept.sort_unstable();
            let number_of =
                |path: &PathBuf| path.file_name()?.to_str()?.split('-').next()?.parse::<u64>().ok();
            let number = kept.iter().filter_map(number_of).max().unwrap_or(0) + 1;
            kept.iter().rev().skip(MAX_DIFFERENCE_FILES - 1).try_for_each(fs::remove_file)?;
            let path = folder.join(format!("{number:06}-partition-{group}.txt"));
            let mut file = DataFile::create(&path, cipher.as_ref())?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            Ok(path)
        };
        let file = threads::background(keep).await.map_err(|error| failure::internal(error.to_string()))?;
        tracing::error!(partition = %group, file = %file.display(), "this replica differs from the others");
        Ok(())
    }

    /// Releases the pinned state. A request that is repeated after the repair finds none, and has no effect.
    pub fn end_digest(&self, request: EndDigestRequest) {
        let digest = request.digest.unwrap_or_default();
        let Ok(group) = self.replica(digest) else { return };
        let health = group.applied().health();
        if health.pinned(digest.id).is_some() {
            health.release_pin();
            if request.repair {
                health.set(Health::Divergent);
            }
        }
    }

    fn replica(&self, digest: DigestRef) -> Result<Arc<Group>, Failure> {
        let group = self.groups.get(PartitionId(digest.partition));
        group.ok_or_else(|| failure::rejected("this node has no running replica of the partition"))
    }

    async fn pinned(&self, digest: DigestRef) -> Result<(PartitionId, PinnedEntry), Failure> {
        let group = self.replica(digest)?;
        let deadline = clock::now() + APPLY_TIMEOUT;
        let health = group.applied().health();
        loop {
            if self.disk.is_nearly_full() || health.get() != Health::Healthy {
                health.release_pin();
                return Err(failure::rejected("this replica is being repaired, or its disk is nearly full"));
            }
            if let Some(mut pinned) = health.pinned(digest.id) {
                if !safety_rules::is_enabled(Rule::DigestsAreOfOneEntry) {
                    pinned.state = group.pin();
                }
                return Ok((group.group, pinned));
            }
            if clock::now() >= deadline {
                return Err(failure::rejected("this replica has not pinned its state"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Visits the keys of a group from `start` on: items, tree nodes, indexes, history and its own records. Returns
/// the start of the next range, which is empty at the end, and the size of this one.
fn read_range(
    group: PartitionId,
    pinned: &PinnedEntry,
    start: &Bytes,
    mut visit: impl FnMut(Item),
) -> StateResult<(Bytes, u64)> {
    let mut bytes = 0;
    for range in ranges_of(group, pinned.owned.as_ref()).into_iter().filter(|range| range.end > start) {
        let rest = KeyRange { start: range.start.max(start.clone()), end: range.end };
        let mut iterator = pinned.state.iterate_uncached(&rest)?;
        while let Some((key, value)) = iterator.current() {
            if bytes >= RANGE_BYTES {
                return Ok((Bytes::copy_from_slice(key), bytes));
            }
            bytes += (key.len() + value.len()) as u64;
            visit(Item {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
                ..Item::default()
            });
            iterator.advance()?;
        }
    }
    Ok((Bytes::new(), bytes))
}

fn digest_of(item: &Item) -> Bytes {
    let mut digest = BucketDigest::default();
    digest.add(item);
    digest.finish().to_vec().into()
}

/// One line for each key of a range that differs, in the form in which it is stored.
fn differences(
    group: PartitionId,
    pinned: &PinnedEntry,
    start: &Bytes,
    majority: DigestRangeResponse,
) -> StateResult<String> {
    let mut expected: BTreeMap<Bytes, Bytes> =
        majority.keys.into_iter().map(|key| (key.key, key.sha256)).collect();
    let is_before = |key: &Bytes, end: &Bytes| end.is_empty() || key < end;
    let mut text = String::new();
    let (end, _) = read_range(group, pinned, start, |item| {
        let kind = match expected.remove(&item.key) {
            Some(digest) if digest != digest_of(&item) => "different",
            None if is_before(&item.key, &majority.end) => "additional",
            _ => return,
        };
        let _ = writeln!(text, "{kind}\t{}\t{}", item.key.escape_ascii(), item.value.escape_ascii());
    })?;
    for key in expected.keys().filter(|key| is_before(key, &end)) {
        let _ = writeln!(text, "missing\t{}", key.escape_ascii());
    }
    Ok(text)
}
