//! Labels, annotations and finalizers shared by the operator and its users.

/// On a `KVCluster`: any value except `false` pauses the operator. It still updates the status.
pub const PAUSED: &str = "kv.trilith.dev/paused";
/// On a `KVCluster` with manual rebalancing: the id of the approved plan, as shown in the status.
pub const APPROVED_PLAN: &str = "kv.trilith.dev/approved-plan";
/// On a `KVCluster`: a new value restarts all nodes, one after the other. The operator copies it to
/// the pods.
pub const RESTARTED_AT: &str = "kv.trilith.dev/restarted-at";
/// On the template of a `StatefulSet` and its pod: the same for one node. `kubectl rollout restart`
/// sets it.
pub const KUBECTL_RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// On a `KVCluster`: the names of the nodes whose processes must not run, separated by commas. `all`
/// stands for all nodes. With `force`, partitions may lose their quorum.
///
/// On a pod and its template: the names of such nodes in the pool.
pub const FENCED: &str = "kv.trilith.dev/fenced";
/// On a `KVUser`: a new value replaces its generated password. The operator copies it to the Secret.
pub const ROTATE_PASSWORD: &str = "kv.trilith.dev/rotate-password";
/// On a `KVCluster`: a new value replaces the generated CA for clients. The operator copies it to the
/// Secret of the CA.
pub const ROTATE_CLIENTS_CA: &str = "kv.trilith.dev/rotate-clients-ca";
/// The same for the generated CA between nodes.
pub const ROTATE_PEERS_CA: &str = "kv.trilith.dev/rotate-peers-ca";
/// On a Secret in another namespace: `NAMESPACE/NAME` of the `KVUser` whose Secret may be copied into it.
pub const COPY_OF: &str = "kv.trilith.dev/copy-of";
/// On a pod and its template: the hash of all declared inputs that need a restart when they change.
pub const INPUTS_HASH: &str = "kv.trilith.dev/inputs-hash";
/// On a pod and its template: the hash of the image pull settings and of `spread`. It matters only
/// for a pod that is not running.
pub const START_HASH: &str = "kv.trilith.dev/start-hash";
/// On a claim: the id of the cluster that owns the data. It is written before a pod first uses the
/// claim.
pub const CLUSTER_ID: &str = "kv.trilith.dev/cluster-id";
/// On a claim: the id of the node that owns the data. It is written once the node has joined.
pub const NODE_ID: &str = "kv.trilith.dev/node-id";
/// On a claim that is kept: the id of its node, once that was removed from the cluster.
pub const REMOVED_NODE: &str = "kv.trilith.dev/removed-node";
/// On the claim of the node that bootstraps the cluster: `true`.
pub const FIRST_CLAIM: &str = "kv.trilith.dev/first";
/// On the `StatefulSet` and the pod of a node: its number in the pool.
pub const ORDINAL: &str = "kv.trilith.dev/ordinal";
/// On every object of a pool: the name of the pool.
pub const POOL: &str = "kv.trilith.dev/pool";
/// Keeps a deleted resource until its data has been deleted.
pub const FINALIZER: &str = "kv.trilith.dev/data";
