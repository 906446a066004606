//! The certificates of the nodes, for clients and for each other. The operator creates and renews them,
//! unless the spec names Secrets.
//!
//! ```text
//!     NAME-clients-ca, or a declared Secret ──▶ clients.rs  ──▶ NAME-clients-tls ──▶ nodes and users
//!     NAME-peers-ca, or a declared Secret   ──▶ rollover.rs ──▶ NAME-peers-tls   ──▶ nodes and operator
//! ```
//!
//! On request, the operator replaces a CA on the left at once. Before a CA expires, it does so in three
//! renewals of the certificate that it signs:
//!
//! ```text
//!     trusted    old  ──▶  old, new  ──▶  new, old  ──▶  new
//!     signs      old       old            new            new
//! ```
//!
//! So clients have two months to get a CA before it signs.
//!
//! Kubernetes updates the files of a Secret in a pod within about two minutes. An annotation of the pod makes
//! it do so at once.
//!
//! This file reads and writes the Secrets. The decisions are in [`plan`].

use std::fmt;
use std::sync::Arc;

use crds::KVCluster;
use crds::annotations::{ROTATE_CLIENTS_CA, ROTATE_PEERS_CA};
use crds::cluster::{Retention, Security};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Api, Resource, ResourceExt};
use serde_json::json;

use super::objects::inheritance::inherit;
use super::objects::{labels, names};
use super::validate::declared_certificates;
use crate::context::{CertificateSecrets, Context, Data, ReadSecret};
use crate::dataplane::{BadCertificate, ClusterView, PeerTls};
use crate::reconciler::Pass;
use crate::runtime::caches;
use crate::runtime::objects::{self, ObjectError};

mod authority;
mod clients;
mod distribution;
mod hosts;
mod plan;
mod rollover;
#[cfg(test)]
mod tests;

use authority::Authority;
use clients::{DISTRIBUTED_AT, Gate, PUBLISHED_AT};
use plan::{Inputs, Plan, ROLLOVER_INTERVAL_SECONDS, Step};

/// The key of the trusted CAs in a Secret.
pub const AUTHORITIES: &str = "ca.crt";
/// The key of the certificate.
pub const CERTIFICATE: &str = "tls.crt";
/// The key of its private key.
pub const KEY: &str = "tls.key";
/// On a pod: the checksum of the certificates between nodes that it should have. A change makes Kubernetes
/// update the files of the pod.
pub const PEERS_CHECKSUM: &str = "kv.trilith.dev/peers-checksum";
/// On a pod: the same for the certificate for clients.
pub const CLIENTS_CHECKSUM: &str = "kv.trilith.dev/clients-checksum";
/// How often the Secrets of a cluster are read, in seconds. They are not watched, because the operator
/// may not list Secrets.
const READ_INTERVAL_SECONDS: i64 = 600;
/// The number of plans in one reconcile: a new CA, the four steps for clients, and one that finds the end.
const MAX_ROUNDS: usize = 6;

/// What a certificate is for. It is also the name of its folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The nodes show it to clients.
    Clients,
    /// The nodes show it to each other.
    Peers,
}

/// The Secrets of a cluster, which are read again if that is due.
pub async fn observe(pass: &Pass<'_>, cluster: &KVCluster) -> CertificateSecrets {
    let context = pass.context;
    let now = pass.now.as_second();
    let known = context.certificates.lock().get(&pass.cluster).cloned();
    let security = &cluster.spec.security;
    let read_for = (cluster.uid(), security.certificates.clone());
    let same_spec = known.as_ref().filter(|known| known.read_for == read_for);
    if let Some(known) = same_spec.filter(|known| now < known.read_again_at) {
        return known.clone();
    }
    let source = |purpose: Purpose| {
        read(
            context,
            cluster,
            purpose.source(&pass.cluster.name, security),
            purpose.declared(security).is_some(),
        )
    };
    let clients_source = source(Purpose::Clients).await;
    let peers_source = source(Purpose::Peers).await;
    let clients =
        read(context, cluster, names::certificate(&pass.cluster.name, Purpose::Clients), false).await;
    let peers = read(context, cluster, names::certificate(&pass.cluster.name, Purpose::Peers), false).await;
    let in_use = data_of(&peers).cloned().or_else(|| known.as_ref()?.in_use.clone());
    let earlier = same_spec.filter(|known| known.in_use.is_some());
    let tls = in_use.as_ref().or(data_of(&peers_source)).and_then(|data| peer_tls(data).ok());
    let authorities = data_of(&clients).map(|data| data.get(AUTHORITIES).cloned().unwrap_or_default());
    let known_authorities = known.as_ref().and_then(|known| known.client_authorities.clone());
    let secrets = CertificateSecrets {
        changed_at: earlier.map_or(0, |known| if known.in_use == in_use { known.changed_at } else { now }),
        tls: tls.or_else(|| known.as_ref()?.tls.clone()),
        client_authorities: authorities.or_else(|| known_authorities.clone()),
        read_again_at: now + READ_INTERVAL_SECONDS,
        read_for,
        clients_source,
        clients,
        peers_source,
        peers,
        in_use,
    };
    context.certificates.lock().insert(pass.cluster.clone(), secrets.clone());
    if secrets.client_authorities != known_authorities {
        context.user_queue.add(pass.cluster.clone());
    }
    secrets
}

