//! Labels and selectors of a cluster's objects. They contain no version, because selectors are
//! immutable.

use std::collections::BTreeMap;

use crds::annotations::POOL;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::runtime::caches::INSTANCE;
use crate::runtime::objects::MANAGER;

/// The label for the component of an object.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// The component of pods and of all other objects of a pool.
pub const STORAGE: &str = "storage";
/// The component of preflight pods. No Service and no disruption budget selects them.
pub const PREFLIGHT: &str = "preflight";
/// The component of the headless Service, which the `ServiceMonitor` selects.
pub const NODES: &str = "nodes";

/// A set of labels.
pub type Labels = BTreeMap<String, String>;

fn labels<const N: usize>(pairs: [(&str, &str); N]) -> Labels {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

/// The labels of all objects of a cluster.
pub fn of_cluster(cluster: &str) -> Labels {
    labels([
        ("app.kubernetes.io/name", "trilith"),
        (INSTANCE, cluster),
        ("app.kubernetes.io/managed-by", MANAGER),
    ])
}

/// The labels of a pool's pods, `StatefulSet` and claims.
pub fn of_pool(cluster: &str, pool: &str) -> Labels {
    let mut all = of_cluster(cluster);
    all.extend(labels([(COMPONENT, STORAGE), (POOL, pool)]));
    all
}

/// The selector for the pods of a cluster.
pub fn pods(cluster: &str) -> Labels {
    labels([("app.kubernetes.io/name", "trilith"), (INSTANCE, cluster), (COMPONENT, STORAGE)])
}

/// The selector for the pods of a pool.
pub fn pods_of_pool(cluster: &str, pool: &str) -> Labels {
    let mut all = pods(cluster);
    all.insert(POOL.to_owned(), pool.to_owned());
    all
}

/// The label selector for the pods of several pools, as in a list request.
pub fn query_of_pools(cluster: &str, pools: &[String]) -> String {
    format!("{},{POOL} in ({})", query(&pods(cluster)), pools.join(","))
}

/// The selector for the headless Service.
pub fn nodes_service(cluster: &str) -> Labels {
    labels([("app.kubernetes.io/name", "trilith"), (INSTANCE, cluster), (COMPONENT, NODES)])
}

/// Converts labels to a selector.
pub fn selector(labels: Labels) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

/// Formats labels as the selector of a list request.
pub fn query(labels: &Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join(",")
}
