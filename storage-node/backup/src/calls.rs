//! The admin calls for backups. Only the start of a job is recorded; the
//! [`super::job_driver`] and the nodes do the work.

use std::time::Duration;

use backup_store::{BackupError, Catalog, IncrementLog, Inventory, Store, StoreUrl};
use control::meta_leader::not_leader;
use futures::StreamExt as _;
use futures::future::join_all;
use internal::meta_command::Command;
use internal::restore::LATEST;
use internal::{BackupManifest, StartJob};
use meta::{MetaState, status};
use placement::{ClusterId, TableName};
use proto::failure;
use proto::v1::{
    BackupJob, BackupSource, BackupSummary, BackupTableSummary, CheckBackupStoreRequest,
    CheckBackupStoreResponse, DeleteBackupRequest, DeleteBackupResponse, Failure, GetJobRequest,
    GetJobResponse, ListBackupsRequest, ListBackupsResponse, MarkBackupRequest, MarkBackupResponse, Reason,
    StartBackupRequest, StartBackupResponse, TableEntry, VerifyBackupRequest, VerifyBackupResponse,
    backup_job,
};
use runtime::seams::{clock, random, threads};

use super::jobs::new_backup;
use super::verification::VerifiedPart;
use super::{Backups, mount};

/// The maximum number of backups in a list.
const MAX_LISTED_BACKUPS: usize = 1_000;
/// After this time, a list no longer searches in the increments of each backup.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// How long a call verifies files. Clients repeat a call after three seconds.
const VERIFY_TIME: Duration = Duration::from_secs(2);
/// The number of increments that are verified at the same time.
const VERIFIED_INCREMENTS: usize = 8;
/// How long a node may take to check a store.
const CHECK_TIMEOUT: Duration = Duration::from_millis(2_500);

impl Backups {
    pub async fn get_job(&self, request: GetJobRequest) -> Result<GetJobResponse, Failure> {
        let state = self.meta.state().await?;
        let replaced = self.monitor.replaced_job();
        let mut jobs = state.job().into_iter().chain(&replaced).chain(state.restore_tests());
        let job = jobs.find(|job| job.id == request.id).cloned().ok_or_else(|| {
            let message = format!("job {:?} is neither running nor the last one", request.id);
            Failure::new(Reason::NotFound, message)
        })?;
        Ok(GetJobResponse { status: Some(self.progress.of(job)) })
    }

    pub async fn start_backup(&self, _: StartBackupRequest) -> Result<StartBackupResponse, Failure> {
        let running_backup = |state: &MetaState| {
            let job = state.running_job().filter(|job| job.kind() == backup_job::Kind::Backup)?;
            Some(StartBackupResponse { job: Some(job.clone()), already: true })
        };
        let state = self.meta.state().await?;
        if let Some(running) = running_backup(&state) {
            return Ok(running);
        }
        let store = self.backup_store(&state).ok_or_else(no_store)?;
        let cluster = state.cluster().ok_or_else(not_leader)?;
        match self.start_job(new_backup(cluster, &store, self.clocks.now_ms())).await {
            // An automatic or scheduled backup can have started at the same time.
            Err(failure) => self.meta.applied_state().and_then(|state| running_backup(&state)).ok_or(failure),
            Ok(job) => Ok(StartBackupResponse { job: Some(job), already: false }),
        }
    }

