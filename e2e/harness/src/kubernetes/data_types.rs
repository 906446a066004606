//! Controls the load with all data types in the cluster: see [`crate::workload_checker::data_types`].

use std::time::Duration;

use anyhow::{anyhow, ensure};
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::workload_checker::WorkloadChecker;
use crate::TIMEOUT;
use crate::until::{poll, until_every};
use crate::workload_checker::data_types::DataTypesReport;
use crate::workload_checker::data_types::memory::NodeMemory;
use crate::workload_checker::data_types::restore::{Comparison, RestorePoint};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A restore may have to read the changes of hours.
const RESTORE_TIMEOUT: Duration = Duration::from_mins(10);

/// A workload checker that was started with `--data-types`.
pub struct DataTypesChecker(pub(super) WorkloadChecker);

impl DataTypesChecker {
    pub async fn report(&self) -> anyhow::Result<DataTypesReport> {
        self.call("report", &()).await
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn await_more_writes(&self, more: u64) -> anyhow::Result<DataTypesReport> {
        let target = self.report().await?.acknowledged + more;
        until_every(&format!("{more} more writes of all data types"), POLL_INTERVAL, async || {
            let report = self.report().await?;
            ensure!(report.acknowledged >= target, "{report:?}");
            Ok(report)
        })
        .await
    }

    /// Stops the load, and verifies all keys once more.
    pub async fn stop(&self) -> anyhow::Result<DataTypesReport> {
        self.call("stop", &()).await
    }

    /// The memory of the nodes that respond.
    pub async fn memory(&self) -> anyhow::Result<Vec<NodeMemory>> {
        self.call("memory", &()).await
    }

    /// Creates a backup while the load is paused.
    pub async fn back_up(&self) -> anyhow::Result<RestorePoint> {
        self.call("back-up", &()).await
    }

    /// The present state of tables. No client may write to them any more.
    pub async fn present_state(&self, tables: &[&str]) -> anyhow::Result<RestorePoint> {
        until_every("the tables are read", POLL_INTERVAL, async || self.call("present-state", &tables).await)
            .await
    }

    /// Restores a state under other names. Fails if it differs.
    pub async fn check_restore(&self, point: &RestorePoint) -> anyhow::Result<Comparison> {
        let restored = poll("the tables are restored", RESTORE_TIMEOUT, POLL_INTERVAL, async || {
            self.call::<Comparison>("restore", point).await
        });
        let comparison = restored.await?;
        comparison.check()?;
        Ok(comparison)
    }

    async fn call<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> anyhow::Result<T> {
        let result: Result<T, String> =
            self.0.request(Method::POST, path, serde_json::to_vec(body)?, TIMEOUT).await?;
        result.map_err(|error| anyhow!(error))
    }
}
