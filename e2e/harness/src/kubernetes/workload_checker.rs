//! Controls the workload checker in the cluster: see [`crate::workload_checker`].

use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::{Method, Request};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use serde::de::DeserializeOwned;

use super::pods;
use crate::TIMEOUT;
use crate::until::until_every;
use crate::workload_checker::bulk::{IndexCount, IndexQuery, Load};
use crate::workload_checker::random_items::{ITEM_BYTES, RandomItems};
use crate::workload_checker::report::{ClusterReport, CounterValue, IsolatedReaderReport, Report, Verdict};

/// How long a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of random items that one request writes or verifies.
const RANDOM_ITEMS_PER_REQUEST: u64 = 2_048;

/// A workload checker in the cluster.
#[derive(Clone)]
pub struct WorkloadChecker {
    client: Client,
    namespace: String,
    pod: String,
}

impl WorkloadChecker {
    /// The workload checker in a pod.
    pub fn new(client: Client, namespace: &str, pod: &str) -> Self {
        Self { client, namespace: namespace.to_owned(), pod: pod.to_owned() }
    }

    /// The current report.
    pub async fn report(&self) -> anyhow::Result<Report> {
        self.request(Method::GET, "report", Vec::new(), REQUEST_TIMEOUT).await
    }

    /// Starts a new measurement of gaps, and returns the report up to now.
    pub async fn reset_gaps(&self) -> anyhow::Result<Report> {
        self.request(Method::POST, "reset-gaps", Vec::new(), REQUEST_TIMEOUT).await
    }

    /// The state of the cluster as its nodes report it.
    pub async fn cluster(&self) -> anyhow::Result<ClusterReport> {
        self.request(Method::GET, "cluster", Vec::new(), REQUEST_TIMEOUT).await
    }

    /// Runs an operation, and fails if a partition lacks a replica in the meantime.
    pub async fn while_fully_replicated(
        &self,
        operation: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let watch = async {
            let mut ticks = tokio::time::interval(Duration::from_millis(100));
            loop {
                ticks.tick().await;
                let cluster = self.cluster().await?;
                // A removed node starts again without a cluster, and may respond until its pod is deleted.
                if cluster.cluster.is_empty() {
                    continue;
                }
                // The count in the status would not do: a new leader reports its followers as late at first.
                let is_alive = |id: &String| cluster.nodes.iter().any(|node| node.id == *id && node.alive);
                let mut replicas = cluster.partitions.iter().map(|partition| &partition.nodes);
                let is_complete = replicas.all(|nodes| nodes.len() >= 3 && nodes.iter().all(is_alive));
                ensure!(is_complete, "replicas are missing: {cluster:?}");
            }
        };
        tokio::select! {
            result = operation => result,
            result = watch => result,
        }
    }

    /// The number of replicas that the planner would move until the cluster is balanced, starting
    /// from its current state.
    pub async fn planned_moves(&self) -> anyhow::Result<usize> {
        self.request(Method::GET, "planned-moves", Vec::new(), REQUEST_TIMEOUT).await
    }

    /// The observations of an isolated reader.
    pub async fn observations(&self) -> anyhow::Result<IsolatedReaderReport> {
        self.request(Method::GET, "observations", Vec::new(), REQUEST_TIMEOUT).await
    }

    /// The observations that were stale.
    pub async fn stale(&self, observations: &[CounterValue]) -> anyhow::Result<Vec<CounterValue>> {
        self.request(Method::POST, "stale", serde_json::to_vec(observations)?, REQUEST_TIMEOUT).await
    }

    /// Writes many items into a table.
    pub async fn load(&self, load: &Load) -> anyhow::Result<()> {
        self.request(Method::POST, "load", serde_json::to_vec(load)?, 3 * TIMEOUT).await
    }

    /// Writes this much data that cannot be compressed into a table.
    pub async fn write_random(&self, table: &str, mebibytes: usize) -> anyhow::Result<()> {
        self.request_random("write-random", table, mebibytes).await
    }