    pub async fn list_backups(&self, request: ListBackupsRequest) -> Result<ListBackupsResponse, Failure> {
        let source = request.source.unwrap_or_default();
        let deadline = clock::now() + SEARCH_TIME;
        let (catalog, store) = self.find_catalog(&source).await?;
        let mut inventory = Inventory::read(&catalog).await.map_err(to_failure)?;
        if inventory.ids().is_empty() {
            let url = store.parse().map_err(invalid)?;
            mount::check(&*self.meta.state().await?, &url).map_err(to_failure)?;
        }
        let is_single = !source.backup.is_empty();
        let ids = inventory.ids().iter().take(MAX_LISTED_BACKUPS).cloned();
        let ids = if is_single { vec![source.backup] } else { ids.collect() };
        let mut manifests = catalog.manifests(ids);
        let mut backups = Vec::new();
        while let Some((id, manifest)) = manifests.next().await {
            let mut backup = match manifest {
                Ok(manifest) => {
                    let can_search = backups.is_empty() || clock::now() < deadline;
                    summary(&mut inventory, &manifest, can_search).await.map_err(to_failure)?
                }
                Err(error) if is_single || !error.is_permanent() => return Err(to_failure(error)),
                // The others must be listed even if this one cannot be read.
                Err(error) => BackupSummary { damage: error.to_string(), ..BackupSummary::default() },
            };
            backup.tables.retain(|_| is_single);
            backups.push(BackupSummary { source: Some(catalog.source(store.clone(), &id)), ..backup });
        }
        self.with_jobs(backups, store).await
    }

    /// Adds the jobs and schedules of the cluster, and the last restore test of each backup.
    async fn with_jobs(
        &self,
        mut backups: Vec<BackupSummary>,
        store: String,
    ) -> Result<ListBackupsResponse, Failure> {
        let state = self.meta.state().await?;
        for backup in &mut backups {
            let mut tests = state.restore_tests().iter();
            backup.last_test = tests.find(|test| test.source == backup.source).cloned();
        }
        let progress = |job: Option<&BackupJob>| job.map(|job| self.progress.of(job.clone()));
        let job = progress(state.job());
        let test = progress(state.restore_tests().first());
        let config = self.stores.config();
        let schedule = config.backup_schedule.as_ref().map_or_default(ToString::to_string);
        let test_schedule = config.backup_test_schedule.as_ref().map_or_default(ToString::to_string);
        Ok(ListBackupsResponse { backups, job, test, store, schedule, test_schedule })
    }

    pub async fn verify_backup(&self, request: VerifyBackupRequest) -> Result<VerifyBackupResponse, Failure> {
        let deadline = clock::now() + VERIFY_TIME;
        let (catalog, source, manifest) = self.find_backup(request.source.unwrap_or_default()).await?;
        let files =
            manifest.tables.iter().flat_map(|table| table.files.iter().map(move |file| (table, file)));
        let files: Vec<_> = files.collect();
        // An increment counts as a file.
        let mut log = IncrementLog::read(&catalog).await.map_err(to_failure)?;
        let increments: Vec<u64> = log.since(&manifest).await.map_err(to_failure)?.collect();
        let total_files = files.len() + increments.len();
        let mut verified = total_files.min(request.after_files as usize);
        let mut damages = Vec::new();
        for (table, file) in files.iter().skip(verified) {
            let part = VerifiedPart::File((*file).clone());
            let result = self.verification.verify(&catalog, &source, part, deadline).await;
            match result {
                None => break,
                Some(Ok(())) => {}
                Some(Err(error)) if error.is_permanent() => {
                    let name = table.entry.as_ref().map_or_default(|entry| entry.name.as_str());
                    let first = file.first_bucket;
                    let last = file.last_bucket;
                    damages.push(format!("table {name}, buckets {first} to {last}: {error}"));
                }
                Some(Err(error)) => return Err(to_failure(error)),
            }
            verified += 1;
        }
        while let Some(rest) = verified.checked_sub(files.len()).and_then(|done| increments.get(done..)) {
            // The last ones are verified one by one: the next call may find more.
            let count = if rest.len() < VERIFIED_INCREMENTS { 1 } else { VERIFIED_INCREMENTS };
            let Some((first, last)) = rest.first().zip(rest.get(count - 1)) else { break };
            let part = VerifiedPart::Increments(*first..=*last);
            let result = self.verification.verify(&catalog, &source, part, deadline).await;
            match result {
                None => break,
                Some(Ok(())) => {}
                Some(Err(error)) if error.is_permanent() => {
                    damages.push(format!("changes since the backup: {error}"));
                }
                Some(Err(error)) => return Err(to_failure(error)),
            }
            verified += count;
        }
        if !damages.is_empty() || verified == total_files {
            self.monitor.check_soon();
        }
        Ok(VerifyBackupResponse {
            files: verified as u32,
            total_files: total_files as u32,
            damages,
            source: Some(source),
        })
    }