/// Plans and applies steps until the certificates are current, or wait for the nodes. Returns the last plan.
/// After a failure, the previous certificates stay in use.
pub async fn reconcile(pass: &Pass<'_>, cluster: &KVCluster, mut view: Option<&ClusterView>) -> Plan {
    let mut last = Plan::default();
    let mut has_written = false;
    let mut pods = caches::of_cluster(&pass.context.caches.pods, &pass.cluster);
    pods.retain(|pod| names::seat_of_pod(&pass.cluster.name, &pod.name_any()).is_some());
    let services = caches::of_cluster(&pass.context.caches.services, &pass.cluster);
    for round in 0..MAX_ROUNDS {
        let secrets = observe(pass, cluster).await;
        let is_paused = pass.is_paused;
        let now = pass.now.as_second();
        last = plan::plan(&Inputs {
            cluster,
            secrets: &secrets,
            view: view.take(),
            pods: &pods,
            services: &services,
            is_paused,
            now,
        });
        let mut has_changed = false;
        let mut has_failed = false;
        let mut closed_gate = None;
        for step in &last.steps {
            if let Err(why) = check_gate(pass, &pods, step).await {
                closed_gate = Some(why);
                continue;
            }
            match apply(pass, cluster, &secrets, step).await {
                Ok(()) => has_changed |= !matches!(step, Step::UpdateFiles { .. }),
                Err(why) => {
                    last.problem = Some(why);
                    has_failed = true;
                }
            }
        }
        if let Some(why) = closed_gate {
            let seconds = match plan::is_suspended(cluster, is_paused) {
                true => READ_INTERVAL_SECONDS.unsigned_abs(),
                false => ROLLOVER_INTERVAL_SECONDS,
            };
            last.wait(Purpose::Clients, &why, seconds);
        }
        if (has_changed || last.problem.is_some())
            && let Some(known) = pass.context.certificates.lock().get_mut(&pass.cluster)
        {
            known.read_again_at = 0;
        }
        has_written |= has_changed;
        // The first plan can be from Secrets that have changed since they were read.
        if !(has_changed || has_failed && round == 0) {
            break;
        }
    }
    if let Some(problem) = &last.problem {
        tracing::warn!(problem, cluster = pass.cluster.name, "the certificates cannot be refreshed");
    }
    // The operator's own connection gets new certificates in the next reconcile.
    Plan { requeue: if has_written { Some(1) } else { last.requeue }, ..last }
}

async fn read(context: &Context, cluster: &KVCluster, name: String, is_declared: bool) -> ReadSecret {
    let secret = if is_declared {
        let api: Api<Secret> =
            Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
        let secret = api.get(&name).await.map(Some);
        secret.map_err(|error| ObjectError::Rejected {
            kind: "Secret".to_owned(),
            name,
            source: Box::new(error),
        })
    } else if declared_certificates(&cluster.spec).iter().any(|(_, declared)| *declared == name) {
        // Certificates are also maintained for an invalid spec.
        return Err(format!("Secret {name} is declared in the spec, so the operator does not write it"));
    } else {
        objects::get_ours(&context.client, &empty_secret(cluster, name)).await
    };
    secret.map_err(|error| error.to_string())
}

async fn check_gate(pass: &Pass<'_>, pods: &[Arc<Pod>], step: &Step) -> Result<(), String> {
    match step {
        Step::Serve(Gate::UsersTrust, next) => distribution::check_users(pass, &next.data).await,
        Step::Serve(Gate::NodesServe, next) => distribution::check_nodes(pods, &next.data).await,
        _ => Ok(()),
    }
}

