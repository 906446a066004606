//! Copies the logs of all pods to files while the pods run. Kubernetes deletes a pod's log with the
//! pod, and the logs of replaced pods are the ones that explain a failure.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures::{AsyncBufReadExt as _, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::api::LogParams;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use tokio::task::JoinSet;

/// The length of the UID prefix that distinguishes pods of the same name.
const UID_PREFIX_LENGTH: usize = 8;

/// Background tasks that copy the logs of some namespaces. Dropping this stops them.
#[derive(Debug)]
pub struct LogCollector {
    _writers: JoinSet<()>,
}

impl LogCollector {
    /// Starts to copy: one file for each run of each container.
    pub fn start(client: &Client, namespaces: &[&str], folder: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create the folder {}", folder.display()))?;
        let mut writers = JoinSet::new();
        for namespace in namespaces {
            writers.spawn(write_all(Api::namespaced(client.clone(), namespace), folder.to_owned()));
        }
        Ok(Self { _writers: writers })
    }
}

/// One run of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ContainerRun {
    pod: String,
    uid: String,
    container: String,
    restarts: i32,
}

impl ContainerRun {
    fn file_name(&self) -> String {
        let uid: String = self.uid.chars().take(UID_PREFIX_LENGTH).collect();
        format!("{}.{uid}.{}.{}.log", self.pod, self.container, self.restarts)
    }
}

async fn write_all(api: Api<Pod>, folder: PathBuf) {
    let mut begun = BTreeSet::new();
    let mut writers = JoinSet::new();
    let mut events = Box::pin(watcher(api.clone(), watcher::Config::default()).default_backoff());
    while let Some(event) = events.next().await {
        let Ok(Event::Apply(pod) | Event::InitApply(pod)) = event else { continue };
        for run in runs(&pod) {
            if begun.insert(run.clone()) {
                writers.spawn(write(api.clone(), run, folder.clone()));
            }
        }
    }
}

/// The containers of a pod that have been started.
fn runs(pod: &Pod) -> Vec<ContainerRun> {
    let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let begun = statuses.filter(|status| {
        status.state.as_ref().is_some_and(|state| state.running.is_some() || state.terminated.is_some())
    });
    begun
        .map(|status| ContainerRun {
            pod: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            container: status.name.clone(),
            restarts: status.restart_count,
        })
        .collect()
}

/// Copies the log until the container ends. Errors are ignored, so that they do not hide the
/// original failure.
async fn write(api: Api<Pod>, run: ContainerRun, folder: PathBuf) {
    let params = LogParams { container: Some(run.container.clone()), follow: true, ..LogParams::default() };
    let Ok(log) = api.log_stream(&run.pod, &params).await else { return };
    let Ok(mut file) = File::create(folder.join(run.file_name())) else { return };
    let mut lines = Box::pin(log.lines());
    while let Ok(Some(line)) = lines.try_next().await {
        if writeln!(file, "{line}").is_err() {
            return;
        }
    }
}