    pub async fn delete_backup(&self, request: DeleteBackupRequest) -> Result<DeleteBackupResponse, Failure> {
        if request.id.is_empty() {
            return Err(failure::invalid("the request has no id of a backup"));
        }
        let state = self.meta.state().await?;
        let store = self.stores.open(&self.backup_store(&state).ok_or_else(no_store)?).map_err(to_failure)?;
        let catalog = Catalog::new(store, state.cluster().ok_or_else(not_leader)?);
        let files = catalog.files().await.map_err(to_failure)?;
        // An interrupted deletion can have left only data files.
        let has_files = files.iter().any(|path| path.split('/').nth(1) == Some(&request.id));
        if !has_files && !catalog.ids().await.map_err(to_failure)?.contains(&request.id) {
            return Err(to_failure(BackupError::NotFound(format!("backup {:?}", request.id))));
        }
        let fence = async {
            let obstacle = deletion_obstacle(&*self.meta.state().await?, &request.id);
            obstacle.map_or(Ok(vec![request.id.as_str()]), |why| Err(failure::rejected(why)))
        };
        catalog.delete_fenced(fence).await.map_err(to_failure)??;
        self.monitor.check_soon();
        Ok(DeleteBackupResponse {})
    }

    pub async fn mark_backup(&self, request: MarkBackupRequest) -> Result<MarkBackupResponse, Failure> {
        // A mark has the characters of a table's name, so it is never a time.
        let name = TableName::parse(&request.name).ok().filter(|_| !request.name.is_empty());
        let name = name.ok_or_else(|| {
            failure::invalid("the name of a mark can only have letters, digits, `.`, `_` and `-`")
        })?;
        if name.as_str() == LATEST {
            return Err(failure::invalid(
                "`latest` means the newest saved state: give the mark another name",
            ));
        }
        let marked = self.increments.mark(name.as_str()).await;
        if marked.as_ref().is_err_and(|failure| failure.reason() == Reason::BackupNotReady) {
            self.monitor.expedite_backup();
        }
        marked?;
        Ok(MarkBackupResponse {})
    }

    pub async fn check_backup_store(
        &self,
        request: CheckBackupStoreRequest,
    ) -> Result<CheckBackupStoreResponse, Failure> {
        let url: StoreUrl = request.store.parse().map_err(invalid)?;
        let is_folder = url.location().scheme() == "file";
        let folder = url.location().to_file_path().ok().filter(|_| is_folder);
        let state = self.meta.state().await?;
        let nodes = self.meta.view().alive();
        // In a folder, each node checks a subfolder of its own. This node must see all of them.
        let mut checks = Vec::with_capacity(nodes.len());
        for node in nodes {
            let subfolder = format!("check-{}", random::uuid());
            let store = match &folder {
                Some(_) => format!("{}/{subfolder}", url.to_string().trim_end_matches('/')),
                None => url.to_string(),
            };
            checks.push((
                node,
                folder.as_ref().map(|folder| folder.join(subfolder)),
                CheckBackupStoreRequest { store },
            ));
        }
        let mut calls = Vec::with_capacity(checks.len());
        for (node, _, request) in &checks {
            calls.push(self.node_calls.call(*node, request, CHECK_TIMEOUT));
        }
        let responses = join_all(calls).await;
        let lacks_encryption = responses.iter().flatten().any(|response| response.lacks_encryption);
        let mut problems = Vec::new();
        for ((node, subfolder, _), response) in checks.into_iter().zip(responses) {
            let found = response.map_or_else(|failure| vec![failure.message], |response| response.problems);
            let is_usable = found.is_empty();
            let name = state.name_of(node);
            problems.extend(found.into_iter().map(|problem| format!("{name}: {problem}")));
            let Some(subfolder) = subfolder else { continue };
            let is_shared = threads::blocking(move || {
                let exists = subfolder.is_dir();
                // The check has left an empty folder. If it cannot be removed, it does no harm.
                let _ = std::fs::remove_dir_all(&subfolder);
                exists
            });
            if !is_shared.await && is_usable {
                problems.push(format!(
                    "{name}: its folder is not that of {}: all nodes must share one folder, for example with NFS",
                    state.name_of(self.node_calls.node)
                ));
            }
        }
        Ok(CheckBackupStoreResponse { problems, lacks_encryption })
    }

