//! What the upgrade and the torture share: tables with continuous backup and users in the cluster `orders`,
//! two loads that use TLS, and their verdicts.

use anyhow::ensure;
use crds::{KVCluster, KVUser};
use e2e::kubernetes::Stage;
use e2e::kubernetes::data_types::DataTypesChecker;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::s3::S3Server;
use e2e::workload_checker::data_types::{COLLECTIONS, DOCUMENTS};

use crate::backup::credentials;

/// All tables that the loads write.
pub const TABLES: [&str; 3] = ["default", COLLECTIONS, DOCUMENTS];
/// As text, because the types of the working tree may have fields that an older release rejects.
const RESOURCES: &str = "
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata: {name: default}
spec: {cluster: orders, partitions: 8, history: {backup: Enabled}}
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata: {name: collections}
spec: {cluster: orders, partitions: 3, history: {backup: Enabled}}
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVTable
metadata: {name: documents}
spec:
  cluster: orders
  partitions: 2
  history: {backup: Enabled}
  values: {constraint: Json}
  indexes: [{name: city, path: $.city, type: String}]
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata: {name: writer}
spec: {cluster: orders, grants: [{rights: [Read, Write]}]}
---
apiVersion: kv.trilith.dev/v1beta1
kind: KVUser
metadata: {name: data-types}
spec: {cluster: orders, grants: [{rights: [Admin]}]}
";

/// The running loads.
pub struct Application {
    /// Writes the table `default` with the native client, and checks the history.
    pub checker: WorkloadChecker,
    pub data_types: DataTypesChecker,
}

/// The failures of checks that are all evaluated, because a run takes long.
#[derive(Default)]
pub struct Verdicts {
    failures: Vec<String>,
}

/// Starts a backup store beside the cluster, so that no fault affects it, and declares its Secret.
pub async fn start_store(stage: &Stage) -> anyhow::Result<S3Server> {
    let store = S3Server::start(stage.kube.test_address().await?, &std::env::temp_dir()).await?;
    stage.declare(&credentials(&store)?).await?;
    Ok(store)
}

impl Application {
    /// Creates the tables and users, and starts the loads. The cluster must have been declared.
    pub async fn start(stage: &Stage) -> anyhow::Result<Self> {
        stage.apply(RESOURCES).await?;
        stage.await_settled("orders").await?;
        stage.await_condition::<KVCluster>("orders", "Secure", "True").await?;
        stage.await_tables().await?;
        for user in ["writer", "data-types"] {
            stage.await_condition::<KVUser>(user, "Ready", "True").await?;
        }
        // The leaders of the new tables may still be moved.
        stage.await_settled("orders").await?;
        let checker = stage.start_checker_as(Some("writer"), "orders", "default").await?;
        let data_types = stage.start_data_types("data-types", "orders").await?;
        checker.await_first_write().await?;
        data_types.await_more_writes(300).await?.check()?;
        Ok(Self { checker, data_types })
    }

    /// Waits until both loads have written more, and logs their state.
    pub async fn await_more_writes(&self, stage: &Stage) -> anyhow::Result<()> {
        let native = self.checker.await_more_writes(100).await?;
        let mixed = self.data_types.await_more_writes(40).await?;
        stage.log(format_args!(
            "{} and {} writes are acknowledged, {} and {} requests have failed, {} keys differed",
            native.acknowledged,
            mixed.acknowledged,
            native.failed_requests,
            mixed.failed_requests,
            mixed.violations.len()
        ));
        Ok(())
    }

    /// Stops both loads, and records whether a write was lost. Returns the errors of failed requests.
    pub async fn stop(&self, stage: &mut Stage, verdicts: &mut Verdicts) -> Vec<String> {
        let mut errors = Vec::new();
        let history = self.checker.finish().await.map(|verdict| {
            let report = verdict.report;
            errors.extend(report.errors);
            format!(
                "{} writes, {} failed requests, longest gap {} ms",
                report.acknowledged, report.failed_requests, report.longest_gap_ms
            )
        });
        verdicts.record(stage, "history", history);
        let data_types = self.data_types.stop().await.and_then(|report| {
            report.check()?;
            errors.extend(report.errors);
            Ok(format!(
                "{} writes, {} failed requests, {} reconnects",
                report.acknowledged, report.failed_requests, report.reconnects
            ))
        });
        verdicts.record(stage, "data types", data_types);
        errors
    }
}

impl Verdicts {
    pub fn record(&mut self, stage: &mut Stage, name: &str, verdict: anyhow::Result<String>) {
        match verdict {
            Ok(result) => stage.record(name, result),
            Err(error) => {
                stage.record(name, "FAILED");
                stage.log(format_args!("{error:#}"));
                self.failures.push(format!("{name}: {error:#}"));
            }
        }
    }

    pub fn check(self) -> anyhow::Result<()> {
        ensure!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        Ok(())
    }
}
