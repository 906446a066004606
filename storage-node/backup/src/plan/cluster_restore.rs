//! What the restore of a cluster does next. What exists already is not changed.

use std::time::Duration;

use internal::restore::join;
use meta::MetaState;
use meta::reports::ObservedReports;
use meta::restores::{is_same_request, restore_progress};
use placement::TableName;
use proto::v1::{
    BackupJob, ClusterSettings, Credential, Grants, Identities, PutUserRequest, SettingUpdate, TableEntry,
    TableRestore, User,
};
use runtime::config::cluster_settings::{self, SettingValues};
use tokio::time::Instant;

/// How long a table waits for as many nodes as it has replicas. Then it gets fewer replicas.
const NODES_TIMEOUT_MS: u64 = 60_000;

/// The last progress of the restore of a cluster.
pub(crate) struct LastProgress {
    bytes: u64,
    at: Instant,
}

impl LastProgress {
    /// Begins now.
    pub(crate) fn new(now: Instant) -> Self {
        Self { bytes: 0, at: now }
    }

    /// Records how much is restored now. Returns how long there was no progress.
    pub(crate) fn record(&mut self, bytes: u64, now: Instant) -> Duration {
        if bytes > self.bytes {
            *self = Self { bytes, at: now };
        }
        now.duration_since(self.at)
    }
}

/// The state of the tables of a running restore.
#[derive(Default)]
pub(crate) struct Tables<'a> {
    /// The tables that can start now, with their saved definitions.
    pub startable: Vec<(TableName, &'a TableEntry, TableRestore)>,
    /// How much is restored.
    pub bytes: u64,
    pub problem: String,
    /// Set if the job ends. The text is empty, or the reason for its failure.
    pub end: Option<String>,
}

pub(crate) fn tables<'a>(
    job: &BackupJob,
    state: &MetaState,
    observed: &ObservedReports<'_>,
    entries: &'a [TableEntry],
    now_ms: u64,
) -> Tables<'a> {
    let can_wait = now_ms - job.started_ms < NODES_TIMEOUT_MS;
    let mut tables = Tables::default();
    let mut is_complete = true;
    let mut failures = Vec::from_iter(Some(job.failure.clone()).filter(|why| !why.is_empty()));
    for table in &job.tables {
        let Ok(name) = TableName::parse(&table.name).inspect_err(|error| failures.push(error.to_string()))
        else {
            continue;
        };
        let existing = table_named(state, &table.name).map(|entry| entry.restore.or(entry.restored));
        if existing.is_none() && table.started_ms == 0 {
            is_complete = false;
            let Some(saved) = entries.iter().find(|entry| entry.is_source_of(table)) else { continue };
            if can_wait && saved.replicas > state.serving_nodes().count() as u32 {
                tables.problem =
                    format!("table {name} has {} replicas: waiting for more nodes", saved.replicas);
            } else {
                tables.startable.push((name, saved, TableRestore { started_ms: now_ms, ..table.clone() }));
            }
        } else if existing.flatten().is_none_or(|restore| restore.started_ms != table.started_ms) {
            failures.push(format!("table {name} was dropped or created during the restore"));
        } else {
            match restore_progress(state, observed, &name) {
                None => tables.bytes += table.bytes,
                Some(progress) if progress.is_permanent => {
                    failures.push(format!("table {name}: {}", progress.problem));
                }
                Some(progress) => {
                    is_complete = false;
                    tables.bytes += progress.bytes.min(table.bytes);
                    if !progress.problem.is_empty() {
                        tables.problem = format!("table {name}: {}", progress.problem);
                    }
                }
            }
        }
    }
    Tables { end: is_complete.then(|| join(failures)), ..tables }
}