    pub(crate) async fn start_job(&self, job: BackupJob) -> Result<BackupJob, Failure> {
        self.meta.propose(Command::StartJob(StartJob { job: Some(job.clone()) })).await?;
        Ok(job)
    }

    /// The store of this cluster. A change of the setting counts at once, although this node applies it a
    /// moment later.
    fn backup_store(&self, state: &MetaState) -> Option<StoreUrl> {
        let report = status::settings_report(&self.meta.view().observed(), self.node_calls.node);
        let is_overridden = report.overridden.iter().any(|name| name == "backup_store");
        let setting = state.settings().settings.iter().find(|setting| setting.name == "backup_store");
        match setting.filter(|_| !is_overridden) {
            Some(setting) => setting.value.parse().ok(),
            None => self.stores.url(),
        }
    }

    /// The folder of a cluster in a store, and the URL of the store. That of another cluster is only used if
    /// the request names it or its store.
    pub(crate) async fn find_catalog(&self, source: &BackupSource) -> Result<(Catalog, String), Failure> {
        let (store, url) = self.open_store(source).await?;
        let own = Catalog::new(store.clone(), self.meta.state().await?.cluster().ok_or_else(not_leader)?);
        let is_unnamed = source.cluster.is_empty() && source.cluster_name.is_empty();
        if is_unnamed && (source.store.is_empty() || !own.ids().await.map_err(to_failure)?.is_empty()) {
            return Ok((own, url));
        }
        let found = find_cluster(&store, source).await?.or(is_unnamed.then_some(own));
        Ok((found.ok_or_else(no_backup)?, url))
    }

    /// The store of a request, and its URL.
    pub(crate) async fn open_store(&self, source: &BackupSource) -> Result<(Store, String), Failure> {
        let url = match source.store.as_str() {
            "" => self.backup_store(&*self.meta.state().await?).ok_or_else(no_store)?,
            store => store.parse().map_err(invalid)?,
        };
        Ok((self.stores.open(&url).map_err(to_failure)?, url.to_string()))
    }

    /// Reads a backup. All fields of the returned source are set.
    pub(crate) async fn find_backup(
        &self,
        source: BackupSource,
    ) -> Result<(Catalog, BackupSource, BackupManifest), Failure> {
        let (catalog, store) = self.find_catalog(&source).await?;
        let manifest = catalog.manifest(&source.backup).await;
        let manifest = manifest.inspect_err(|_| self.monitor.check_soon()).map_err(to_failure)?;
        let id = manifest.source.clone().unwrap_or_default().backup;
        let source = catalog.source(store, &id);
        Ok((catalog, source, manifest))
    }
}

/// The cluster that a request names, or else the only one in a store.
pub(crate) async fn find_cluster(store: &Store, source: &BackupSource) -> Result<Option<Catalog>, Failure> {
    if source.cluster.is_empty() {
        return Box::pin(Catalog::find(store, &source.cluster_name)).await.map_err(to_failure);
    }
    if !source.cluster_name.is_empty() {
        return Err(failure::invalid("`source.cluster_name` cannot be set with `source.cluster`"));
    }
    let cluster = ClusterId::from_bytes(&source.cluster);
    let cluster = cluster.ok_or_else(|| failure::invalid("a cluster id must have 16 bytes"))?;
    Ok(Some(Catalog::new(store.clone(), cluster)))
}

