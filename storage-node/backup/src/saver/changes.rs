//! Saves the changes since the last increment.
//!
//! ```text
//!   confirm the leaders, pin the state ─▶ for each table: read a page of history ─▶ encode ─▶ upload ─▶ …
//! ```
//!
//! Writes never wait for this. The rate is not limited: the history would only grow. A slow store gets
//! smaller increments: see [`super::budget`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup_store::{Catalog, DataFileEncoder, increments};
use internal::{BackupChange, BackupFile, SaveChangesRequest, SaveChangesResponse, SavedHistory};
use placement::{Bucket, ClusterId, PartitionId, TableId};
use prost::Message;
use proto::failure;
use proto::v1::{Failure, Item, Reason};
use runtime::seams::simulation;
use runtime::seams::{clock, threads};
use safety_rules::Rule;
use state_machine::incremental::UnsavedChanges;
use state_machine::partition::Descriptor;

use super::budget::{SaveAttempt, SaveBudget};
use super::node_backup::SaveError;
use super::partition::PinnedPartition;
use super::{Saver, unreadable};

/// The size of the changes that are read at a time.
const PAGE_BYTES: usize = 2 << 20;
/// An increment ends after about this time. The next one continues.
const MAX_SAVE_TIME: Duration = Duration::from_secs(5);
/// Simulated nodes have too little data to reach that time. So with a simulated backlog, one in this many
/// increments has pages of one change, and is late after some of them.
const SIMULATED_INCREMENTS_PER_CUT: u64 = 2;
const SIMULATED_PAGES_PER_CUT: u64 = 16;

/// What a node remembers for the next increment.
#[derive(Debug, Default)]
pub(super) struct NextChanges {
    /// The start of the first partition for which there was no time. None: there was time for all.
    first: Option<(TableId, Bucket)>,
    budget: SaveBudget,
}

impl Saver {
    /// Saves the changes of the partitions that this node leads, and returns how far they are saved now.
    pub async fn save_changes(&self, request: SaveChangesRequest) -> Result<SaveChangesResponse, Failure> {
        let Ok(mut next_changes) = self.next_changes.try_lock() else {
            return Err(Failure::new(Reason::BackupNotReady, "the previous changes are still being saved"));
        };
        let SaveChangesRequest { destination, path, saved, moment, key_id } = request;
        let destination = destination.unwrap_or_default();
        let cluster = ClusterId::from_bytes(&destination.cluster);
        let cluster =
            cluster.ok_or_else(|| failure::invalid("the destination needs the id of the cluster"))?;
        let url = self.store_url(&destination.store)?;
        let store = self.stores.open(&url).map_err(|error| not_saved(error.into()))?;
        store.check_key(key_id.as_ref()).map_err(|error| not_saved(error.into()))?;
        let catalog = Catalog::new(store, cluster);
        // Without the mount, the files would go to the disk of this node, where no restore finds them.
        if url.is_folder()
            && catalog.lacks_previous_increment(&path).await.map_err(|error| not_saved(error.into()))?
        {
            let why = "this node and the metadata leader see different folders: mount the store on both";
            return Err(Failure::new(Reason::Incomplete, why));
        }

        self.record_saved(&saved);
        let is_wanted = |table: TableId| saved.iter().any(|run| run.table == table.0);
        let (mut partitions, deadline) = match moment.is_empty() {
            true => (self.pin_changed(is_wanted).await?, Some(clock::now() + MAX_SAVE_TIME)),
            // A mark needs all changes until this moment.
            false => (self.state.lock().take_pinned(&moment), None),
        };
        partitions.retain(|partition| is_wanted(partition.table));
        partitions.sort_by_key(start_of);
        // A partition with many changes must not delay the same others each time.
        let NextChanges { first: next, budget } = &mut *next_changes;
        let mut attempt = budget.begin(deadline);
        let first = next.take();
        let earlier = partitions.partition_point(|partition| Some(start_of(partition)) < first);
        partitions.rotate_left(earlier);
        let saved = Arc::<[SavedHistory]>::from(saved);
        let mut response = SaveChangesResponse::default();
        let is_same_file = |one: &PinnedPartition, other: &PinnedPartition| {
            one.table == other.table && one.buckets.first < other.buckets.first
        };
        for partitions in partitions.chunk_by(is_same_file) {
            let table = save_table(&catalog, &path, partitions, &saved, &mut attempt, next).await;
            let table = table.map_err(not_saved)?;
            response.saved.extend(table.saved);
            response.files.extend(table.files);
            response.has_backlog |= table.has_backlog;
        }
        attempt.has_succeeded = true;
        Ok(response)
    }

