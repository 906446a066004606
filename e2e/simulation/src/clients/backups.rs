//! Backups and marks during the workload and its faults, and restores after them. The items of a restored
//! table are added to the history, as a read at the restored moment.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::history::History;
use e2e::limit::until_every;
use e2e::watchers;
use proto::v1::{
    AlterTableRequest, BackupSummary, DescribeTableRequest, GetJobRequest, HistorySettings,
    ListBackupsRequest, MarkBackupRequest, RestoreTableRequest, StartBackupRequest, TableOptions,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use trilith_client::{Admin, Client};

use super::expiry::EXPIRY_TOLERANCE;
use super::stage::Stage;
use super::{now_ms, transfers};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a backup or a restore may take. After an error of the store, nodes pause for up to 30 seconds.
const JOB_TIMEOUT: Duration = Duration::from_secs(45);
/// How much the clock of a partition can differ from the correct time.
const CLOCK_TOLERANCE: u64 = EXPIRY_TOLERANCE.as_nanos() as u64;
/// The longest pause between two restores during a workload.
const MAX_RESTORE_PAUSE: Duration = Duration::from_secs(2);
const NANOS_PER_MS: u64 = 1_000_000;

/// Backups of a table. All times are those of its history.
pub struct BackupWorkload<'a> {
    table: &'static str,
    history: &'a History,
    /// A time after a complete backup.
    time: Cell<Option<u64>>,
    /// The last mark.
    mark: Cell<Option<Mark>>,
}

/// A mark that was created between two times.
#[derive(Clone, Copy)]
struct Mark {
    number: u64,
    began: u64,
    ended: u64,
}

/// A restored table, and what is known about its moment.
struct RestoredState {
    request: RestoreTableRequest,
    /// The moment is between these times.
    began: u64,
    ended: u64,
    /// Whether all partitions have the same moment.
    has_one_moment: bool,
}

impl<'a> BackupWorkload<'a> {
    /// Backups of a table with this history.
    pub fn new(table: &'static str, history: &'a History) -> Self {
        Self { table, history, time: Cell::default(), mark: Cell::default() }
    }

    /// Creates backups and marks, one after the other. Never returns. Both are allowed to fail.
    pub async fn run(&self, admin: &Admin, mut random: StdRng) {
        for number in 1..u64::MAX {
            tokio::time::sleep(Duration::from_millis(random.random_range(500..3_000))).await;
            if back_up(admin).await.is_err() {
                continue;
            }
            // Earlier times may be before the first backup, by the clock of a partition.
            if self.time.get().is_none() || random.random() {
                self.time.set(Some(self.history.now() + CLOCK_TOLERANCE));
            }
            let began = self.history.now();
            if admin.mark_backup(MarkBackupRequest { name: name_of(number) }).await.is_ok() {
                self.mark.set(Some(Mark { number, began, ended: self.history.now() }));
            }
        }
    }

    /// Restores the newest backup, a time and a mark, and adds them to the history. There must be no more
    /// faults. Returns the names of the restored tables.
    pub async fn restore(&self, client: &Client) -> anyhow::Result<Vec<String>> {
        let admin = client.admin().with_deadline(JOB_TIMEOUT);
        // The date at the start of the history.
        let start_ms = now_ms() - self.history.now() / NANOS_PER_MS;
        let time_ms = self.time.get().map(|time| start_ms + time / NANOS_PER_MS);
        let newest = await_backup(&admin, time_ms.unwrap_or_default()).await?;

        let request = |name: &str| RestoreTableRequest {
            name: name.to_owned(),
            table: self.table.to_owned(),
            ..RestoreTableRequest::default()
        };
        let moment = newest.moment_ms.saturating_sub(start_ms) * NANOS_PER_MS;
        let mut states = vec![RestoredState {
            request: RestoreTableRequest { source: newest.source, ..request("newest") },
            began: moment.saturating_sub(CLOCK_TOLERANCE),
            // Without a common moment, some partitions were saved later.
            ended: self.history.now(),
            has_one_moment: newest.has_one_moment,
        }];
        states.extend(self.time.get().zip(time_ms).map(|(time, time_ms)| RestoredState {
            request: RestoreTableRequest { to: backup_store::format_time(time_ms), ..request("time") },
            began: time.saturating_sub(CLOCK_TOLERANCE),
            ended: time + CLOCK_TOLERANCE,
            has_one_moment: false,
        }));
        states.extend(self.mark.get().map(|Mark { number, began, ended }| RestoredState {
            request: RestoreTableRequest { to: name_of(number), ..request("mark") },
            began,
            ended,
            has_one_moment: true,
        }));
        for state in &states {
            let restored = admin.restore_table(state.request.clone()).await;
            restored.with_context(|| format!("cannot restore {:?}", state.request))?;
        }
        for state in &states {
            let checked = self.check(client, &admin, state).await;
            checked.with_context(|| format!("the result of {:?}", state.request))?;
        }
        Ok(states.into_iter().map(|state| state.request.name).collect())
    }

