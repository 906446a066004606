//! Measures the running operator, and stops it at fault points.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use http::Request;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::chart::{self, InstallOptions, NAMESPACE, RELEASE};
use super::{Kubernetes, pods};
use crate::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The exit status of the operator at a fault point.
const FAULT_EXIT_STATUS: i32 = 86;
/// The Lease for the leader election of the operators.
const LEASE: &str = "trilith-operator";
const SELECTOR: &str = "app.kubernetes.io/name=trilith-operator,app.kubernetes.io/component=operator";

/// Requests to the API server by verb.
pub type Requests = BTreeMap<String, u64>;

impl Kubernetes {
    /// The operator's pods.
    pub async fn operator_pods(&self) -> anyhow::Result<Vec<Pod>> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), NAMESPACE);
        Ok(api.list(&ListParams::default().labels(SELECTOR)).await?.items)
    }

    /// The operator's only pod, once it is ready and its predecessors are gone.
    pub async fn operator_pod(&self) -> anyhow::Result<Pod> {
        until_every("exactly one operator pod is ready", POLL_INTERVAL, async || {
            let mut all = self.operator_pods().await?;
            ensure!(all.len() == 1, "there are {} operator pods", all.len());
            all.pop().filter(pods::is_ready).context("the operator pod is not ready")
        })
        .await
    }

    /// The number of requests to the API server since the operator started, from its own metrics.
    pub async fn operator_requests(&self) -> anyhow::Result<Requests> {
        let name = self.operator_pod().await?.name_any();
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}:8080/proxy/metrics");
        let text = self.client.request_text(Request::get(path).body(Vec::new())?).await?;
        let counts = text.lines().filter_map(|line| {
            let (verb, count) =
                line.strip_prefix("trilith_operator_api_requests_total{verb=\"")?.split_once("\"} ")?;
            Some((verb.to_owned(), count.parse().ok()?))
        });
        Ok(counts.collect())
    }

    /// The number of writes to Trilith's custom resources by any client, from the metrics of the
    /// API server.
    pub async fn custom_resource_writes(&self) -> anyhow::Result<u64> {
        let text = self.client.request_text(Request::get("/metrics").body(Vec::new())?).await?;
        let writes = text.lines().filter(|line| {
            line.starts_with("apiserver_request_total{")
                && line.contains("group=\"kv.trilith.dev\"")
                && ["PATCH", "APPLY", "PUT", "POST"]
                    .iter()
                    .any(|verb| line.contains(&format!("verb=\"{verb}\"")))
        });
        Ok(writes.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum::<f64>() as u64)
    }

    /// The memory of the operator's pod, as its kubelet reports it.
    pub async fn operator_memory(&self) -> anyhow::Result<u64> {
        let pod = self.operator_pod().await?;
        let name = pod.name_any();
        let machine = pods::machine(&pod)?;
        let path = format!("/api/v1/nodes/{machine}/proxy/stats/summary");
        let requested = Timestamp::now();
        until_every("the kubelet reports the operator's memory", POLL_INTERVAL * 5, async || {
            let request = Request::get(path.as_str()).body(Vec::new())?;
            let summary: Value = self.client.request(request).await?;
            let all = summary.get("pods").and_then(Value::as_array).context("the summary has no pods")?;
            let is_operator =
                |other: &&Value| other.pointer("/podRef/name").and_then(Value::as_str) == Some(name.as_str());
            let memory = all.iter().find(is_operator).and_then(|own| own.get("memory"));
            let memory = memory.context("the summary has no memory usage of the operator")?;
            let measured =
                memory.get("time").and_then(Value::as_str).context("the memory usage has no time")?;
            let measured: Timestamp = measured.parse().context("the memory usage has an invalid time")?;
            ensure!(measured >= requested, "the last measurement is from {measured}, before the request");
            memory
                .get("workingSetBytes")
                .and_then(Value::as_u64)
                .context("the memory usage has no working set")
        })
        .await
    }

    /// Replaces the running operator by one that exits at a fault point.
    pub async fn set_fault(&self, fault: &str) -> anyhow::Result<()> {
        self.stop_operator().await?;
        let values = vec![
            "operator.extraEnv[0].name=TRILITH_OPERATOR_FAULT".to_owned(),
            format!("operator.extraEnv[0].value={fault}"),
        ];
        chart::install(self, &InstallOptions { folder: None, values, no_wait: true, no_hooks: true }).await
    }

    /// Stops the operator and deletes its Lease. An operator that was killed still holds the Lease,
    /// and its successor would wait until the Lease expires.
    pub async fn stop_operator(&self) -> anyhow::Result<()> {
        *self.installed_values.lock() = None;
        let deployments: Api<Deployment> = Api::namespaced(self.client.clone(), NAMESPACE);
        let scale_down = json!({ "spec": { "replicas": 0 } });
        let stopped = deployments.patch(RELEASE, &PatchParams::default(), &Patch::Merge(&scale_down)).await;
        stopped.context("cannot scale down the operator's Deployment")?;
        until_every("the operator is gone", POLL_INTERVAL, async || {
            let left = self.operator_pods().await?.len();
            ensure!(left == 0, "{left} operator pods are left");
            Ok(())
        })
        .await?;
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), NAMESPACE);
        match leases.delete(LEASE, &DeleteParams::default()).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            Err(error) => Err(error).context("cannot delete the operator's Lease"),
        }
    }

    /// Kills the operator. Kubernetes starts another one.
    pub async fn kill_operator(&self) -> anyhow::Result<()> {
        pods::kill(&self.client, NAMESPACE, &ListParams::default().labels(SELECTOR)).await
    }

    /// Waits until the operator has exited at its fault point.
    pub async fn await_fault(&self, fault: &str) -> anyhow::Result<()> {
        until_every(&format!("the operator exits at {fault}"), POLL_INTERVAL, async || {
            let pods = self.operator_pods().await?;
            let with_fault = pods.iter().filter(|pod| has_fault(pod, fault));
            let exited = with_fault.clone().any(exited_at_fault);
            ensure!(exited, "{} pods have the fault point, none exited there", with_fault.count());
            Ok(())
        })
        .await
    }
}

/// The requests between two counts. Fails if the operator was restarted in between.
pub fn requests_since(before: &Requests, now: &Requests) -> anyhow::Result<Requests> {
    let mut difference = Requests::new();
    for (verb, count) in now {
        let increase = count.checked_sub(before.get(verb).copied().unwrap_or_default());
        let increase = increase.context("the operator was restarted in between")?;
        if increase > 0 {
            difference.insert(verb.clone(), increase);
        }
    }
    Ok(difference)
}

fn has_fault(pod: &Pod, fault: &str) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables
        .any(|variable| variable.name == "TRILITH_OPERATOR_FAULT" && variable.value.as_deref() == Some(fault))
}

fn exited_at_fault(pod: &Pod) -> bool {
    pods::terminations(pod).any(|ended| ended.exit_code == FAULT_EXIT_STATUS)
}