    /// Pins the present state of partitions of some tables.
    async fn pin_changed(
        &self,
        is_wanted: impl Fn(TableId) -> bool,
    ) -> Result<Vec<PinnedPartition>, Failure> {
        // Everything that was acknowledged by these times is in the pinned state.
        let groups = self.groups.all();
        let clocks: BTreeMap<PartitionId, u64> =
            groups.iter().map(|group| (group.group, group.leader_clock_ms())).collect();
        let pinned = self.pin_led(|owned| is_wanted(owned.table)).await.map_err(unreadable)?;
        let with_clock = |partition: PinnedPartition| PinnedPartition {
            clock_ms: clocks.get(&partition.group).copied().unwrap_or_default(),
            ..partition
        };
        Ok(pinned.into_iter().map(with_clock).collect())
    }

    /// Records which changes are saved, so that their history can be trimmed.
    fn record_saved(&self, saved: &[SavedHistory]) {
        for group in self.groups.all() {
            let Some(Descriptor { table, buckets, .. }) = group.applied().descriptor() else { continue };
            let first = u32::from(buckets.first.0);
            let last = u32::from(buckets.last.0);
            let is_owned = |run: &&SavedHistory| {
                run.table == table.0 && run.first_bucket <= last && first <= run.last_bucket
            };
            let revision = saved.iter().filter(is_owned).map(|run| run.revision).min();
            group.record_saved_revision(buckets, revision.unwrap_or_default());
        }
    }
}

/// The order of partitions.
fn start_of(partition: &PinnedPartition) -> (TableId, Bucket) {
    (partition.table, partition.buckets.first)
}

/// Saves the changes of partitions of a table in one file. There is none without changes. `next` is set if
/// there is no time for all.
async fn save_table(
    catalog: &Catalog,
    path: &str,
    partitions: &[PinnedPartition],
    saved: &Arc<[SavedHistory]>,
    attempt: &mut SaveAttempt<'_>,
    next: &mut Option<(TableId, Bucket)>,
) -> Result<SaveChangesResponse, SaveError> {
    let mut response = SaveChangesResponse::default();
    let (Some(first), Some(last)) = (partitions.first(), partitions.last()) else {
        return Ok(response);
    };
    let path = increments::changes_file(path, first.table.0, first.buckets.first.0);
    let file = BackupFile {
        path: path.clone(),
        table: first.table.0,
        first_bucket: first.buckets.first.0.into(),
        last_bucket: last.buckets.last.0.into(),
        ..BackupFile::default()
    };
    let mut encoder = DataFileEncoder::new(catalog.store(), file);
    let mut upload = catalog.store().upload(&path);
    for partition in partitions {
        if attempt.is_exhausted() {
            response.has_backlog = true;
            next.get_or_insert(start_of(partition));
            break;
        }
        let pinned = partition.clone();
        let saved = Arc::clone(saved);
        let unsaved = threads::blocking(move || {
            let PinnedPartition { group, table, buckets, clock_ms, state, .. } = pinned;
            UnsavedChanges::new(&*state, group, table, buckets, clock_ms, &saved)
        });
        let mut unsaved = unsaved.await?;
        let is_cut = attempt.has_deadline()
            && simulation::has_backup_backlog()
            && simulation::happens_once_in(SIMULATED_INCREMENTS_PER_CUT);
        let page_bytes = if is_cut { 1 } else { PAGE_BYTES.min(attempt.max_page_bytes()) };
        let mut has_more = true;
        while has_more {
            if attempt.is_exhausted() || is_cut && simulation::happens_once_in(SIMULATED_PAGES_PER_CUT) {
                if !safety_rules::is_enabled(Rule::IncrementsEndBetweenEntries) {
                    break;
                }
                unsaved.end_after_entry();
            }
            let state = Arc::clone(&partition.state);
            let bucket = partition.buckets.first.0;
            let step = threads::blocking(move || {
                let page = unsaved.next_page(&*state, page_bytes);
                let mut bytes = 0;
                let has_more = page.map(|page| {
                    for item in page.iter().flatten().map(as_item) {
                        bytes += item.value.len() as u64;
                        encoder.add(bucket, &item);
                    }
                    page.is_some()
                });
                (unsaved, encoder, bytes, has_more)
            });
            let (returned, encoded, bytes, step) = step.await;
            has_more = step?;
            unsaved = returned;
            encoder = encoded;
            attempt.bytes += bytes;
            upload.write(encoder.take()).await?;
        }
        response.has_backlog |= unsaved.has_backlog();
        response.saved.extend(unsaved.into_saved());
    }
    let (end, file) = encoder.finish();
    if file.items > 0 {
        upload.write(end).await?;
        upload.finish().await?;
        response.files.push(file);
    }
    Ok(response)
}

fn as_item(change: &BackupChange) -> Item {
    Item { value: change.encode_to_vec().into(), ..Item::default() }
}

fn not_saved(error: SaveError) -> Failure {
    Failure::new(Reason::Incomplete, error.to_string())
}
