//! The certificates of the nodes, for clients and for each other. The operator creates and renews them,
//! unless the spec names Secrets.
//!
//! ```text
//!     Authority, or a declared Secret ──▶ clients: the nodes load it as it is
//!                                     └─▶ peers: rollover.rs ──▶ NAME-peers-tls ──▶ nodes and operator
//! ```
//!
//! The operator replaces a CA that it created in three renewals of the certificate that it signs:
//!
//! ```text
//!     trusted    old  ──▶  old, new  ──▶  new, old  ──▶  new
//!     signs      old       old            new            new
//! ```
//!
//! So clients have two months to get a CA before it signs.
//!
//! Kubernetes updates the files of a Secret in a pod within about two minutes. While the certificate
//! between nodes is replaced, [`refresh_files`] makes it do so at once.

use std::collections::BTreeMap;
use std::fmt;

use crds::KVCluster;
use crds::cluster::{Certificates as DeclaredCertificates, Retention, Security};
use futures::future::join_all;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use proto::PEER_NAME;
use serde_json::json;

use super::context::Context;
use super::objects::{labels, names};
use super::validate::{is_paused, security};
use crate::dataplane::{BadCertificate, ClusterView, NamespacedName, PeerTls, verify_peer};
use crate::runtime::caches;
use crate::runtime::objects::{self, ObjectError};

mod authority;
mod rollover;

use authority::Authority;

/// The key of the trusted CAs in a Secret.
pub const AUTHORITIES: &str = "ca.crt";
/// The key of the certificate.
pub const CERTIFICATE: &str = "tls.crt";
/// The key of its private key.
pub const KEY: &str = "tls.key";
/// On a pod: the checksum of the certificates between nodes that it should have. A change makes Kubernetes
/// update the files of the pod.
pub const PEERS_CHECKSUM: &str = "kv.trilith.dev/peers-checksum";
/// How often the Secrets of a cluster are read, in seconds. They are not watched, because the operator
/// may not list Secrets.
const READ_INTERVAL_SECONDS: i64 = 600;
/// How often the operator checks whether all nodes have loaded the certificates of a step, in seconds.
const ROLLOVER_INTERVAL_SECONDS: u64 = 5;

/// The data of a Secret.
pub type Data = BTreeMap<String, ByteString>;

/// What a certificate is for. It is also the name of its folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The nodes show it to clients.
    Clients,
    /// The nodes show it to each other.
    Peers,
}

/// Why a cluster has no usable certificates.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A Secret cannot be read or written.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// The certificate of the nodes for each other is invalid.
    #[error("the certificate in Secret {name} cannot be used: {source}")]
    Invalid {
        /// The name of the Secret.
        name: String,
        /// The cause.
        #[source]
        source: BadCertificate,
    },
    /// A certificate cannot be created.
    #[error("a certificate cannot be created: {0}")]
    NotCreated(#[from] rcgen::Error),
}

/// The certificates of all clusters, as they were last read.
#[derive(Default)]
pub struct Certificates(Mutex<BTreeMap<NamespacedName, ClusterCertificates>>);

/// The certificates of a cluster.
#[derive(Clone)]
pub struct ClusterCertificates {
    /// The certificate with which the operator connects to the nodes.
    pub tls: PeerTls,
    /// The CAs that clients need to trust. None: they could not be read yet.
    pub client_authorities: Option<ByteString>,
    declared: DeclaredCertificates,
    /// The UID and the retention policy of the `KVCluster`. They determine the owner of the Secrets.
    ownership: (Option<String>, Retention),
    /// The certificates between nodes.
    peers: Data,
    /// Whether all nodes have loaded them.
    are_loaded: bool,
    /// Whether others take their place.
    are_replaced: bool,
    read_again_at: i64,
}

impl Certificates {
    /// The certificates of a cluster. None: it has none, or they were not read yet.
    pub fn get(&self, cluster: &NamespacedName) -> Option<ClusterCertificates> {
        self.0.lock().get(cluster).cloned()
    }

    /// Records whether all nodes have loaded the certificates. If others take their place, the next step
    /// can follow.
    pub fn observe(&self, cluster: &NamespacedName, view: &ClusterView) {
        if let Some(known) = self.0.lock().get_mut(cluster) {
            let checksum = checksum(&known.peers);
            known.are_loaded = view.nodes.values().all(|node| node.alive && node.peers_checksum == checksum);
            if known.are_loaded && known.are_replaced {
                known.read_again_at = 0;
            }
        }
    }