/// Whether the running restore test needs a backup.
pub(crate) fn is_tested(state: &MetaState, id: &str) -> bool {
    let source = state.running_test().and_then(|test| test.source.as_ref());
    source.is_some_and(|source| source.backup == id)
}

/// A table that is being restored from a backup, but not for a restore test.
pub(crate) fn restored_from(state: &MetaState, id: &str) -> Option<TableEntry> {
    let mut tables = state.map().tables.keys().filter_map(|table| state.table_entry(*table));
    tables.find(|entry| {
        let restore = entry.restore.as_ref().filter(|restore| restore.test.is_empty());
        let source = restore.and_then(|from| from.source.as_ref());
        source.is_some_and(|source| source.backup == id)
    })
}

/// Why a backup cannot be deleted now.
fn deletion_obstacle(state: &MetaState, id: &str) -> Option<String> {
    if let Some(job) = state.running_job() {
        return Some(format!("the job {} is still running: wait until it ends", job.id));
    }
    if is_tested(state, id) {
        return Some("a restore test of this backup is running: wait until it ends".to_owned());
    }
    let restored = restored_from(state, id)?;
    Some(format!("table {} is being restored from this backup: wait until it is complete", restored.name))
}

/// A backup with its tables, but without its source.
async fn summary(
    inventory: &mut Inventory,
    manifest: &BackupManifest,
    can_search: bool,
) -> Result<BackupSummary, BackupError> {
    let mut tables = Vec::new();
    let mut damage = inventory.damage_in(&manifest.tables);
    for table in &manifest.tables {
        let (until_ms, found) = match can_search {
            true => inventory.restorable_until(manifest, table).await?,
            false => (inventory.restorable_until_newest(table).await?, None),
        };
        damage = damage.or(found);
        tables.push(BackupTableSummary {
            name: table.entry.as_ref().map_or_default(|entry| entry.name.clone()),
            items: table.files.iter().map(|file| file.items).sum(),
            bytes: table.files.iter().map(|file| file.bytes).sum(),
            restorable_until_ms: until_ms.unwrap_or_default(),
        });
    }
    let times = tables.iter().map(|table| table.restorable_until_ms);
    Ok(BackupSummary {
        moment_ms: manifest.moment_ms,
        has_one_moment: manifest.has_one_moment,
        items: tables.iter().map(|table| table.items).sum(),
        bytes: tables.iter().map(|table| table.bytes).sum(),
        // After damage, the time must hold for all tables.
        restorable_until_ms: if damage.is_some() { times.min() } else { times.max() }.unwrap_or_default(),
        damage: damage.unwrap_or_default(),
        tables,
        ..BackupSummary::default()
    })
}

pub(crate) fn no_backup() -> Failure {
    to_failure(BackupError::NotFound("backup".to_owned()))
}

fn no_store() -> Failure {
    failure::rejected("this cluster has no backup store: set one with `trilith backup store URL`")
}

pub(crate) fn invalid(error: impl std::error::Error) -> Failure {
    failure::invalid(error.to_string())
}

pub(crate) fn to_failure(error: BackupError) -> Failure {
    let reason = match error {
        BackupError::NotFound(_) => Reason::NotFound,
        BackupError::Exists(_) => Reason::AlreadyExists,
        BackupError::Damaged { .. }
        | BackupError::Plain(_)
        | BackupError::Store { .. }
        | BackupError::Options(_)
        | BackupError::Newer { .. }
        | BackupError::NotRestorable(_)
        | BackupError::Key(_) => Reason::FailedPrecondition,
    };
    Failure::new(reason, error.to_string())
}
