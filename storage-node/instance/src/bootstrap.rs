//! How a new node creates a cluster, or joins one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use control::identity::{DefaultTable, FolderError, Identity, KnownNode};
use control::join;
use futures::future::BoxFuture;
use internal::InitCluster;
use internal::meta_command::Command;
use placement::{ClusterId, NodeId, ReplicaId, Revision};
use proto::failure;
use proto::v1::{Failure, InitResponse, JoinResponse, NodeEntry, Reason};
use runtime::seams::{clock, random};

use super::{Member, Node};

/// The replica id of the first meta replica of a new cluster.
const FIRST_META_REPLICA: ReplicaId = ReplicaId(1);

impl Node {
    /// Creates a cluster with this node as its first. A repeated call for the same cluster has no
    /// effect, or resumes an interrupted creation.
    pub async fn init(self: &Arc<Self>, requested: Option<ClusterId>) -> Result<InitResponse, Failure> {
        self.init_with(requested, None).await
    }

    pub(super) async fn init_with(
        self: &Arc<Self>,
        requested: Option<ClusterId>,
        default_table: Option<DefaultTable>,
    ) -> Result<InitResponse, Failure> {
        self.check_data()?;
        let _becoming = self.membership_lock.lock().await;
        let creating = self.cluster_in_creation()?;
        if let Ok(member) = self.member() {
            if creating.is_some() && requested.is_none_or(|requested| requested == member.cluster) {
                self.create_cluster(&member).await?;
                return Ok(init_response(&member, false));
            }
            if requested.is_some_and(|requested| requested == member.cluster) {
                return Ok(init_response(&member, true));
            }
            let message = format!(
                "this node already belongs to cluster {}: a cluster is created on one node, and the others join it",
                member.cluster
            );
            let detail = proto::v1::AlreadyExists { what: "cluster".to_owned() };
            let detail = proto::v1::error_detail::Detail::AlreadyExists(detail);
            return Err(Failure::new(Reason::AlreadyExists, message).with_detail(detail));
        }
        if let Some((current, requested)) =
            creating.zip(requested).filter(|(current, requested)| current != requested)
        {
            let message = format!("this node is already creating cluster {current}, not {requested}");
            return Err(failure::rejected(message));
        }
        let cluster = requested.or(creating).unwrap_or_else(|| ClusterId(random::uuid()));
        // Write the identity first. If the process crashes before the meta group has its first
        // record, the next start resumes the creation.
        let identity = self.new_identity(Some(cluster), default_table)?;
        let member =
            self.become_member(&identity).await.map_err(|error| failure::internal(error.to_string()))?;
        self.create_cluster(&member).await?;
        Ok(init_response(&member, false))
    }

    fn new_identity(
        &self,
        cluster: Option<ClusterId>,
        default_table: Option<DefaultTable>,
    ) -> Result<Identity, Failure> {
        let folder_failed = |error: FolderError| failure::internal(error.to_string());
        let known = self.folder.identity().map_err(folder_failed)?;
        let node = known.map_or_else(|| NodeId(random::uuid()), |identity| identity.node);
        let lease_ms = self.config.election_timeout_max.as_millis() as u64;
        let creating = cluster.is_some();
        let identity = Identity {
            node,
            cluster,
            known_nodes: Vec::new(),
            is_creating_cluster: creating,
            granted_lease_ms: lease_ms,
            lost_nodes: BTreeSet::new(),
            default_table,
            replacement: None,
            cluster_version: 0,
            map_revision: Revision(0),
        };
        self.folder.write_identity(&identity).map_err(folder_failed)?;
        Ok(identity)
    }

    /// The cluster whose creation this node has started but may not have finished.
    fn cluster_in_creation(&self) -> Result<Option<ClusterId>, Failure> {
        let known = self.folder.identity().map_err(|error| failure::internal(error.to_string()))?;
        Ok(known.filter(|identity| identity.is_creating_cluster).and_then(|identity| identity.cluster))
    }

