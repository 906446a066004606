//! A backup: takes the moment, asks the nodes for missing buckets, and writes the manifest.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use backup_store::increments::is_continuous;
use backup_store::{BackupError, Catalog, Inventory};
use bytes::Bytes;
use control::meta_leader::ClusterView;
use futures::future::join_all;
use internal::{BackupManifest, BackupTable, BucketRun, SaveBucketsRequest};
use meta::MetaState;
use placement::{NodeId, TableId};
use proto::v1::{BackupJob, TableEntry};
use runtime::seams::clock;
use safety_rules::Rule;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::{JobDriver, Problem, Step};
use crate::increments::tables_of;
use crate::plan::buckets::{self, Collection};
use crate::{moment, mount};

/// The pause between two attempts to take a common moment. After the last one, partitions get their own.
const MOMENT_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A shared folder may show new files late. After this time, a missing file is lost.
const LOST_FILE_TIMEOUT: Duration = Duration::from_secs(120);
/// Buckets that no node reports in two successive rounds are pinned again.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// A running backup.
pub(crate) struct Backup {
    id: String,
    catalog: Catalog,
    draft: BackupManifest,
    moment: Bytes,
    /// The newest complete backup. Its unchanged files are not saved again. Empty: none.
    previous: String,
    collection: Collection,
    /// The missing buckets that no node reported in the last round.
    unreported: Vec<BucketRun>,
    /// Those that no node reported in the round before either.
    unpinned: Vec<BucketRun>,
    last_round: Instant,
}

impl JobDriver {
    /// Does the next step of a backup.
    pub(super) async fn back_up(&mut self, job: &BackupJob, state: &MetaState) -> Result<Step, Problem> {
        if self.stores.url().is_none() && !has_store(state) {
            return Ok(Step::End("the setting backup_store was removed".to_owned()));
        }
        let url = job.source.clone().unwrap_or_default().store.parse()?;
        mount::prepare(&self.meta, &self.stores, &url).await?;
        let known = self.backup.take().filter(|backup| backup.id == job.id);
        let mut backup = match known {
            Some(backup) => backup,
            None => match self.begin_backup(job).await? {
                ControlFlow::Continue(backup) => backup,
                ControlFlow::Break(failure) => return Ok(Step::End(failure)),
            },
        };
        let step = match backup.collection.manifest(&backup.draft) {
            Some(manifest) => self.finish_backup(job, &backup, &manifest).await?,
            None => self.collect_files(job, state, &mut backup).await?,
        };
        self.backup = Some(backup);
        Ok(step)
    }

    /// Begins a backup, or continues that of an earlier metadata leader. It can also end, as in [`Step::End`].
    async fn begin_backup(&self, job: &BackupJob) -> Result<ControlFlow<String, Backup>, Problem> {
        let source = job.source.clone().unwrap_or_default();
        let catalog = self.open(&source)?;
        catalog.check_encryption().await?;
        let cannot_continue = |error| Ok(ControlFlow::Break(format!("the backup cannot continue: {error}")));
        match catalog.manifest(&job.id).await {
            Ok(_) => {
                catalog.record_completion(&job.id).await?;
                return Ok(ControlFlow::Break(String::new()));
            }
            Err(BackupError::NotFound(_)) => {}
            Err(error) if error.is_permanent() => return cannot_continue(error),
            Err(error) => return Err(error.into()),
        }
        // All files of a backup have the same key.
        let draft = match catalog.with_current_key().draft(&job.id).await {
            Err(error) if error.is_permanent() => return cannot_continue(error),
            draft => draft?,
        };
        let draft = match draft {
            Some(draft) => {
                Box::pin(self.increments.begin_new_tables()).await?;
                if is_set_back(&draft, &*self.meta.state().await?) {
                    return Ok(ControlFlow::Break("the cluster was set back during the backup".to_owned()));
                }
                draft
            }
            None => {
                let draft = self.take_moment(job, &catalog).await?;
                self.check_is_current(job).await?;
                catalog.begin(&draft).await?
            }
        };
        let previous = Box::pin(previous_backup(&catalog, &draft)).await?;
        let files = catalog.data_files(&job.id).await?;
        Ok(ControlFlow::Continue(Backup {
            id: job.id.clone(),
            moment: moment_id(&job.id, draft.moment_ms),
            collection: Collection::new(&draft, files),
            catalog,
            draft,
            previous,
            unreported: Vec::new(),
            unpinned: Vec::new(),
            last_round: clock::now(),
        }))
    }

