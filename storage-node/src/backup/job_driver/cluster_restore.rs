//! The restore of a whole cluster: users, settings, and then one table after the other. What exists
//! already is not changed.

use std::time::Duration;

use backup_store::{BackupError, Catalog, Inventory, SavedMetadata};
use placement::TableName;
use proto::restore::join;
use proto::v1::meta_command::Command;
use proto::v1::{
    BackupJob, ChangeSettings, ClusterSettings, Credential, Grants, Identities, PutUserRequest,
    SettingUpdate, TableEntry, TableRestore, User, Users,
};
use state_machine::meta::{MetaState, restores};
use tokio::time::Instant;

use super::{JobDriver, Problem, Step};
use crate::backup::restore_calls::{restore_command, table_named};
use crate::config::cluster_settings::{self, SettingValues};
use crate::control::meta_leader::ALIVE_TIMEOUT;
use crate::seams::clock;

/// How long a table waits for as many nodes as it has replicas. Then it gets fewer replicas.
const NODES_TIMEOUT_MS: u64 = 60_000;

/// A running restore of a cluster.
pub struct ClusterRestore {
    id: String,
    /// The definitions of its tables.
    entries: Vec<TableEntry>,
}

/// The last progress of the restore of a cluster.
pub struct LastProgress {
    bytes: u64,
    at: Instant,
}

impl LastProgress {
    /// Begins now.
    pub fn new(now: Instant) -> Self {
        Self { bytes: 0, at: now }
    }

    /// Records how much is restored now. Returns how long there was no progress.
    pub fn record(&mut self, bytes: u64, now: Instant) -> Duration {
        if bytes > self.bytes {
            *self = Self { bytes, at: now };
        }
        now.duration_since(self.at)
    }
}

impl JobDriver {
    /// Does the next step of the restore of a cluster.
    pub(super) async fn restore_cluster(
        &mut self,
        job: &BackupJob,
        state: &MetaState,
    ) -> Result<Step, Problem> {
        let source = job.source.clone().unwrap_or_default();
        let restore = match self.restore.take().filter(|restore| restore.id == job.id) {
            Some(restore) => restore,
            None => {
                let catalog = self.open(&source)?;
                let (metadata, entries) = match Box::pin(read_definitions(&catalog, job)).await {
                    Err(error) if error.is_permanent() => return Ok(Step::End(error.to_string())),
                    definitions => definitions?,
                };
                // The order matters: with the settings, security can become required.
                self.restore_users(state, metadata.users).await?;
                self.restore_settings(job, state, &metadata.settings).await?;
                ClusterRestore { id: job.id.clone(), entries }
            }
        };
        let step = self.restore_tables(job, state, &restore.entries).await?;
        self.restore = Some(restore);
        Ok(step)
    }

    async fn restore_users(&self, state: &MetaState, users: Users) -> Result<(), Problem> {
        let existing = state.users_message().unwrap_or_default().users;
        // An identity belongs to one user.
        let is_free = |identity: &Credential| !existing.iter().any(|user| user.identities.contains(identity));
        // The token issuer is not restored: it may be that of another Kubernetes cluster.
        for mut saved in users.users {
            saved.identities.retain(is_free);
            let existing = existing.iter().find(|user| user.name == saved.name);
            for request in missing_parts(existing, &saved) {
                self.meta.propose(Command::PutUser(request)).await?;
            }
        }
        Ok(())
    }

    async fn restore_settings(
        &self,
        job: &BackupJob,
        state: &MetaState,
        saved: &ClusterSettings,
    ) -> Result<(), Problem> {
        let now_ms = self.now_ms(state, job);
        let settings = missing_settings(state.settings(), saved);
        if settings.is_empty() {
            return Ok(());
        }
        let by = format!("restore of backup {}", job.source.clone().unwrap_or_default().backup);
        let change = ChangeSettings { settings, by, at_ms: now_ms, ..ChangeSettings::default() };
        self.meta.propose(Command::ChangeSettings(change)).await?;
        Ok(())
    }