    /// Waits for a restored table, and adds its items to the history.
    async fn check(&self, client: &Client, admin: &Admin, state: &RestoredState) -> anyhow::Result<()> {
        let name = &state.request.name;
        await_restore(admin, name).await?;
        let items = watchers::contents(&client.table(name).with_deadline(JOB_TIMEOUT)).await?;
        if state.has_one_moment {
            let number = |key: &str| items.get(key).map_or(Ok(0), |(_, value)| value.parse::<u64>());
            let [withdrawals, deposits] = transfers::KEYS.map(number);
            transfers::check(withdrawals?, deposits?)?;
        }
        // The other items are not in the history.
        let items = items.into_iter().filter(|(key, _)| key.starts_with("key-"));
        let items = items.map(|(key, (version, value))| (key, (value, version)));
        self.history.record_state(state.began, state.ended, items.collect());
        Ok(())
    }
}

/// Restores the newest saved state again and again while the table is written, and collects the names of the new
/// tables. Requests are allowed to fail.
pub async fn restore_latest(stage: &Stage<'_>, admin: &Admin, table: &str, restored: &mut Vec<String>) {
    for number in 1..u64::MAX {
        tokio::time::sleep(stage.up_to(MAX_RESTORE_PAUSE)).await;
        // The end of a continuous backup adds an increment for all tables, so the next restore differs.
        if let Some(name) = restored.last().cloned() {
            let options =
                Some(TableOptions { history: Some(HistorySettings::default()), ..TableOptions::default() });
            let _ =
                admin.alter_table(AlterTableRequest { name, options, ..AlterTableRequest::default() }).await;
        }
        let name = format!("latest-{number}");
        let request = RestoreTableRequest {
            name: name.clone(),
            table: table.to_owned(),
            ..RestoreTableRequest::default()
        };
        match admin.restore_table(request).await {
            Ok(_) => {
                restored.push(name.clone());
                // The result is checked after the faults.
                let _ = await_restore(admin, &name).await;
            }
            Err(error) => stage.clients.trace.log(format_args!("{name} is not restored: {error}")),
        }
    }
}

/// Waits until a restored table is complete. Returns a date up to which it must have all writes.
pub async fn await_restore(admin: &Admin, name: &str) -> anyhow::Result<u64> {
    until_every("the restored table is complete", JOB_TIMEOUT, POLL_INTERVAL, async || {
        let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
        let described = admin.describe_table(request).await?;
        ensure!(described.restore.is_none(), "{:?}", described.restore);
        let restored = described.table.and_then(|table| table.restored).context("it was not restored")?;
        Ok(restored.time_ms.saturating_sub(CLOCK_TOLERANCE / NANOS_PER_MS))
    })
    .await
}

/// Starts a backup, or finds the running one, and waits until it is complete.
async fn back_up(admin: &Admin) -> anyhow::Result<()> {
    let started = admin.start_backup(StartBackupRequest {}).await?;
    let request = GetJobRequest { id: started.job.context("the response has no job")?.id };
    let failure = until_every("the backup ends", JOB_TIMEOUT, POLL_INTERVAL, async || {
        let response = admin.get_job(request.clone()).await?.status.unwrap_or_default();
        let job = response.job.context("the response has no job")?;
        ensure!(job.ended_ms != 0, "it is running: {}", response.problem);
        Ok(job.failure)
    });
    let failure = failure.await?;
    ensure!(failure.is_empty(), "the backup has failed: {failure}");
    Ok(())
}

/// Waits until everything up to a time can be restored. Returns the newest backup.
async fn await_backup(admin: &Admin, time_ms: u64) -> anyhow::Result<BackupSummary> {
    until_every("the changes are in the backup store", JOB_TIMEOUT, POLL_INTERVAL, async || {
        let backups = admin.list_backups(ListBackupsRequest::default()).await?.backups;
        // A later backup says nothing about the changes before its moment.
        let earlier = backups.iter().find(|backup| backup.moment_ms <= time_ms);
        let until_ms = earlier.map_or(0, |backup| backup.restorable_until_ms);
        ensure!(until_ms >= time_ms, "times can be restored up to {until_ms}, but not {time_ms}");
        backups.into_iter().next().context("there is no backup")
    })
    .await
}

fn name_of(mark: u64) -> String {
    format!("mark-{mark}")
}