    /// Pins the state of all nodes at one moment, if possible, and returns the draft of the manifest.
    async fn take_moment(&self, job: &BackupJob, catalog: &Catalog) -> Result<BackupManifest, Problem> {
        for (attempt, hold) in (1..).zip(moment::HOLDS) {
            let is_last = attempt == moment::HOLDS.len();
            let begun = Box::pin(self.increments.begin_new_tables()).await?;
            let state = self.meta.state().await?;
            let moment_ms = self.now_ms(&state, job);
            let moment = moment_id(&job.id, moment_ms);
            let is_enough = |held: &[BucketRun]| is_last || covers_all(&tables_of(&state), held);
            let pinned = moment::take(&self.meta, &self.node_calls, &moment, hold, is_enough).await;
            if let Some(pinned) = pinned {
                // Tables that were created meanwhile belong to the moment too.
                let state = self.meta.state().await?;
                let tables = tables_of(&state);
                let is_complete = covers_all(&tables, &pinned);
                let has_new_table =
                    tables.iter().any(|table| is_continuous(table) && !begun.contains(&table.table));
                if is_last || is_complete && !has_new_table {
                    tracing::info!(job = job.id, attempt, is_complete, "the moment of a backup is taken");
                    let table = |entry| BackupTable { entry: Some(entry), ..BackupTable::default() };
                    return Ok(BackupManifest {
                        source: Some(catalog.source(String::new(), &job.id)),
                        cluster_version: state.cluster_version(),
                        moment_ms,
                        has_one_moment: false,
                        tables: tables.into_iter().map(table).collect(),
                        settings: Some(state.settings().clone()),
                        users: state.users_message(),
                        cluster_name: self.stores.config().backup_name.clone().unwrap_or_default(),
                        meta_revision: state.map().revision.0,
                        timeline: state.timeline_position().timeline,
                    });
                }
            }
            tokio::time::sleep(MOMENT_INTERVAL).await;
        }
        Err(Problem("the moment of the backup cannot be taken".to_owned()))
    }

    /// Asks all nodes for the missing buckets, and collects complete files.
    async fn collect_files(
        &self,
        job: &BackupJob,
        state: &MetaState,
        backup: &mut Backup,
    ) -> Result<Step, Problem> {
        let view = self.meta.view();
        let requests = backup.requests(job, state, &view);
        let mut calls = Vec::with_capacity(requests.len());
        for (node, request) in &requests {
            calls.push(self.node_calls.call(*node, request, REQUEST_TIMEOUT));
        }
        let responses = join_all(calls).await;
        let mut bytes = 0;
        let mut total_bytes = 0;
        let mut problem = String::new();
        let mut pending = Vec::new();
        let mut has_new_files = false;
        for ((node, _), response) in requests.iter().zip(responses) {
            let response = match response {
                Ok(response) => response,
                Err(failure) => {
                    problem = failure.message;
                    continue;
                }
            };
            let name = state.name_of(*node);
            let is_working = !response.pending.is_empty() || !response.problem.is_empty();
            if is_working && view.has_full_disk(*node) {
                return Ok(Step::End(format!(
                    "the disk of {name} is nearly full, and a backup keeps overwritten data until it is saved"
                )));
            }
            if !response.problem.is_empty() {
                problem = format!("{name}: {}", response.problem);
            }
            bytes += response.bytes;
            total_bytes += response.total_bytes;
            pending.extend(response.pending);
            for file in response.files {
                has_new_files |= backup.collection.add(file);
            }
        }
        if !problem.is_empty() {
            let current = self.open(&job.source.clone().unwrap_or_default())?;
            if current.store().key_id() != backup.catalog.store().key_id() {
                return Ok(Step::End("the encryption key was changed during the backup".to_owned()));
            }
        }
        self.progress.update(job, |known| {
            known.bytes = bytes;
            known.total_bytes = total_bytes.max(bytes);
            known.problem = problem;
        });
        backup.end_round(state, &pending);
        Ok(if has_new_files { Step::Next } else { Step::Wait })
    }

