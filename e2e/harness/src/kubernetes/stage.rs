//! A running scenario: its own namespace, and the operations on it.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::cluster::status::Survives;
use crds::{KVCluster, KVTable};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::process::Command;

use super::conditions::{HasConditions, is_settled};
use super::data_types::DataTypesChecker;
use super::deletion_auditor::DeletionAuditor;
use super::objects::MANAGER;
use super::pods::{self, Uids};
use super::workload_checker::WorkloadChecker;
use super::{Kubernetes, chart, events, objects, repository};
use crate::commands::CommandResult;
use crate::programs;
use crate::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A running scenario with its own namespace.
pub struct Stage {
    /// The cluster that it runs on.
    pub kube: Kubernetes,
    /// The namespace of the scenario.
    pub namespace: String,
    /// Measurements for the table of results.
    pub measurements: Vec<(String, String)>,
    name: &'static str,
    began: Instant,
}

impl Stage {
    /// Starts a scenario in a new namespace with the pod security standard `restricted`.
    pub async fn start(kube: Kubernetes, name: &'static str) -> anyhow::Result<Self> {
        let namespace = format!("e2e-{name}-{:04x}", rand::random::<u16>());
        let stage = Self { kube, namespace, measurements: Vec::new(), name, began: Instant::now() };
        stage.create_namespace().await?;
        stage.log(format_args!("in namespace {}", stage.namespace));
        Ok(stage)
    }

    /// Creates the namespace of the scenario.
    pub async fn create_namespace(&self) -> anyhow::Result<()> {
        let api: Api<Namespace> = Api::all(self.kube.client.clone());
        let made: Namespace = serde_json::from_value(json!({
            "metadata": {
                "name": self.namespace,
                "labels": { "pod-security.kubernetes.io/enforce": "restricted", "trilith-e2e": self.name },
            },
        }))?;
        let created = api.create(&PostParams::default(), &made).await;
        created.with_context(|| format!("cannot create the namespace {}", self.namespace))?;
        Ok(())
    }

    /// Deletes the namespace with everything in it, and creates an empty one with the same name.
    pub async fn recreate_namespace(&self) -> anyhow::Result<()> {
        self.delete_namespace().await?;
        let api: Api<Namespace> = Api::all(self.kube.client.clone());
        until_every("the namespace is deleted", POLL_INTERVAL, async || {
            ensure!(api.get_opt(&self.namespace).await?.is_none(), "it still exists");
            Ok(())
        })
        .await?;
        self.create_namespace().await
    }

    /// Logs a message with the time since the start.
    pub fn log(&self, message: impl Display) {
        eprintln!("[{} {:6.1} s] {message}", self.name, self.began.elapsed().as_secs_f64());
    }

    /// Records a measurement.
    pub fn record(&mut self, name: &str, value: impl Display) {
        self.log(format_args!("{name}: {value}"));
        self.measurements.push((name.to_owned(), value.to_string()));
    }

    /// Records the time since an event.
    pub fn record_since(&mut self, name: &str, event: Instant) {
        self.record(name, format!("{:.1} s", event.elapsed().as_secs_f64()));
    }

    /// Installs the operator with the chart's defaults unless it is installed so.
    pub async fn ensure_operator(&self) -> anyhow::Result<()> {
        chart::ensure_installed(&self.kube).await
    }

    /// Applies the resources of a YAML text.
    pub async fn apply(&self, yaml: &str) -> anyhow::Result<()> {
        objects::apply(&self.kube.client, &self.namespace, yaml).await
    }

