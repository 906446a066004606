//! The documented ways to say where the nodes of a pool run.

use std::fmt;

use serde_json::{Value, json};

use super::machines::{GENERATION, RACK, SLOTS, TAINT};

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Each has a first form, which allows all machines, and a changed one, with which nodes have to leave the old
/// machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// The default spread. Its change is a smaller volume.
    Default,
    Selector,
    NodeAffinity,
    PodAffinity,
    AntiAffinity,
    Spread,
    Tolerations,
    Resources,
}

impl Placement {
    pub const ALL: [Self; 8] = [
        Self::Default,
        Self::Selector,
        Self::NodeAffinity,
        Self::PodAffinity,
        Self::AntiAffinity,
        Self::Spread,
        Self::Tolerations,
        Self::Resources,
    ];

    /// The only pool of a cluster.
    pub fn pool(self, cluster: &str, class: &str, is_changed: bool) -> Value {
        let size = if self == Self::Default && !is_changed { "2Gi" } else { "1Gi" };
        let mut pool = json!({
            "name": "main",
            "storage": { "size": size, "storageClassName": class },
            "resources": { "requests": { "cpu": "50m", "memory": "512Mi" } },
            "podTemplate": { "spec": self.pod(cluster, is_changed) },
        });
        if self == Self::Resources {
            pool["resources"]["limits"] = json!({ SLOTS: if is_changed { "2" } else { "1" } });
        }
        pool
    }

    fn pod(self, cluster: &str, is_changed: bool) -> Value {
        let own = json!({ "matchLabels": { "app.kubernetes.io/instance": cluster } });
        let generations: &[&str] = if is_changed { &["new"] } else { &["old", "new"] };
        let allowed =
            json!({ "matchExpressions": [{ "key": GENERATION, "operator": "In", "values": generations }] });
        let mut pod = match self {
            Self::Default | Self::Tolerations | Self::Resources => json!({}),
            Self::Selector if is_changed => json!({ "nodeSelector": { GENERATION: "new" } }),
            Self::Selector => json!({ "nodeSelector": { "kubernetes.io/os": "linux" } }),
            Self::NodeAffinity => {
                json!({ "affinity": { "nodeAffinity": { REQUIRED: { "nodeSelectorTerms": [allowed] } } } })
            }
            Self::PodAffinity => {
                let term = json!({ "topologyKey": HOST, "labelSelector": allowed });
                json!({ "affinity": { "podAffinity": { REQUIRED: [term] } } })
            }
            Self::AntiAffinity => {
                let mut terms = vec![json!({ "topologyKey": ZONE, "labelSelector": own })];
                let old =
                    json!({ "topologyKey": HOST, "labelSelector": { "matchLabels": { GENERATION: "old" } } });
                terms.extend(is_changed.then_some(old));
                json!({ "affinity": { "podAntiAffinity": { REQUIRED: terms } } })
            }
            Self::Spread => {
                let constraints = [ZONE, if is_changed { RACK } else { HOST }].map(|topology| {
                    json!({
                        "maxSkew": 1,
                        "topologyKey": topology,
                        "whenUnsatisfiable": "DoNotSchedule",
                        "labelSelector": own,
                    })
                });
                json!({ "topologySpreadConstraints": constraints })
            }
        };
        if self != Self::Tolerations || !is_changed {
            pod["tolerations"] = json!([{ "key": TAINT, "operator": "Exists" }]);
        }
        pod
    }

    /// The number of nodes that the changed form allows on the old machines.
    pub fn max_on_old_machines(self) -> usize {
        match self {
            Self::Default => 3,
            Self::Spread => 1,
            _ => 0,
        }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