    /// The seconds until the next step in the replacement of the certificate between nodes, or until the
    /// next check whether it can follow.
    pub fn next_step_in(&self, cluster: &NamespacedName) -> Option<u64> {
        let certificates = self.0.lock();
        let known = certificates.get(cluster).filter(|known| known.are_replaced)?;
        Some(if known.are_loaded { 0 } else { ROLLOVER_INTERVAL_SECONDS })
    }

    /// Removes the certificates of a deleted cluster.
    pub fn forget(&self, cluster: &NamespacedName) {
        self.0.lock().remove(cluster);
    }
}

/// Reads the certificates of a cluster, and creates or renews them if needed. After a failure, the
/// previous ones stay in use. This does not depend on a valid spec: otherwise a mistake in it would stop
/// the cluster once its certificates expire.
pub async fn refresh(context: &Context, cluster: &KVCluster, now: i64) -> Result<(), Error> {
    let Some(security) = security(cluster) else { return Ok(()) };
    let key = caches::namespaced_name(cluster);
    let known = context.certificates.get(&key);
    let ownership = (cluster.uid(), cluster.spec.claim_retention.when_deleted);
    let is_current = |known: &ClusterCertificates| {
        known.declared == security.certificates && known.ownership == ownership && now < known.read_again_at
    };
    if known.as_ref().is_some_and(is_current) {
        return Ok(());
    }
    let clients = read_or_renew(context, cluster, &security, Purpose::Clients, now).await;
    let declared = read_or_renew(context, cluster, &security, Purpose::Peers, now).await;
    let declared = declared.and_then(|data| {
        let invalid =
            |source| Error::Invalid { name: Purpose::Peers.source(&cluster.name_any(), &security), source };
        peer_tls(&data).map_err(invalid)?;
        verify_peer(bytes(&data, AUTHORITIES), bytes(&data, CERTIFICATE), now).map_err(invalid)?;
        Ok(for_nodes(&data))
    });
    // The operator must reach the nodes even if a declared Secret is missing or invalid.
    let Some(peers) = roll_out(context, cluster, declared.as_ref().ok(), known.as_ref(), now).await? else {
        return declared.and(clients).map(drop);
    };
    let name = || names::certificate(&cluster.name_any(), Purpose::Peers);
    let tls = peer_tls(&peers).map_err(|source| Error::Invalid { name: name(), source })?;
    let are_replaced = declared.as_ref().is_ok_and(|declared| *declared != peers);
    let interval = if clients.is_ok() && declared.is_ok() { READ_INTERVAL_SECONDS } else { 0 };
    let client_authorities = match &clients {
        Ok(clients) => Some(clients.get(AUTHORITIES).cloned().unwrap_or_default()),
        Err(_) => known.as_ref().and_then(|known| known.client_authorities.clone()),
    };
    let certificates = ClusterCertificates {
        tls,
        client_authorities,
        declared: security.certificates,
        ownership,
        are_loaded: known.is_some_and(|known| known.are_loaded && known.peers == peers),
        peers,
        are_replaced,
        read_again_at: now + interval,
    };
    context.certificates.0.lock().insert(key, certificates);
    declared.and(clients).map(drop)
}

/// Takes the next step from the certificates between nodes to the declared ones. Returns those that the
/// nodes get now. None: there are none.
async fn roll_out(
    context: &Context,
    cluster: &KVCluster,
    declared: Option<&Data>,
    known: Option<&ClusterCertificates>,
    now: i64,
) -> Result<Option<Data>, Error> {
    let mut secret = empty_secret(cluster, names::certificate(&cluster.name_any(), Purpose::Peers));
    let present = objects::get_ours(&context.client, &secret).await?;
    // If the Secret was deleted, the nodes still use its content.
    let stored = present.as_ref().and_then(|present| present.data.clone());
    let current = stored.or_else(|| known.map(|known| known.peers.clone()));
    let next = match (current, declared) {
        (Some(current), Some(declared)) => {
            let are_loaded = known.is_some_and(|known| known.are_loaded && known.peers == current);
            rollover::next(&current, declared, are_loaded, now)
        }
        (Some(data), None) => data,
        (None, Some(declared)) => declared.clone(),
        (None, None) => return Ok(None),
    };
    secret.data = Some(next.clone());
    objects::apply_secret(&context.client, present.as_ref(), &secret).await?;
    Ok(Some(next))
}

