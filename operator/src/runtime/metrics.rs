//! The metrics of the operator, in the text format of Prometheus.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crds::KVClusterStatus;
use crds::cluster::status::Survives;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::dataplane::NamespacedName;

/// The metrics of the operator. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics {
    requests: Counters,
    reconciles: Counters,
    errors: Counters,
    steps: Counters,
    leading: Gauge,
    clusters: Clusters,
    registry: Arc<Registry>,
}

/// Counters that differ in one label.
type Counters = Family<[(&'static str, String); 1], Counter>;

/// The status of each cluster.
#[derive(Debug, Clone, Default)]
struct Clusters(Arc<Mutex<BTreeMap<NamespacedName, KVClusterStatus>>>);

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        // The registry appends `_total` to the names of counters, and a full stop to descriptions.
        let mut counters = |name, help| {
            let counters = Counters::default();
            registry.register(name, help, counters.clone());
            counters
        };
        let requests =
            counters("trilith_operator_api_requests", "Requests to the Kubernetes API server, by verb");
        let reconciles = counters("trilith_operator_reconciles", "Reconciles, by kind of resource");
        let errors = counters("trilith_operator_reconcile_errors", "Failed reconciles, by kind of resource");
        let steps = counters("trilith_operator_steps", "Executed steps, by name");
        let leading = Gauge::default();
        let clusters = Clusters::default();
        registry.register(
            "trilith_operator_is_leader",
            "Whether this replica is the leader",
            leading.clone(),
        );
        registry.register_collector(Box::new(clusters.clone()));
        Self { requests, reconciles, errors, steps, leading, clusters, registry: Arc::new(registry) }
    }
}

impl Metrics {
    /// Counts a request to the API server. The verb is the HTTP method, or WATCH.
    pub fn request(&self, method: &str, query: Option<&str>) {
        let watches = query.is_some_and(|query| query.contains("watch=true"));
        count(&self.requests, "verb", if watches { "WATCH" } else { method });
    }

    /// Counts a reconcile of a kind.
    pub fn reconcile(&self, kind: &str) {
        count(&self.reconciles, "kind", kind);
    }

    /// Counts a failed reconcile.
    pub fn error(&self, kind: &str) {
        count(&self.errors, "kind", kind);
    }

    /// Counts an executed step.
    pub fn step(&self, step: &str) {
        count(&self.steps, "step", step);
    }

    /// Sets whether this replica is the leader.
    pub fn leading(&self, leading: bool) {
        self.leading.set(leading.into());
    }

    /// Sets the status of a cluster.
    pub fn cluster(&self, key: &NamespacedName, status: &KVClusterStatus) {
        self.clusters.0.lock().insert(key.clone(), status.clone());
    }

    /// Removes a deleted cluster.
    pub fn forget(&self, key: &NamespacedName) {
        self.clusters.0.lock().remove(key);
    }

    /// All metrics as text.
    pub fn render(&self) -> String {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(&mut text, &self.registry);
        text
    }
}

fn count(counters: &Counters, label: &'static str, value: &str) {
    counters.get_or_create(&[(label, value.to_owned())]).inc();
}

impl Collector for Clusters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_conditions(&mut encoder)?;
        self.encode_survives(&mut encoder)
    }
}

impl Clusters {
    fn encode_survives(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Whether all partitions keep a majority after the loss of any one machine, or zone.";
        let mut gauges =
            encoder.encode_descriptor("trilith_operator_cluster_survives", help, None, MetricType::Gauge)?;
        for (NamespacedName { namespace, name }, status) in self.0.lock().iter() {
            let Some(survives) = status.survives else { continue };
            for (loss, needed) in [("machine", Survives::Machine), ("zone", Survives::Zone)] {
                let labels = [("cluster_namespace", namespace.as_str()), ("cluster", name), ("loss", loss)];
                gauges.encode_family(&labels)?.encode_gauge(&i64::from(survives >= needed))?;
            }
        }
        Ok(())
    }

    fn encode_conditions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Conditions of clusters: 1 is True, 0 is False, -1 is Unknown.";
        let mut gauges =
            encoder.encode_descriptor("trilith_operator_cluster_condition", help, None, MetricType::Gauge)?;
        for (NamespacedName { namespace, name }, KVClusterStatus { conditions, .. }) in self.0.lock().iter() {
            for Condition { type_, reason, status, .. } in conditions {
                let holds = match status.as_str() {
                    "True" => 1,
                    "False" => 0,
                    _ => -1,
                };
                let labels = [
                    ("cluster_namespace", namespace),
                    ("cluster", name),
                    ("type", type_),
                    ("reason", reason),
                ];
                gauges.encode_family(&labels)?.encode_gauge(&holds)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn renders_counters_and_conditions() {
        let metrics = Metrics::default();
        metrics.request("GET", Some("labelSelector=a&watch=true"));
        metrics.request("PATCH", None);
        metrics.request("PATCH", None);
        metrics.leading(true);
        let key = NamespacedName { namespace: "shop".to_owned(), name: "orders".to_owned() };
        let condition = |type_: &str, status: &str, reason: &str| Condition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
            message: String::new(),
            observed_generation: None,
        };
        let conditions =
            vec![condition("Ready", "False", "Rolling"), condition("Available", "Unknown", "Unreachable")];
        let survives = Some(Survives::Machine);
        metrics.cluster(&key, &KVClusterStatus { conditions, survives, ..KVClusterStatus::default() });
        // The order of series is random.
        let text = metrics.render();
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        insta::assert_snapshot!(lines.join("\n"));
    }
}