    /// Writes the manifest.
    async fn finish_backup(
        &mut self,
        job: &BackupJob,
        backup: &Backup,
        manifest: &BackupManifest,
    ) -> Result<Step, Problem> {
        self.check_is_current(job).await?;
        let finished = backup.catalog.finish(manifest).await;
        if let Err(error @ (BackupError::NotFound(_) | BackupError::Damaged { .. })) = &finished {
            let since = *self.incomplete_since.get_or_insert_with(clock::now);
            if since.elapsed() > LOST_FILE_TIMEOUT {
                return Ok(Step::End(format!("a file was lost during the backup: {error}")));
            }
        }
        finished?;
        let files = manifest.tables.iter().flat_map(|table| &table.files);
        let bytes: u64 = files.map(|file| file.bytes).sum();
        self.progress.update(job, |known| {
            known.bytes = bytes;
            known.total_bytes = bytes;
            known.problem = String::new();
        });
        self.delete_expired(job, &backup.catalog).await;
        Ok(Step::End(String::new()))
    }
}

impl Backup {
    /// The next request to each node that is alive.
    fn requests(
        &mut self,
        job: &BackupJob,
        state: &MetaState,
        view: &ClusterView,
    ) -> Vec<(NodeId, SaveBucketsRequest)> {
        let alive = view.alive();
        let leaders = view.reports().groups(&alive).leaders();
        let unpinned = std::mem::take(&mut self.unpinned);
        let mut unpinned = buckets::by_leader(state.map(), &leaders, &unpinned);
        let missing = self.collection.missing();
        let request = |node: NodeId| {
            let request = SaveBucketsRequest {
                destination: job.source.clone(),
                moment: self.moment.clone(),
                missing: missing.clone(),
                unpinned: unpinned.remove(&node).unwrap_or_default(),
                previous: self.previous.clone(),
                key_id: Some(self.catalog.store().key_id()),
            };
            (node, request)
        };
        alive.into_iter().map(request).collect()
    }

    /// Finds the buckets that no node has pinned any more. Leaves out dropped tables among them.
    fn end_round(&mut self, state: &MetaState, pending: &[BucketRun]) {
        if self.last_round.elapsed() < ROUND_INTERVAL {
            return;
        }
        self.last_round = clock::now();
        let unreported = buckets::without(&self.collection.missing(), pending);
        let lost = buckets::common(&unreported, &self.unreported);
        self.unreported = unreported;
        let exists = |run: &BucketRun| state.map().tables.contains_key(&TableId(run.table));
        for run in lost.iter().filter(|run| !exists(run)) {
            if let Some(entry) = self.collection.remove_table(run.table) {
                tracing::warn!(
                    table = entry.name,
                    "a table was dropped during the backup, which leaves it out"
                );
            }
        }
        self.unpinned = lost.into_iter().filter(exists).collect();
    }
}

/// Whether a draft is from a history that the metadata has lost.
fn is_set_back(draft: &BackupManifest, state: &MetaState) -> bool {
    draft.timeline != state.timeline_position().timeline || has_reused_id(draft, &tables_of(state))
}

/// Whether one of some tables has the id of another table in a backup.
fn has_reused_id<'a>(backup: &BackupManifest, tables: impl IntoIterator<Item = &'a TableEntry>) -> bool {
    let saved = backup.tables.iter().filter_map(|table| table.entry.as_ref());
    let saved: BTreeMap<u32, &TableEntry> = saved.map(|entry| (entry.table, entry)).collect();
    tables.into_iter().any(|table| saved.get(&table.table).is_some_and(|saved| !saved.is_same_table(table)))
}

/// The newest complete backup before this one. Empty: there is none, it is damaged, it has another key, or the
/// cluster was set back since.
async fn previous_backup(catalog: &Catalog, draft: &BackupManifest) -> Result<String, BackupError> {
    let id = draft.source.as_ref().map_or("", |source| source.backup.as_str());
    let mut inventory = Inventory::read(&catalog.with_current_key()).await?;
    // If the clock was wrong, an earlier backup can have a later id.
    let previous = inventory.ids().iter().find(|other| other.as_str() < id).cloned();
    let Some(previous) = previous else { return Ok(String::new()) };
    let is_usable = inventory.manifest(&previous).await?.is_ok_and(|manifest| {
        let is_intact = inventory.damage_in(&manifest.tables).is_none()
            || !safety_rules::is_enabled(Rule::DamagedFilesAreSavedAgain);
        let tables = draft.tables.iter().filter_map(|table| table.entry.as_ref());
        is_intact && manifest.timeline == draft.timeline && !has_reused_id(&manifest, tables)
    });
    Ok(if is_usable { previous } else { String::new() })
}

