//! Runs scenarios on a Kubernetes cluster.
//!
//! ```text
//!   stage      one scenario's namespace: log, apply, await_…   ◀── start here
//!     ├─ objects            resources from YAML, and lists by label
//!     ├─ conditions         waits for conditions in a resource's status
//!     ├─ pods               pods, their machines and UIDs
//!     ├─ events             Kubernetes Events
//!     ├─ workload_checker   the application in the cluster
//!     ├─ data_types         the application with all data types
//!     ├─ deletion_auditor   checks that no pod or claim is deleted too early
//!     ├─ logs               writes the logs of all pods to files
//!     └─ evidence           saves the resources of a failed scenario
//!   fault_plan random faults, determined by a seed
//!   memory_check  whether the memory of the nodes grows
//!   machines   kill, start, cut, join
//!   chart      helm
//!   operator   requests, memory and fault points of the operator
//!   table      the results of all scenarios
//! ```

pub mod chart;
pub mod conditions;
pub mod data_types;
pub mod deletion_auditor;
pub mod events;
pub mod evidence;
pub mod fault_plan;
pub mod logs;
pub mod machines;
pub mod memory_check;
pub mod objects;
pub mod operator;
pub mod pods;
pub mod samples;
pub mod stage;
pub mod table;
pub mod workload_checker;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Api, Client, ResourceExt as _};

pub use stage::Stage;

use crate::history::guarded::UnpoisonedMutex;

/// The Kubernetes cluster that all scenarios share.
#[derive(Clone)]
pub struct Kubernetes {
    /// A client of its API server.
    pub client: Client,
    /// The machines (Kubernetes nodes) that can run pods, in order.
    pub machines: Vec<String>,
    /// The registry of the images.
    pub registry: String,
    /// The values of the last chart installation.
    installed_values: Arc<UnpoisonedMutex<Option<Vec<String>>>>,
}

impl Kubernetes {
    /// Connects to the cluster of `KUBECONFIG`, which `e2e/cluster/cluster up` starts.
    pub async fn connect() -> anyhow::Result<Self> {
        let client = Client::try_default().await.context("cannot read the Kubernetes configuration")?;
        let version = client.apiserver_version().await.context("the API server does not respond")?;
        let machines = machines::list().await?;
        eprintln!("Kubernetes {} with the machines {}", version.git_version, machines.join(", "));
        let registry = std::env::var("TRILITH_E2E_REGISTRY").unwrap_or_else(|_| "local.test".to_owned());
        Ok(Self { client, machines, registry, installed_values: Arc::default() })
    }

    /// The machine that scenarios never disturb. The operator and the workload checker run there.
    pub fn stable_machine(&self) -> anyhow::Result<&str> {
        self.machines.first().map(String::as_str).context("the cluster has no machine")
    }

    /// The storage class whose volumes can be used on every machine. An existing cluster may not have it.
    /// The default class binds volumes to their machines.
    pub async fn network_storage_class(&self) -> anyhow::Result<Option<String>> {
        let classes: Api<StorageClass> = Api::all(self.client.clone());
        Ok(classes.get_opt("network").await?.map(|class| class.name_any()))
    }

    /// The full name of an image.
    pub fn image(&self, name: &str, tag: &str) -> String {
        format!("{}/{name}:{tag}", self.registry)
    }
}

/// The root folder of the repository.
fn repository() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}