/// Makes Kubernetes update the files of all pods now, while the certificate between nodes is replaced.
pub async fn refresh_files(context: &Context, cluster: &NamespacedName) {
    let known = context.certificates.get(cluster).filter(|known| known.are_replaced);
    let Some(checksum) = known.map(|known| checksum(&known.peers).to_string()) else { return };
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let patch = json!({ "metadata": { "annotations": { PEERS_CHECKSUM: checksum } } });
    let pods = caches::of_cluster(&context.caches.pods, cluster);
    let outdated = pods.iter().filter(|pod| pod.annotations().get(PEERS_CHECKSUM) != Some(&checksum));
    let names: Vec<String> = outdated.map(|pod| pod.name_any()).collect();
    for result in join_all(names.iter().map(|name| objects::merge_patch(&api, name, &patch))).await {
        // Without it, the files are updated later.
        if let Err(error) = result {
            tracing::debug!(%error, cluster = cluster.name, "cannot annotate a pod");
        }
    }
}

async fn read_or_renew(
    context: &Context,
    cluster: &KVCluster,
    security: &Security,
    purpose: Purpose,
    now: i64,
) -> Result<Data, Error> {
    let (cluster_name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let name = purpose.source(&cluster_name, security);
    if purpose.declared(security).is_some() {
        let api: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
        let rejected = |source| ObjectError::Rejected {
            kind: "Secret".to_owned(),
            name: name.clone(),
            source: Box::new(source),
        };
        return Ok(api.get(&name).await.map_err(rejected)?.data.unwrap_or_default());
    }
    let mut secret = empty_secret(cluster, name);
    let present = objects::get_ours(&context.client, &secret).await?;
    let data = present.as_ref().and_then(|present| present.data.clone()).unwrap_or_default();
    let hosts = purpose.hosts(&namespace, &cluster_name);
    let renewed = match Authority::read(&data) {
        Some(authority) => authority.renew(hosts, now)?,
        None if is_paused(&cluster.metadata) => return Ok(data),
        None => Some(Authority::create(hosts, now)?),
    };
    let is_renewed = renewed.is_some();
    let data = renewed.map_or(data, Authority::into_data);
    secret.data = Some(data.clone());
    objects::apply_secret(&context.client, present.as_ref(), &secret).await?;
    if is_renewed {
        tracing::info!(cluster = cluster_name, secret = secret.name_any(), "certificate renewed");
    }
    Ok(data)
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
        metadata: ObjectMeta {
            name: Some(name),
            namespace: cluster.namespace(),
            labels: Some(labels::of_cluster(&cluster.name_any())),
            owner_references: owner(cluster).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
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

/// As nodes report it for the certificates that they have loaded.
fn checksum(data: &Data) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(bytes(data, AUTHORITIES)), bytes(data, CERTIFICATE))
}

fn bytes<'a>(data: &'a Data, key: &str) -> &'a [u8] {
    data.get(key).map_or(&[], |value| &value.0)
}

impl Purpose {
    /// Both purposes.
    pub const ALL: [Self; 2] = [Self::Clients, Self::Peers];

    /// The name of the Secret that the nodes load.
    pub fn secret(self, cluster: &str, certificates: &DeclaredCertificates) -> String {
        let declared = certificates.clients.clone().filter(|_| self == Self::Clients);
        declared.unwrap_or_else(|| names::certificate(cluster, self))
    }

    /// The name of the Secret with the declared certificate, or with the CA of the operator.
    fn source(self, cluster: &str, security: &Security) -> String {
        match (self, &security.certificates.peers) {
            (Self::Clients, _) => self.secret(cluster, &security.certificates),
            (Self::Peers, Some(declared)) => declared.clone(),
            (Self::Peers, None) => names::peers_authority(cluster),
        }
    }

    fn declared(self, security: &Security) -> Option<&String> {
        match self {
            Self::Clients => security.certificates.clients.as_ref(),
            Self::Peers => security.certificates.peers.as_ref(),
        }
    }

    /// The names in the certificate. Clients may also connect through a forwarded port.
    fn hosts(self, namespace: &str, cluster: &str) -> Vec<String> {
        if self == Self::Peers {
            return vec![PEER_NAME.to_owned()];
        }
        let services = [names::client_service(cluster), format!("*.{}", names::nodes_service(cluster))];
        let domains =
            [format!("{namespace}.svc"), format!("{namespace}.svc.cluster.local"), namespace.to_owned()];
        let names =
            services.iter().flat_map(|name| domains.iter().map(move |domain| format!("{name}.{domain}")));
        names.chain([cluster, "localhost", "127.0.0.1", "::1"].map(str::to_owned)).collect()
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