/// The id of a moment. It follows from the draft, so that the next metadata leader finds the pinned
/// states too.
fn moment_id(job: &str, moment_ms: u64) -> Bytes {
    let digest = Sha256::digest(format!("{job} {moment_ms}"));
    digest.iter().copied().take(16).collect()
}

fn covers_all(tables: &[TableEntry], held: &[BucketRun]) -> bool {
    let all: Vec<_> = tables.iter().map(buckets::all_buckets).collect();
    buckets::without(&all, held).is_empty()
}

/// Whether the cluster settings have a store. This node may not have applied them yet.
fn has_store(state: &MetaState) -> bool {
    state.settings().settings.iter().any(|setting| setting.name == "backup_store" && setting.value != "off")
}

#[cfg(test)]
mod tests {
    use backup_store::{Store, StoreUrl};
    use placement::ClusterId;

    use super::*;

    const BACKUPS: [&str; 3] = ["20261222T030000Z-0001", "20261223T030000Z-0002", "20261224T030000Z-0003"];

    #[tokio::test]
    async fn files_without_encryption_are_not_used_after_it_is_switched_on() {
        let folder = tempfile::tempdir().unwrap();
        let credentials = tempfile::tempdir().unwrap();
        let url: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
        let open = || {
            let store = Store::open(&url, Some(credentials.path())).unwrap();
            Catalog::new(store, ClusterId::from_bytes(&[5; 16]).unwrap())
        };
        let [first, second, later] = BACKUPS;
        for id in [first, later] {
            let source = Some(open().source(String::new(), id));
            open().finish(&BackupManifest { source, ..BackupManifest::default() }).await.unwrap();
        }
        let source = Some(open().source(String::new(), second));
        let second = &BackupManifest { source, ..BackupManifest::default() };
        assert_eq!(previous_backup(&open(), second).await.unwrap(), first, "the other one has a wrong clock");
        std::fs::write(credentials.path().join("encryption_key"), "0a".repeat(32) + "\nnone").unwrap();
        assert_eq!(previous_backup(&open(), second).await.unwrap(), "");
    }

    #[tokio::test]
    async fn files_from_before_a_set_back_are_not_used() {
        let folder = tempfile::tempdir().unwrap();
        let url: StoreUrl = format!("file://{}", folder.path().display()).parse().unwrap();
        let catalog =
            Catalog::new(Store::open(&url, None).unwrap(), ClusterId::from_bytes(&[5; 16]).unwrap());
        let manifest = |id, timeline, identity| {
            let entry = Some(TableEntry { table: 1, identity, ..TableEntry::default() });
            let tables = vec![BackupTable { entry, ..BackupTable::default() }];
            let source = Some(catalog.source(String::new(), id));
            BackupManifest { source, tables, timeline, ..BackupManifest::default() }
        };
        let [first, second, _] = BACKUPS;
        catalog.finish(&manifest(first, 0, 7)).await.unwrap();
        for (timeline, identity, previous) in [(0, 7, first), (1, 7, ""), (0, 8, "")] {
            assert_eq!(
                previous_backup(&catalog, &manifest(second, timeline, identity)).await.unwrap(),
                previous
            );
        }
    }

    #[test]
    fn a_moment_covers_all_buckets_of_all_tables() {
        let table = |table, buckets| TableEntry { table, buckets, ..TableEntry::default() };
        let run = |table, first_bucket, last_bucket| BucketRun { table, first_bucket, last_bucket };
        let tables = [table(1, 64), table(2, 1)];
        assert!(covers_all(&tables, &[run(1, 32, 63), run(2, 0, 0), run(1, 0, 31)]));
        assert!(!covers_all(&tables, &[run(1, 0, 63)]), "a partition has no leader");
        assert!(!covers_all(&tables, &[run(1, 0, 30), run(1, 32, 63), run(2, 0, 0)]));
        assert!(covers_all(&[], &[]));
    }

    #[test]
    fn the_id_of_a_moment_follows_from_the_draft() {
        assert_eq!(moment_id("a", 5), moment_id("a", 5));
        assert_eq!(moment_id("a", 5).len(), 16);
        assert_ne!(moment_id("a", 5), moment_id("a", 6));
        assert_ne!(moment_id("a", 5), moment_id("b", 5));
    }
}
