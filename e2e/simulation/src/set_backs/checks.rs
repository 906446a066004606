//! The restores of a scenario. Each one must succeed, and equal the model exactly.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit::until_every;
use e2e::watchers;
use internal::restore::LATEST;
use proto::v1::{
    BackupSource, BackupSummary, DescribeTableRequest, DropTableRequest, ListBackupsRequest,
    RestoreTableRequest, TableOptions,
};

use super::{ModelTable, POLL_INTERVAL, RestorePoint, Scenario, TIMEOUT, now_ms};

/// The name of restored tables.
const COPY: &str = "copy";
/// The time in which a table gets a backup by itself, and its changes are saved. It is less than the usual pause
/// between two automatic backups.
const PROTECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The last state of a table that a set-back removes.
pub(super) struct LostTable {
    name: &'static str,
    backup: String,
    table: ModelTable,
}

impl Scenario {
    /// The state of a table after a mark. None: it was dropped.
    pub(super) async fn newest_state(&self, name: &'static str) -> anyhow::Result<Option<LostTable>> {
        let backup = self.newest_backup().await?.source.unwrap_or_default().backup;
        Ok(self.tables.get(name).map(|table| LostTable { name, backup, table: table.clone() }))
    }

    /// Checks the newest state of a lost table, and that all others are protected without a request.
    pub(super) async fn check_newest_states(&self, lost: Option<LostTable>) -> anyhow::Result<()> {
        let backup = self.await_saved(PROTECTION_TIMEOUT).await?;
        if let Some(LostTable { name, backup, table }) = lost {
            self.check_restore(name, &backup, LATEST, &table).await?;
        }
        for (name, table) in &self.tables {
            self.check_restore(name, &backup, LATEST, table).await?;
        }
        Ok(())
    }

    /// Restores all tables to all marks and remembered times.
    pub(super) async fn check_points(&self) -> anyhow::Result<()> {
        for RestorePoint { to, tables } in &self.points {
            for (name, table) in tables {
                self.check_restore(name, "", to, table).await?;
            }
        }
        Ok(())
    }

    /// Waits until the newest backup restores all tables up to now, and returns its id.
    pub(super) async fn await_saved(&self, timeout: Duration) -> anyhow::Result<String> {
        let time_ms = now_ms();
        until_every("all tables are saved", timeout, POLL_INTERVAL, async || {
            let source = self.newest_backup().await?.source;
            let backups =
                self.admin().list_backups(ListBackupsRequest { source: source.clone() }).await?.backups;
            for name in self.tables.keys() {
                let saved =
                    backups.iter().flat_map(|backup| &backup.tables).find(|table| table.name == *name);
                ensure!(saved.is_some_and(|saved| saved.restorable_until_ms > time_ms), "{name}: {saved:?}");
            }
            Ok(source.unwrap_or_default().backup)
        })
        .await
    }

    pub(super) async fn newest_backup(&self) -> anyhow::Result<BackupSummary> {
        let backups = self.admin().list_backups(ListBackupsRequest::default()).await?.backups;
        backups.into_iter().next().context("there is no backup")
    }

    async fn check_restore(
        &self,
        name: &str,
        backup: &str,
        to: &str,
        expected: &ModelTable,
    ) -> anyhow::Result<()> {
        self.log(format_args!("restore {name}, backup {backup:?}, to {to}"));
        let request = RestoreTableRequest {
            name: COPY.to_owned(),
            table: name.to_owned(),
            source: Some(BackupSource { backup: backup.to_owned(), ..BackupSource::default() }),
            to: to.to_owned(),
            ..RestoreTableRequest::default()
        };
        self.admin().restore_table(request).await?;
        let entry = until_every("the restore of the table ends", TIMEOUT, POLL_INTERVAL, async || {
            let request = DescribeTableRequest { name: COPY.to_owned(), ..DescribeTableRequest::default() };
            let described = self.admin().describe_table(request).await?;
            ensure!(described.restore.is_none(), "{:?}", described.restore);
            Ok(described.table.unwrap_or_default())
        })
        .await?;
        let items = watchers::contents(&self.client.table(COPY).with_deadline(TIMEOUT)).await?;
        let items = items.into_iter().filter(|(key, _)| key.starts_with("key-"));
        let found = ModelTable {
            items: items.map(|(key, (_, value))| (key, value)).collect(),
            max_rate: TableOptions::of(&entry).max_rate(),
        };
        ensure!(found == *expected, "{name} is restored to {to} as {found:?}, but was {expected:?}");
        self.admin().drop_table(DropTableRequest { name: COPY.to_owned() }).await?;
        Ok(())
    }
}