    /// Starts to restore the next table, or waits for those that are being restored.
    async fn restore_tables(
        &self,
        job: &BackupJob,
        state: &MetaState,
        entries: &[TableEntry],
    ) -> Result<Step, Problem> {
        let now_ms = self.now_ms(state, job);
        let can_wait = now_ms - job.started_ms < NODES_TIMEOUT_MS;
        let view = self.meta.view();
        let (mut bytes, mut problem) = (0, String::new());
        let (mut is_complete, mut has_started) = (true, false);
        let mut failures: Vec<String> =
            Some(job.failure.clone()).filter(|why| !why.is_empty()).into_iter().collect();
        for table in &job.tables {
            let name = TableName::parse(&table.name).map_err(|error| Problem(error.to_string()))?;
            let existing = table_named(state, &table.name).map(|entry| entry.restore.or(entry.restored));
            if existing.is_none() && table.started_ms == 0 {
                is_complete = false;
                // The places of the next table depend on those of this one.
                let Some(saved) = entries.iter().find(|entry| entry.table == table.table && !has_started)
                else {
                    continue;
                };
                if can_wait && saved.replicas > state.serving_nodes().count() as u32 {
                    problem = format!("table {name} has {} replicas: waiting for more nodes", saved.replicas);
                    continue;
                }
                match self
                    .start_table(state, &name, saved, TableRestore { started_ms: now_ms, ..table.clone() })
                    .await
                {
                    Ok(()) => has_started = true,
                    Err(Problem(why)) => problem = format!("table {name}: {why}"),
                }
            } else if existing.flatten().is_none_or(|restore| restore.started_ms != table.started_ms) {
                failures.push(format!("table {name} was dropped or created during the restore"));
            } else {
                match restores::restore_progress(state, &view.observed(), &name) {
                    None => bytes += table.bytes,
                    Some(progress) if progress.is_permanent => {
                        failures.push(format!("table {name}: {}", progress.problem));
                    }
                    Some(progress) => {
                        is_complete = false;
                        bytes += progress.bytes.min(table.bytes);
                        if !progress.problem.is_empty() {
                            problem = format!("table {name}: {}", progress.problem);
                        }
                    }
                }
            }
        }
        let total_bytes = job.tables.iter().map(|table| table.bytes).sum();
        self.progress.update(job, |known| {
            (known.bytes, known.total_bytes, known.problem) = (bytes, total_bytes, problem);
        });
        Ok(match (is_complete, has_started) {
            (true, _) => Step::End(join(failures)),
            (false, true) => Step::Next,
            (false, false) => Step::Wait,
        })
    }

    async fn start_table(
        &self,
        state: &MetaState,
        name: &TableName,
        saved: &TableEntry,
        restore: TableRestore,
    ) -> Result<(), Problem> {
        self.meta.wait_for_reports(state, clock::now() + ALIVE_TIMEOUT).await;
        self.meta.propose(restore_command(&self.meta, state, name, saved, restore)?).await?;
        Ok(())
    }
}

/// Reads the users and settings, and the definitions of the tables that are not started yet.
async fn read_definitions(
    catalog: &Catalog,
    job: &BackupJob,
) -> Result<(SavedMetadata, Vec<TableEntry>), BackupError> {
    let backup = catalog.manifest(&job.source.clone().unwrap_or_default().backup).await?;
    let increment = if job.increment > 0 { Some(catalog.increment(job.increment).await?) } else { None };
    let metadata = SavedMetadata::new(&backup, increment.as_ref());
    let (mut inventory, mut entries) = (Inventory::read(catalog).await?, Vec::new());
    for table in job.tables.iter().filter(|table| table.started_ms == 0) {
        entries.push(inventory.entry(table, &metadata).await?);
    }
    Ok((metadata, entries))
}

/// The requests that create a user, or add the credentials that are missing because an earlier
/// metadata leader stopped. Other users are not changed.
fn missing_parts(existing: Option<&User>, saved: &User) -> Vec<PutUserRequest> {
    let is_new = existing.is_none();
    let request = |credential: Option<&Credential>| PutUserRequest {
        name: saved.name.clone(),
        grants: is_new.then(|| Grants { grants: saved.grants.clone() }),
        credential: credential.cloned(),
        revoke: false,
        owner: String::new(),
        max_rate: is_new.then_some(saved.max_rate),
        identities: is_new.then(|| Identities { identities: saved.identities.clone() }),
    };
    // The newest credential is the first one, and the last one to be added.
    let missing = match existing {
        None if saved.credentials.is_empty() => return vec![request(None)],
        None => saved.credentials.as_slice(),
        Some(user) if user.credentials.is_empty() => &[],
        Some(user) => saved.credentials.strip_suffix(user.credentials.as_slice()).unwrap_or_default(),
    };
    missing.iter().rev().map(|credential| request(Some(credential))).collect()
}

