//! Conditions that may delay backups and marks, but must not prevent them. The model has only the keys that begin
//! with `key-`: the others are load.

use std::time::Duration;

use anyhow::ensure;
use e2e::limit::until_every;
use placement::BucketCount;
use proto::v1::StartBackupRequest;
use rand::RngExt as _;
use trilith_client::PutOptions;

use super::{BUCKETS, Hardship, KEYS, POLL_INTERVAL, Scenario, TIMEOUT, now_ms};
use crate::backup_store::StoreFault;

const SLOW_STORE_BYTES_PER_SECOND: u64 = 10_000;
/// The slow store needs more time for these values than one increment has.
const BACKLOG_VALUES: usize = 50;
const BACKLOG_VALUE_BYTES: usize = 8_000;
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(150);
/// Longer than the history is kept, and than the interval of its trimming.
const STORE_OUTAGE: Duration = Duration::from_secs(6);

impl Scenario {
    pub(super) async fn endure(&mut self, hardship: Hardship) -> anyhow::Result<()> {
        let name = self.any_table()?;
        match hardship {
            Hardship::SlowNetwork => self.take_moments_during_writes(name).await,
            Hardship::SlowStore => self.save_backlog(name).await,
            Hardship::MergeWithoutStore => self.merge_without_store(name).await,
        }
    }

    async fn take_moments_during_writes(&mut self, name: &'static str) -> anyhow::Result<()> {
        self.reshape(name, 3).await?;
        let table = self.client.table(name).with_deadline(TIMEOUT);
        let write = async |number: u32| -> anyhow::Result<()> {
            loop {
                table.put(format!("load-{number}"), "1", PutOptions::default()).await?;
            }
        };
        let moments = async {
            self.mark().await?;
            let started = self.admin().start_backup(StartBackupRequest {}).await?.job.unwrap_or_default();
            let backup = until_every("the backup is complete", TIMEOUT, POLL_INTERVAL, async || {
                let newest = self.newest_backup().await?;
                ensure!(newest.moment_ms >= started.started_ms, "{newest:?}");
                Ok(newest)
            });
            ensure!(backup.await?.has_one_moment, "the backup has several moments");
            Ok(())
        };
        tokio::select! {
            biased;
            result = moments => result,
            result = futures::future::try_join_all((0..8).map(write)) => result.map(drop),
        }
    }

    async fn save_backlog(&mut self, name: &'static str) -> anyhow::Result<()> {
        self.setup.store.set_fault(Some(StoreFault::Refused));
        let table = self.client.table(name).with_deadline(TIMEOUT);
        for _ in 0..BACKLOG_VALUES {
            let mut value = vec![0_u8; BACKLOG_VALUE_BYTES];
            self.random.fill(&mut value[..]);
            table.put("load", value, PutOptions::default()).await?;
        }
        table.delete("load", None).await?;
        self.write(name).await?;
        self.remember_time().await;
        self.setup.store.set_fault(Some(StoreFault::Throttled(SLOW_STORE_BYTES_PER_SECOND)));
        self.await_saved(BACKLOG_TIMEOUT).await?;
        self.setup.store.set_fault(None);
        self.mark().await
    }

    /// The surviving partition has the higher revision, and only the absorbed one has unsaved changes.
    async fn merge_without_store(&mut self, name: &'static str) -> anyhow::Result<()> {
        self.reshape(name, 2).await?;
        let buckets = BucketCount::new(BUCKETS)?;
        let is_lower = |key: &String| u32::from(buckets.bucket_of_key(key.as_bytes()).0) < BUCKETS / 2;
        let (lower, upper): (Vec<_>, Vec<_>) = (0..KEYS).map(|key| format!("key-{key}")).partition(is_lower);
        for key in lower.iter().cycle().take(2 * KEYS as usize) {
            self.put(name, key.clone(), now_ms().to_string()).await?;
        }
        // The nodes learn of an increment with the next one.
        self.mark().await?;
        self.setup.store.set_fault(Some(StoreFault::Refused));
        for key in upper {
            self.put(name, key, now_ms().to_string()).await?;
        }
        self.remember_time().await;
        self.reshape(name, 1).await?;
        // A hibernating partition would not trim its history.
        let table = self.client.table(name).with_deadline(TIMEOUT);
        for _ in 0..STORE_OUTAGE.as_millis() / POLL_INTERVAL.as_millis() {
            table.put("load", "1", PutOptions::default()).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.setup.store.set_fault(None);
        self.mark().await
    }
}