    /// Applies a resource.
    pub async fn declare<K>(&self, resource: &K) -> anyhow::Result<()>
    where
        K: Resource<Scope = NamespaceResourceScope> + Serialize + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let params = PatchParams::apply(MANAGER).force();
        let name = resource.name_any();
        let applied = self.api::<K>().patch(&name, &params, &Patch::Apply(resource)).await;
        applied.with_context(|| format!("cannot apply {name}"))?;
        Ok(())
    }

    /// Applies a merge patch to a resource.
    pub async fn patch<K>(&self, name: &str, patch: &Value) -> anyhow::Result<()>
    where
        K: Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let patched = self.api::<K>().patch(name, &params, &Patch::Merge(patch)).await;
        patched.with_context(|| format!("cannot patch {name}"))?;
        Ok(())
    }

    /// Deletes a resource, and returns at once.
    pub async fn delete<K>(&self, name: &str) -> anyhow::Result<()>
    where
        K: Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let deleted = self.api::<K>().delete(name, &DeleteParams::default()).await;
        deleted.with_context(|| format!("cannot delete {name}"))?;
        Ok(())
    }

    /// Waits until a resource is deleted.
    pub async fn await_gone<K>(&self, name: &str) -> anyhow::Result<()>
    where
        K: Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let api = self.api::<K>();
        until_every(&format!("{name} is deleted"), POLL_INTERVAL, async || {
            let finalizers = api.get_opt(name).await?.map(|object| object.finalizers().to_vec());
            ensure!(finalizers.is_none(), "it still exists with the finalizers {finalizers:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a check of a resource succeeds.
    pub async fn await_check<K, T>(
        &self,
        description: &str,
        name: &str,
        check: impl Fn(&K) -> anyhow::Result<T>,
    ) -> anyhow::Result<T>
    where
        K: Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let api = self.api::<K>();
        until_every(&format!("{name}: {description}"), POLL_INTERVAL, async || check(&api.get(name).await?))
            .await
    }

    /// Waits until a condition has a status.
    pub async fn await_condition<K>(&self, name: &str, type_: &str, status: &str) -> anyhow::Result<()>
    where
        K: HasConditions + Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let description = format!("{} with {type_} {status}", K::KIND);
        self.await_check(&description, name, |resource: &K| resource.check_condition(type_, status)).await
    }

    /// Like [`Stage::await_condition`], with a reason and a part of the message.
    pub async fn await_reason<K>(
        &self,
        name: &str,
        (type_, status, reason, phrase): (&str, &str, &str, &str),
    ) -> anyhow::Result<()>
    where
        K: HasConditions + Resource<Scope = NamespaceResourceScope> + DeserializeOwned + Clone + Debug,
        K::DynamicType: Default,
    {
        let description = format!("{} with {type_} {status} and reason {reason}", K::KIND);
        let check = |resource: &K| resource.check_reason(type_, status, reason, phrase);
        self.await_check(&description, name, check).await
    }

    /// Waits until a cluster matches its spec and no operation is in progress.
    pub async fn await_settled(&self, name: &str) -> anyhow::Result<()> {
        self.await_check("it matches its spec, and no operation is in progress", name, is_settled).await
    }

    /// Waits until the disruption budget of a cluster requires this many ready pods.
    pub async fn await_min_available(&self, name: &str, pods: i32) -> anyhow::Result<()> {
        let what = format!("{pods} pods must stay available");
        self.await_check(&what, name, |budget: &PodDisruptionBudget| {
            let required = budget.spec.as_ref().and_then(|spec| spec.min_available.clone());
            ensure!(required == Some(IntOrString::Int(pods)), "the budget has {required:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the disruption budget of a cluster allows this many evictions.
    pub async fn await_allowed_evictions(&self, name: &str, pods: i32) -> anyhow::Result<()> {
        self.await_check(&format!("{pods} pods may be evicted"), name, |budget: &PodDisruptionBudget| {
            let allowed = budget.status.as_ref().map(|status| status.disruptions_allowed);
            ensure!(allowed == Some(pods), "the budget allows {allowed:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the status says that a cluster survives this loss, and its condition agrees.
    pub async fn await_survives(&self, name: &str, expected: Survives) -> anyhow::Result<()> {
        let is_tolerant = if expected == Survives::Nothing { "False" } else { "True" };
        self.await_check(&format!("it survives {expected:?}"), name, |cluster: &KVCluster| {
            let survives = cluster.status.as_ref().and_then(|status| status.survives);
            ensure!(survives == Some(expected), "it survives {survives:?}");
            cluster.check_condition("FaultTolerant", is_tolerant)
        })
        .await
    }

    /// Creates a cluster with a table, and starts the workload checker. Returns when both match
    /// their spec and the checker has written.
    pub async fn start_cluster(
        &self,
        cluster: &KVCluster,
        table: &KVTable,
    ) -> anyhow::Result<WorkloadChecker> {
        self.ensure_operator().await?;
        self.declare(cluster).await?;
        self.declare(table).await?;
        let cluster = cluster.name_any();
        let table = table.name_any();
        let checker = self.start_checker(&cluster, &table).await?;
        self.await_ready(&cluster, &table).await?;
        self.await_settled(&cluster).await?;
        checker.await_first_write().await?;
        Ok(checker)
    }

    /// Waits until a cluster and a table are ready.
    pub async fn await_ready(&self, cluster: &str, table: &str) -> anyhow::Result<()> {
        self.await_condition::<KVCluster>(cluster, "Ready", "True").await?;
        self.await_condition::<KVTable>(table, "Ready", "True").await
    }

    /// Waits until all tables are ready. The list is long, so it is read less often.
    pub async fn await_tables(&self) -> anyhow::Result<()> {
        until_every("all tables are ready", POLL_INTERVAL * 5, async || {
            let tables = self.api::<KVTable>().list(&ListParams::default()).await?.items;
            let ready = tables.iter().filter(|table| table.check_condition("Ready", "True").is_ok()).count();
            ensure!(ready == tables.len(), "{ready} of {} tables are ready", tables.len());
            Ok(())
        })
        .await
    }

    /// Waits until an Event about this resource contains the phrase, and returns it.
    pub async fn await_event(&self, name: &str, phrase: &str) -> anyhow::Result<String> {
        until_every(&format!("an Event about {name} contains {phrase:?}"), POLL_INTERVAL, async || {
            let lines = events::about(&self.kube.client, &self.namespace, name).await?;
            let found = lines.iter().find(|line| line.contains(phrase)).cloned();
            found.with_context(|| format!("the Events are: {}", lines.join("; ")))
        })
        .await
    }

    /// The storage pods of a cluster, ordered by name.
    pub async fn pods(&self, cluster: &str) -> anyhow::Result<Vec<Pod>> {
        let mut pods = pods::of_cluster(&self.kube.client, &self.namespace, cluster).await?;
        pods.sort_by_key(|pod| pod.name_any());
        Ok(pods)
    }

    /// The machines with storage pods of a cluster, ordered by name. Fails if a pod has none.
    pub async fn machines_of(&self, cluster: &str) -> anyhow::Result<Vec<String>> {
        let pods = self.pods(cluster).await?;
        let machines: BTreeSet<String> = pods.iter().map(pods::machine).collect::<Result<_, _>>()?;
        Ok(machines.into_iter().collect())
    }

    /// The names of the `StatefulSets` of a cluster, in order. Each node has one.
    pub async fn stateful_sets(&self, cluster: &str) -> anyhow::Result<Vec<String>> {
        let labels = ListParams::default().labels(&format!("app.kubernetes.io/instance={cluster}"));
        let sets = self.api::<StatefulSet>().list(&labels).await?;
        Ok(pods::uids(&sets.items).into_keys().collect())
    }

    /// Waits until the `StatefulSet`, the pod and the claim of a removed node are deleted.
    pub async fn await_node_deleted(&self, pod: &str) -> anyhow::Result<()> {
        self.await_gone::<StatefulSet>(pods::stateful_set(pod)?).await?;
        self.await_gone::<Pod>(pod).await?;
        self.await_gone::<PersistentVolumeClaim>(&format!("data-{pod}")).await
    }

    /// A storage pod.
    pub async fn pod(&self, name: &str) -> anyhow::Result<Pod> {
        self.api::<Pod>().get(name).await.with_context(|| format!("cannot read pod {name}"))
    }

    /// The UIDs of the storage pods of a cluster.
    pub async fn pod_uids(&self, cluster: &str) -> anyhow::Result<Uids> {
        Ok(pods::uids(&self.pods(cluster).await?))
    }

    /// Waits until every storage pod of a cluster has been replaced.
    pub async fn await_restarted(&self, cluster: &str, before: &Uids) -> anyhow::Result<()> {
        until_every("every pod has been replaced", POLL_INTERVAL, async || {
            let now = self.pod_uids(cluster).await?;
            let same = now.iter().filter(|(name, uid)| before.get(*name) == Some(*uid)).count();
            ensure!(
                same == 0 && now.len() == before.len(),
                "{same} of {} pods have not been replaced",
                now.len()
            );
            Ok(())
        })
        .await
    }

    /// The volume claims of a cluster.
    pub async fn claims(&self, cluster: &str) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
        pods::claims(&self.kube.client, &self.namespace, cluster).await
    }

    /// The folder of a pod's volume. Only on the native cluster is it a folder of this machine.
    pub async fn volume_of(&self, pod: &str) -> anyhow::Result<PathBuf> {
        let claim = self.api::<PersistentVolumeClaim>().get(&format!("data-{pod}")).await?;
        let name = claim.spec.and_then(|spec| spec.volume_name).context("the claim has no volume")?;
        let volume = Api::<PersistentVolume>::all(self.kube.client.clone()).get(&name).await?;
        Ok(volume.spec.and_then(|spec| spec.host_path).context("the volume is not a folder")?.path.into())
    }

    /// Runs `kubectl` in the scenario's namespace and in the root folder of the repository. Returns its
    /// output, or fails with its error message.
    pub async fn kubectl(&self, arguments: &str) -> anyhow::Result<String> {
        let line = format!("kubectl {arguments}");
        let mut command = Command::new("kubectl");
        command.current_dir(repository()).args(["--namespace", &self.namespace]).args(arguments.split(' '));
        let output = programs::run_to_end(&line, &mut command, b"").await?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `kubectl trilith` in the scenario's namespace, from outside the cluster as users do.
    pub async fn kubectl_trilith(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        let line = format!("kubectl trilith {}", arguments.join(" "));
        let mut command = Command::new(programs::find("trilith")?);
        command.arg0("kubectl-trilith").args(["--namespace", &self.namespace]).args(arguments);
        let output = programs::run_to_end(&line, &mut command, b"").await?;
        Ok(CommandResult::from_output(line, &output))
    }

    /// Starts the workload checker on the machine that scenarios never disturb.
    pub async fn start_checker(&self, cluster: &str, table: &str) -> anyhow::Result<WorkloadChecker> {
        self.start_checker_as(None, cluster, table).await
    }

    /// The same, with TLS and the Secret of a `KVUser` if one is given.
    pub async fn start_checker_as(
        &self,
        user: Option<&str>,
        cluster: &str,
        table: &str,
    ) -> anyhow::Result<WorkloadChecker> {
        let endpoint = format!("{cluster}.{}.svc:7400", self.namespace);
        let mut arguments = vec!["--endpoint", &endpoint, "--table", table];
        arguments.extend(user.map(|_| "--user-folder=/user"));
        let name = user.unwrap_or("workload-checker");
        self.start_checker_pod(name, self.kube.stable_machine()?, &arguments).await
    }

    /// Starts the load with all data types, with TLS and the Secret of a `KVUser`.
    pub async fn start_data_types(&self, user: &str, cluster: &str) -> anyhow::Result<DataTypesChecker> {
        let endpoint = format!("{cluster}.{}.svc:7400", self.namespace);
        let arguments = ["--data-types", "--endpoint", &endpoint, "--user-folder=/user"];
        Ok(DataTypesChecker(self.start_checker_pod(user, self.kube.stable_machine()?, &arguments).await?))
    }

    /// Starts a reader on a machine. It reads from a single node by its address.
    pub async fn start_isolated_reader(
        &self,
        machine: &str,
        address: &str,
        table: &str,
    ) -> anyhow::Result<WorkloadChecker> {
        let endpoint = SocketAddr::new(address.parse()?, 7400).to_string();
        let arguments = ["--isolated", "--endpoint", &endpoint, "--table", table];
        self.start_checker_pod("isolated-reader", machine, &arguments).await
    }

    /// If a `KVUser` has the name of the pod, its Secret is mounted.
    async fn start_checker_pod(
        &self,
        name: &str,
        machine: &str,
        arguments: &[&str],
    ) -> anyhow::Result<WorkloadChecker> {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": name },
            "spec": {
                "restartPolicy": "Never",
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "terminationGracePeriodSeconds": 1,
                "nodeSelector": { "kubernetes.io/hostname": machine },
                "securityContext": {
                    "runAsNonRoot": true,
                    "runAsUser": 10001,
                    "fsGroup": 10001,
                    "seccompProfile": { "type": "RuntimeDefault" },
                },
                "containers": [{
                    "name": "workload-checker",
                    "image": self.kube.image("trilith-workload-checker", chart::TAG),
                    "imagePullPolicy": "IfNotPresent",
                    "args": arguments,
                    "volumeMounts": [{ "name": "user", "mountPath": "/user", "readOnly": true }],
                    "ports": [{ "name": "http", "containerPort": 8080 }],
                    "readinessProbe": { "tcpSocket": { "port": "http" }, "periodSeconds": 1 },
                    "securityContext": {
                        "allowPrivilegeEscalation": false,
                        "readOnlyRootFilesystem": true,
                        "capabilities": { "drop": ["ALL"] },
                    },
                }],
                "volumes": [{
                    "name": "user",
                    "secret": { "secretName": format!("{name}-trilith"), "optional": true },
                }],
            },
        }))?;
        self.api::<Pod>()
            .create(&PostParams::default(), &pod)
            .await
            .with_context(|| format!("cannot create pod {name}"))?;
        let checker = WorkloadChecker::new(self.kube.client.clone(), &self.namespace, name);
        checker.await_pod().await?;
        Ok(checker)
    }

    /// Starts to check that no pod or claim of a cluster is deleted too early.
    pub fn start_auditor(&self, cluster: &str, checker: &WorkloadChecker) -> DeletionAuditor {
        DeletionAuditor::start(&self.kube.client, &self.namespace, cluster, checker)
    }

    pub async fn delete_namespace(&self) -> anyhow::Result<()> {
        let api: Api<Namespace> = Api::all(self.kube.client.clone());
        api.delete(&self.namespace, &DeleteParams::background()).await?;
        // A graceful shutdown is not needed any more, and the next scenario needs the resources.
        let at_once = DeleteParams::default().grace_period(0);
        self.api::<Pod>().delete_collection(&at_once, &ListParams::default()).await?;
        Ok(())
    }

    /// Waits until all clusters, tables and pods of the scenario are deleted. Kubernetes deletes
    /// the empty namespace half a minute later, which disturbs no other scenario.
    pub async fn await_empty(&self) -> anyhow::Result<()> {
        let all = ListParams::default();
        until_every(&format!("{} is empty", self.namespace), POLL_INTERVAL, async || {
            let clusters = self.api::<KVCluster>().list(&all).await?.items;
            let tables = self.api::<KVTable>().list(&all).await?.items;
            let mut left: Vec<String> =
                self.api::<Pod>().list(&all).await?.iter().map(|pod| pod.name_any()).collect();
            left.extend(
                clusters.iter().map(|cluster| format!("{} {:?}", cluster.name_any(), cluster.finalizers())),
            );
            left.extend(tables.iter().map(|table| format!("{} {:?}", table.name_any(), table.finalizers())));
            ensure!(left.is_empty(), "it still has {}", left.join(", "));
            Ok(())
        })
        .await
    }

    /// The time since the start.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// The API for a kind of resource in the scenario's namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.kube.client.clone(), &self.namespace)
    }
}
