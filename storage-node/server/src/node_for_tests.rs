//! A node for tests, and one user.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use instance::{Environment, Node};
use proto::v1::credential::Kind;
use proto::v1::grant::Right;
use proto::v1::{Addresses, CreateTableRequest, Credential, Grant, Grants, PutUserRequest, User};
use runtime::config::{self, Settings, ThisMachine};
use runtime::observability::Protocol;
use runtime::seams::clock;
use runtime::security::access::AccessControl;
use runtime::security::tls::Tls;
use sha2::{Digest, Sha256};
use state_machine::access::{AccessPolicy, SecurityMode};
use tempfile::TempDir;

use crate::Operations;

/// It only ends hangs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// The name of the user.
pub(crate) const USER: &str = "ann";
/// The secret of the user.
pub(crate) const SECRET: &str = "marked-secret";

/// Starts a node that belongs to no cluster.
pub(crate) async fn start_node(folder: &TempDir) -> Arc<Node> {
    // The first one decides how all nodes of this process connect. Tests may make this node require
    // TLS, and other nodes must still connect.
    drop(tls_without_certificates());
    let settings = Settings {
        data: Some(folder.path().to_owned()),
        name: Some("node".to_owned()),
        min_free_disk_percent: Some(0),
        ..Settings::default()
    };
    let config = config::validate(settings, &ThisMachine).unwrap();
    // A cluster needs addresses, although nothing connects to its only node.
    let unused = "127.0.0.1:1".to_owned();
    let addresses = Addresses { grpc: unused.clone(), peer: unused, ..Addresses::default() };
    Node::start(config, addresses, clock::now(), Environment::default()).await.unwrap()
}

/// Starts a cluster of one node, with a table.
pub(crate) async fn start_cluster(folder: &TempDir, table: &str, partitions: u32) -> Arc<Node> {
    let node = start_node(folder).await;
    node.create().await.unwrap();
    let table = CreateTableRequest {
        name: table.to_owned(),
        partitions,
        wait: true,
        ..CreateTableRequest::default()
    };
    let operations = Operations::new(Arc::clone(&node), Protocol::Grpc);
    operations.admin(&operations.context(TIMEOUT), table).await.unwrap();
    node
}

/// Access control that knows the user.
pub(crate) fn access_with_user() -> Arc<AccessControl> {
    let access = AccessControl::new(SecurityMode::Required);
    add_user(&access);
    access
}

/// Requires security, and adds the user, who may do everything.
pub(crate) fn add_user(access: &AccessControl) {
    let user = User {
        name: USER.to_owned(),
        grants: vec![Grant { rights: vec![Right::Admin.into()], ..Grant::default() }],
        credentials: vec![credential()],
        ..User::default()
    };
    let users = Arc::new(BTreeMap::from([(USER.to_owned(), user)]));
    access.update(AccessPolicy { mode: SecurityMode::Required, users, ..AccessPolicy::default() });
}

/// Stores the user in the cluster of a node. It has only the keys with this prefix.
pub(crate) async fn add_user_with_prefix(node: &Arc<Node>, table: &str, prefix: &'static str) {
    add_user_with_prefixes(node, &[(table, prefix)]).await;
}

/// The same with several tables and prefixes. They replace earlier ones.
pub(crate) async fn add_user_with_prefixes(node: &Arc<Node>, prefixes: &[(&str, &'static str)]) {
    let grant = |(table, prefix): &(&str, &'static str)| {
        let rights = vec![Right::Read.into(), Right::Write.into()];
        Grant { table: (*table).to_owned(), prefix: (*prefix).into(), rights }
    };
    add_user_with_grants(node, prefixes.iter().map(grant).collect()).await;
}

/// Stores the user in the cluster of a node.
pub(crate) async fn add_user_with_grants(node: &Arc<Node>, grants: Vec<Grant>) {
    let user = PutUserRequest {
        name: USER.to_owned(),
        grants: Some(Grants { grants: grants.clone() }),
        credential: Some(credential()),
        ..PutUserRequest::default()
    };
    let operations = Operations::new(Arc::clone(node), Protocol::Grpc);
    operations.admin(&operations.context(TIMEOUT), user).await.unwrap();
    let mut policy = node.access.changes();
    let has_user = policy.wait_for(|policy| policy.users.get(USER).is_some_and(|user| user.grants == grants));
    tokio::time::timeout(TIMEOUT, has_user).await.unwrap().unwrap();
}

/// The hash of [`SECRET`].
fn credential() -> Credential {
    Credential { kind: Some(Kind::TokenSha256(Sha256::digest(SECRET).to_vec().into())) }
}

/// Drops all users. Security stays required.
pub(crate) fn drop_users(access: &AccessControl) {
    access.update(AccessPolicy { mode: SecurityMode::Required, ..AccessPolicy::default() });
}

/// TLS without certificates, so that a listener serves plain connections.
pub(crate) fn tls_without_certificates() -> Arc<Tls> {
    Tls::start(Path::new("/nonexistent"), AccessControl::new(SecurityMode::Open))
}