/// The saved settings that are not set. Those that an object declares come from that object, but the
/// security mode is never lowered for lack of one. The new cluster may be a copy, so it gets no backups.
fn missing_settings(current: &ClusterSettings, saved: &ClusterSettings) -> Vec<SettingUpdate> {
    let mut values: SettingValues =
        current.settings.iter().map(|set| (set.name.clone(), set.value.clone())).collect();
    let mut missing = Vec::new();
    for setting in saved.settings.iter().filter(|set| set.declared_in.is_empty() || set.name == "security") {
        if ["backup_store", "backup_name"].contains(&setting.name.as_str())
            || values.contains_key(&setting.name)
        {
            continue;
        }
        values.insert(setting.name.clone(), setting.value.clone());
        if cluster_settings::check(&values).is_err() {
            tracing::warn!(setting = setting.name, "a setting cannot be restored");
            values.remove(&setting.name);
            continue;
        }
        missing.push(SettingUpdate { name: setting.name.clone(), value: Some(setting.value.clone()) });
    }
    missing
}

#[cfg(test)]
mod tests {
    use proto::v1::credential::Kind;
    use proto::v1::{ClusterSetting, Grant};

    use super::*;

    fn token(byte: u8) -> Credential {
        Credential { kind: Some(Kind::TokenSha256(vec![byte; 32].into())) }
    }

    fn user(credentials: &[u8]) -> User {
        let credentials = credentials.iter().map(|byte| token(*byte)).collect();
        let identities = vec![Credential { kind: Some(Kind::CertificateName("ann.test".to_owned())) }];
        User {
            name: "ann".to_owned(),
            grants: vec![Grant::default()],
            credentials,
            max_rate: 7,
            identities,
            ..User::default()
        }
    }

    #[test]
    fn only_a_restore_without_progress_ends() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let start = clock::now();
        let mut progress = LastProgress::new(start);
        assert_eq!(progress.record(5, start + 20 * HOUR), Duration::ZERO);
        // A damaged file is read again and again.
        assert_eq!(progress.record(3, start + 30 * HOUR), 10 * HOUR);
        assert_eq!(progress.record(5, start + 40 * HOUR), 20 * HOUR);
        assert_eq!(progress.record(6, start + 41 * HOUR), Duration::ZERO);
    }

    #[test]
    fn a_user_gets_all_credentials_in_their_order_and_is_not_changed_later() {
        let added = |existing: Option<&User>, saved: &User| {
            let requests = missing_parts(existing, saved);
            let is_new = existing.is_none();
            assert!(requests.iter().all(|request| request.grants.is_some() == is_new));
            assert!(requests.iter().all(|request| request.max_rate == is_new.then_some(7)));
            assert!(requests.iter().all(|request| request.identities.is_some() == is_new));
            requests.into_iter().map(|request| request.credential).collect::<Vec<_>>()
        };
        let saved = user(&[2, 1]);
        assert_eq!(added(None, &saved), [Some(token(1)), Some(token(2))]);
        assert_eq!(added(None, &user(&[])), [None]);
        assert_eq!(added(Some(&user(&[1])), &saved), [Some(token(2))], "the driver was stopped in between");
        assert!(added(Some(&saved), &saved).is_empty());
        assert!(added(Some(&user(&[3, 2])), &saved).is_empty(), "the user has a new secret");
        assert!(added(Some(&user(&[])), &saved).is_empty(), "all secrets were revoked");
    }

    #[test]
    fn only_settings_that_are_not_set_and_not_declared_are_restored() {
        let settings = |all: &[(&str, &str, &str)]| ClusterSettings {
            version: 1,
            settings: all
                .iter()
                .map(|(name, value, declared_in)| ClusterSetting {
                    name: (*name).to_owned(),
                    value: (*value).to_owned(),
                    declared_in: (*declared_in).to_owned(),
                    ..ClusterSetting::default()
                })
                .collect(),
        };
        let current = settings(&[("max_connections", "5", "")]);
        let saved = settings(&[
            ("backup_store", "file:///old", ""),
            ("max_connections", "9", ""),
            ("not_a_setting", "1", ""),
            ("scan_page_items", "7", "KVCluster shop/orders"),
            ("security", "required", "KVCluster shop/orders"),
            ("slow_operation", "1s", ""),
        ]);
        let missing = missing_settings(&current, &saved);
        assert!(missing.iter().map(|setting| &setting.name).eq(["security", "slow_operation"]));
    }
}