    /// Resumes an interrupted creation of the cluster.
    pub(super) fn resume_creation(self: &Arc<Self>, member: Arc<Member>) {
        let node = Arc::clone(self);
        self.tasks.spawn_finite("create cluster", async move {
            loop {
                let result = {
                    let _becoming = node.membership_lock.lock().await;
                    node.create_cluster(&member).await
                };
                match result {
                    Ok(()) => return,
                    // Other nodes have joined in the meantime, so the cluster exists.
                    Err(_) if matches!(node.cluster_in_creation(), Ok(None)) => return,
                    Err(error) => tracing::warn!(why = error.message, "the cluster was not created yet"),
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }

    /// Creates the meta group and its first record. Each step may already have been done.
    fn create_cluster<'a>(&'a self, member: &'a Arc<Member>) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let meta = member
                .groups
                .create_meta(FIRST_META_REPLICA)
                .await
                .map_err(|error| failure::internal(error.to_string()))?;
            let location = raft_log::type_config::ReplicaLocation { node: member.node };
            meta.initialize([(FIRST_META_REPLICA.0, location)].into())
                .await
                .map_err(|error| failure::internal(error.to_string()))?;
            let command = InitCluster {
                cluster: member.cluster.to_bytes().to_vec().into(),
                first_node: Some(self.entry(member.node)),
                first_meta_replica: FIRST_META_REPLICA.0,
                settings: self.initial_settings(),
            };
            let deadline = clock::now() + Duration::from_secs(10);
            loop {
                meta.wait_for_leader(Duration::from_secs(1)).await;
                match member.meta.propose(Command::InitCluster(command.clone())).await {
                    Ok(_) => return self.mark_created(),
                    Err(error) if clock::now() > deadline => return Err(error),
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        })
    }

    fn mark_created(&self) -> Result<(), Failure> {
        let failed = |error: FolderError| failure::internal(error.to_string());
        self.folder.change_identity(|identity| identity.is_creating_cluster = false).map_err(failed)
    }

    /// Joins the cluster of the node at a gRPC address or peer address.
    pub fn join<'a>(
        self: &'a Arc<Self>,
        address: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<JoinResponse, Failure>> {
        Box::pin(async move {
            if address.is_empty() {
                return Err(failure::invalid(
                    "the address is missing: use the gRPC address or peer address of any node of the cluster",
                ));
            }
            self.check_data()?;
            let _becoming = self.membership_lock.lock().await;
            if let Ok(member) = self.member() {
                return self.check_repeated_join(&member, address).await;
            }
            let deadline = clock::now() + timeout;
            let outside = join::discover(address).await?;
            // Write the identity first, so that a repeated join uses the same node id.
            let mut pending = self.new_identity(None, None)?;
            let registered = loop {
                let request = join::registration(self.entry(pending.node), outside.cluster);
                let registered = join::register(&request, &outside.peers, deadline).await?;
                if !registered.removed {
                    break registered;
                }
                // The response to an earlier join was lost, and the cluster has removed the silent node since.
                pending.node = NodeId(random::uuid());
                self.folder.write_identity(&pending).map_err(|error| failure::internal(error.to_string()))?;
            };
            self.adopt_security(&registered.settings.unwrap_or_default())?;
            let known = registered
                .nodes
                .iter()
                .filter_map(known_node)
                .filter(|known| known.node != pending.node.0)
                .collect();
            let identity = Identity { cluster: Some(outside.cluster), known_nodes: known, ..pending };
            self.folder.write_identity(&identity).map_err(|error| failure::internal(error.to_string()))?;
            let member =
                self.become_member(&identity).await.map_err(|error| failure::internal(error.to_string()))?;
            let _ = self.join_address.set(address.to_owned());
            Ok(join_response(&member, false))
        })
    }

    /// Handles a join request to a node that already belongs to a cluster. It only compares the
    /// address with known ones. If it connected to the address, callers could scan the node's
    /// network.
    async fn check_repeated_join(&self, member: &Member, address: &str) -> Result<JoinResponse, Failure> {
        if self.join_address.get().is_some_and(|joined| joined == address)
            || member.has_node_at(address).await
        {
            return Ok(join_response(member, true));
        }
        let cluster = member.cluster;
        if member.router.map().revision() == Revision(0) {
            let message = format!("this node belongs to cluster {cluster}, but has not received its map yet");
            return Err(failure::not_ready(message));
        }
        let message = format!(
            "this node already belongs to cluster {cluster}, and no node there has the address {address}: \
             to join another cluster, start a node with an empty data folder"
        );
        Err(failure::rejected(message))
    }

    /// Joins through the configured addresses. Retries until it succeeds.
    pub(super) fn join_as_configured(self: &Arc<Self>) {
        if self.config.join.is_empty() {
            return;
        }
        let node = Arc::clone(self);
        self.tasks.spawn_finite("join cluster", async move {
            let mut last = String::new();
            while node.member().is_err() {
                for address in &node.config.join {
                    match node.join(&address.to_string(), Duration::from_secs(10)).await {
                        Ok(_) => return,
                        Err(error) if error.message != last => {
                            tracing::warn!(%address, why = error.message, "cannot join the cluster yet");
                            last = error.message;
                        }
                        Err(_) => {}
                    }
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
}

fn known_node(entry: &NodeEntry) -> Option<KnownNode> {
    let node = NodeId::from_bytes(&entry.node)?;
    let peer = entry.addresses.as_ref()?.peer.clone();
    Some(KnownNode { node: node.0, peer })
}

fn init_response(member: &Member, already: bool) -> InitResponse {
    InitResponse {
        cluster: member.cluster.to_bytes().to_vec().into(),
        node: placement::convert::node_bytes(member.node),
        already,
    }
}

fn join_response(member: &Member, already: bool) -> JoinResponse {
    JoinResponse {
        cluster: member.cluster.to_bytes().to_vec().into(),
        node: placement::convert::node_bytes(member.node),
        already,
    }
}