/// Continues an earlier restore of the cluster. The job fails at its end if a saved table cannot be restored,
/// or if another table has its name.
pub(crate) fn with_existing_tables(
    mut job: BackupJob,
    unrestorable: Vec<(String, String)>,
    state: &MetaState,
) -> BackupJob {
    let existing = |name: &str| table_named(state, name).map(|table| table.restore.or(table.restored));
    let mut failures = Vec::new();
    for planned in std::mem::take(&mut job.tables) {
        match existing(&planned.name) {
            None => job.tables.push(planned),
            Some(Some(earlier)) if is_same_request(&earlier, &planned) => job.tables.push(earlier),
            Some(_) => failures.push(format!("table {} exists already, and was not replaced", planned.name)),
        }
    }
    for (name, why) in unrestorable {
        // The user has chosen an earlier state of this table.
        match existing(&name).flatten().filter(|chosen| chosen.name == name) {
            Some(chosen) => {
                job.tables.push(chosen);
                job.left_out.push(why);
            }
            None => failures.push(why),
        }
    }
    BackupJob { failure: join(failures), ..job }
}

/// The requests that create a user, or add the credentials that are missing because an earlier
/// metadata leader stopped. Other users are not changed.
pub(crate) fn missing_parts(existing: Option<&User>, saved: &User) -> Vec<PutUserRequest> {
    let is_new = existing.is_none();
    let request = |credential: Option<&Credential>| PutUserRequest {
        name: saved.name.clone(),
        grants: is_new.then(|| Grants { grants: saved.grants.clone() }),
        credential: credential.cloned(),
        revoke: false,
        // Another owner would remove the secrets that the user has.
        owner: existing.unwrap_or(saved).owner.clone(),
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
pub(crate) fn missing_settings(current: &ClusterSettings, saved: &ClusterSettings) -> Vec<SettingUpdate> {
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

/// The table with a name, also while it is being restored.
fn table_named(state: &MetaState, name: &str) -> Option<TableEntry> {
    state.table_entry(state.map().table_named(&TableName::parse(name).ok()?)?.id)
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{CancelRestore, CreateTable, InitCluster, MetaCommand, NodeList, RestoreTable, ShowTable};
    use proto::v1::credential::Kind;
    use proto::v1::{BackupSource, ClusterSetting, Grant};
    use raft::testing::host::entry;
    use runtime::seams::clock;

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
            owner: "uid".to_owned(),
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
            assert!(requests.iter().all(|request| request.owner == "uid"));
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

    #[test]
    fn a_repeated_restore_of_a_cluster_continues_with_the_other_tables() {
        let planned = |name: &str, to: &str| TableRestore {
            source: Some(BackupSource::default()),
            name: name.to_owned(),
            to: to.to_owned(),
            ..TableRestore::default()
        };
        let create = |name: &str| CreateTable {
            name: name.to_owned(),
            buckets: 64,
            replicas: 1,
            partitions: vec![NodeList { nodes: vec![entry(1).node] }],
            ..CreateTable::default()
        };
        let init = InitCluster {
            cluster: vec![5_u8; 16].into(),
            first_node: Some(entry(1)),
            first_meta_replica: 1,
            settings: None,
        };
        let mut state = MetaState::default();
        for command in [
            Command::InitCluster(init),
            Command::RestoreTable(RestoreTable {
                create: Some(create("orders")),
                restore: Some(planned("orders", "monday")),
            }),
            Command::ShowTable(ShowTable { table: 1, items: Some(7) }),
            Command::CreateTable(create("default")),
            // It arrives too late.
            Command::CancelRestore(CancelRestore { table: 1 }),
        ] {
            state.apply(MetaCommand { command: Some(command) }).unwrap();
        }
        let restore = |to: &str| {
            let tables = ["customers", "default", "orders"].map(|name| planned(name, to)).to_vec();
            with_existing_tables(BackupJob { tables, ..BackupJob::default() }, Vec::new(), &state)
        };
        let again = restore("monday");
        assert!(again.tables.iter().map(|table| table.items).eq([None, Some(7)]));
        assert_eq!(again.failure, "table default exists already, and was not replaced");
        assert!(restore("tuesday").failure.contains("table orders exists already"));

        let damaged = ["orders", "customers"].map(|name| (name.to_owned(), format!("{name} is damaged")));
        let job = with_existing_tables(BackupJob::default(), damaged.to_vec(), &state);
        assert_eq!((job.left_out.concat(), job.failure), (damaged[0].1.clone(), damaged[1].1.clone()));
    }
}