    /// Checks every item that [`WorkloadChecker::write_random`] has written.
    pub async fn verify_random(&self, table: &str, mebibytes: usize) -> anyhow::Result<()> {
        self.request_random("verify-random", table, mebibytes).await
    }

    /// Counts the items that an index finds, and those that it should find.
    pub async fn count_by_index(&self, question: &IndexQuery) -> anyhow::Result<IndexCount> {
        self.request(Method::POST, "count-by-index", serde_json::to_vec(question)?, TIMEOUT).await
    }

    /// Waits for the first acknowledged write.
    pub async fn await_first_write(&self) -> anyhow::Result<Report> {
        until_every("the workload checker has written", POLL_INTERVAL, async || {
            let report = self.report().await?;
            ensure!(
                report.first_write_at.is_some(),
                "the first write fails: {}",
                report.waiting.unwrap_or_default()
            );
            Ok(report)
        })
        .await
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn await_more_writes(&self, more: u64) -> anyhow::Result<Report> {
        let before = self.report().await?.acknowledged;
        until_every(&format!("{more} more writes"), POLL_INTERVAL, async || {
            let report = self.report().await?;
            ensure!(
                report.acknowledged >= before + more,
                "{} are acknowledged",
                report.acknowledged - before
            );
            Ok(report)
        })
        .await
    }

    /// Stops the workload and checks its history: no acknowledged write may be lost, and no read
    /// may have been stale.
    pub async fn finish(&self) -> anyhow::Result<Verdict> {
        let verdict: Verdict = self.request(Method::POST, "finish", Vec::new(), TIMEOUT).await?;
        ensure!(
            verdict.is_clean(),
            "the workload checker found: {} {}",
            verdict.violations.join("\n  "),
            verdict.check_error.as_deref().unwrap_or_default()
        );
        ensure!(verdict.report.acknowledged > 0, "the workload checker wrote nothing: {verdict:?}");
        Ok(verdict)
    }

    /// Like [`WorkloadChecker::finish`], but also fails if a request failed.
    pub async fn finish_without_failures(&self) -> anyhow::Result<Verdict> {
        let verdict = self.finish().await?;
        ensure!(
            verdict.report.failed_requests == 0,
            "{} requests failed: {}",
            verdict.report.failed_requests,
            verdict.report.errors.join("\n  ")
        );
        Ok(verdict)
    }

    /// Waits until the pod is ready.
    pub async fn await_pod(&self) -> anyhow::Result<Pod> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.namespace);
        until_every("the workload checker is ready", POLL_INTERVAL, async || {
            let pod = api.get(&self.pod).await?;
            ensure!(pods::is_ready(&pod), "its pod is not ready");
            Ok(pod)
        })
        .await
    }

    async fn request_random(&self, path: &str, table: &str, mebibytes: usize) -> anyhow::Result<()> {
        let count = ((mebibytes as u64) << 20) / ITEM_BYTES;
        for first in (0..count).step_by(RANDOM_ITEMS_PER_REQUEST as usize) {
            let numbers = first..count.min(first + RANDOM_ITEMS_PER_REQUEST);
            let body = serde_json::to_vec(&RandomItems { table: table.to_owned(), numbers })?;
            self.request::<()>(Method::POST, path, body, TIMEOUT).await?;
        }
        Ok(())
    }

    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> anyhow::Result<T> {
        let url = format!("/api/v1/namespaces/{}/pods/{}:8080/proxy/{path}", self.namespace, self.pod);
        let request = Request::builder().method(method).uri(url).body(body)?;
        let response = tokio::time::timeout(timeout, self.client.request_text(request)).await;
        let response = response.with_context(|| format!("{} does not respond to {path}", self.pod))?;
        let response = response.with_context(|| format!("{} failed to handle {path}", self.pod))?;
        serde_json::from_str(&response).with_context(|| format!("{} returned {response:?}", self.pod))
    }
}