async fn apply(
    pass: &Pass<'_>,
    cluster: &KVCluster,
    secrets: &CertificateSecrets,
    step: &Step,
) -> Result<(), String> {
    let name = &pass.cluster.name;
    let now = pass.now.as_second();
    let purpose = match step {
        Step::Issue { purpose, .. } | Step::Rotate { purpose, .. } | Step::SetMetadata(purpose) => *purpose,
        Step::Rename { .. } => Purpose::Clients,
        Step::RollOut(data) => {
            let secret = empty_secret(cluster, names::certificate(name, Purpose::Peers));
            return store(pass, &secrets.peers, secret, data.clone()).await;
        }
        Step::Serve(_, next) => {
            let mut secret = empty_secret(cluster, names::certificate(name, Purpose::Clients));
            for (key, time) in [(PUBLISHED_AT, next.published_at), (DISTRIBUTED_AT, next.distributed_at)] {
                secret.annotations_mut().extend(time.map(|time| (key.to_owned(), time.to_string())));
            }
            store(pass, &secrets.clients, secret, next.data.clone()).await?;
            if data_of(&secrets.clients).and_then(|data| data.get(CERTIFICATE)) == next.data.get(CERTIFICATE)
            {
                return Ok(());
            }
            let pods = caches::of_cluster(&pass.context.caches.pods, &pass.cluster);
            let pods: Vec<String> = pods.iter().map(|pod| pod.name_any()).collect();
            update_files(pass, &pods, CLIENTS_CHECKSUM, &plan::checksum(&next.data).to_string()).await;
            return Ok(());
        }
        Step::UpdateFiles { pods, checksum } => {
            update_files(pass, pods, PEERS_CHECKSUM, checksum).await;
            return Ok(());
        }
    };
    let present = purpose.source_in(secrets);
    let annotation = purpose.rotation_annotation();
    let mut request = present.as_ref()?.as_ref().and_then(|secret| secret.annotations().get(annotation));
    let authority = match (step, data_of(present).and_then(Authority::read)) {
        (Step::Rotate { hosts, .. }, _) | (Step::Issue { hosts, .. }, None) => {
            request = cluster.annotations().get(annotation);
            Authority::create(hosts.clone(), now)
        }
        (Step::Issue { hosts, .. }, Some(authority)) => authority.renew(hosts.clone(), now),
        (Step::Rename { hosts }, Some(authority)) => authority.rename(hosts.clone(), now),
        (_, Some(authority)) => Ok(authority),
        (_, None) => return Ok(()),
    };
    let authority = authority.map_err(|error| format!("a certificate cannot be created: {error}"))?;
    let mut secret = empty_secret(cluster, names::authority(name, purpose));
    secret.annotations_mut().extend(request.map(|request| (annotation.to_owned(), request.clone())));
    store(pass, present, secret, authority.into_data()).await
}

async fn store(pass: &Pass<'_>, present: &ReadSecret, empty: Secret, data: Data) -> Result<(), String> {
    let secret = Secret { data: Some(data), ..empty };
    let applied = objects::apply_secret(&pass.context.client, present.as_ref()?.as_ref(), &secret).await;
    applied.map_err(|error| error.to_string())
}

/// Makes Kubernetes update the files of these pods now. After an error, they are updated later.
async fn update_files(pass: &Pass<'_>, pods: &[String], annotation: &str, checksum: &str) {
    let api: Api<Pod> = Api::namespaced(pass.context.client.clone(), &pass.cluster.namespace);
    let patch = json!({ "metadata": { "annotations": { annotation: checksum } } });
    join_all(pods.iter().map(|pod| objects::merge_patch(&api, pod, &patch))).await;
}

fn data_of(secret: &ReadSecret) -> Option<&Data> {
    secret.as_ref().ok()?.as_ref()?.data.as_ref()
}

/// The CAs live as long as the data: Kubernetes deletes their Secrets with the cluster only if the claims are
/// deleted too.
fn owner(cluster: &KVCluster) -> Option<OwnerReference> {
    cluster
        .controller_owner_ref(&())
        .filter(|_| cluster.spec.claim_retention.when_deleted == Retention::Delete)
}

fn empty_secret(cluster: &KVCluster, name: String) -> Secret {
    Secret {
        metadata: inherit(
            &cluster.spec.inherited_metadata,
            ObjectMeta {
                name: Some(name),
                namespace: cluster.namespace(),
                labels: Some(labels::of_cluster(&cluster.name_any())),
                owner_references: owner(cluster).map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
        ),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    }
}

fn peer_tls(data: &Data) -> Result<PeerTls, BadCertificate> {
    PeerTls::new(bytes(data, AUTHORITIES), bytes(data, CERTIFICATE), bytes(data, KEY))
}

/// The files that nodes load. The keys of the CAs are not among them.
fn for_nodes(data: &Data) -> Data {
    let files = [AUTHORITIES, CERTIFICATE, KEY];
    files.iter().filter_map(|file| data.get_key_value(*file)).map(|(k, v)| (k.clone(), v.clone())).collect()
}

fn bytes<'a>(data: &'a Data, key: &str) -> &'a [u8] {
    data.get(key).map_or(&[], |value| &value.0)
}

impl Purpose {
    /// Both purposes.
    pub const ALL: [Self; 2] = [Self::Clients, Self::Peers];

    /// The name of the Secret with the declared certificate, or with the CA of the operator.
    fn source(self, cluster: &str, security: &Security) -> String {
        self.declared(security).cloned().unwrap_or_else(|| names::authority(cluster, self))
    }

    fn rotation_annotation(self) -> &'static str {
        match self {
            Self::Clients => ROTATE_CLIENTS_CA,
            Self::Peers => ROTATE_PEERS_CA,
        }
    }

    fn source_in(self, secrets: &CertificateSecrets) -> &ReadSecret {
        match self {
            Self::Clients => &secrets.clients_source,
            Self::Peers => &secrets.peers_source,
        }
    }

    fn declared(self, security: &Security) -> Option<&String> {
        match self {
            Self::Clients => security.certificates.clients.as_ref(),
            Self::Peers => security.certificates.peers.as_ref(),
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Clients => "clients",
            Self::Peers => "peers",
        })
    }
}
