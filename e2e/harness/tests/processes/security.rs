//! Tests that only users with the right to do so can read and change data.
//!
//! ```text
//!   matrix         every request of every protocol, with all kinds of users
//!   access         revoked users, secrets in logs and files, and the way back in
//!   audit_log      changes whose callers do not wait
//!   programs       third-party programs with TLS and a user
//!   sessions       the cookie of a browser
//!   changes        new modes and certificates while clients use the cluster
//!   command_line   the folder of a user, and passwords in URLs
//!   edge_cases     users that are dropped during a request, unusual grants, forged cursors
//!   encryption     data files that contain no readable keys and values
//!   identities     users with a ServiceAccount or a certificate instead of a secret
//!   isolation      keys of other users in errors and events, and their idempotency keys
//!   local_cluster  `trilith dev --security required`
//!   mode           the security mode after a join, a restart and a reset
//!   plaintext      passwords without TLS, from another machine
//!   redis_users    what the users of the Redis protocol see of each other
//!   rotation       streams that outlast their secret
//! ```

mod access;
mod audit_log;
mod changes;
mod command_line;
mod edge_cases;
mod encryption;
mod identities;
mod isolation;
mod local_cluster;
mod matrix;
mod mode;
mod plaintext;
mod programs;
mod redis_users;
mod rotation;
mod sessions;

use e2e::cluster::security::Certificates;
use e2e::{Cluster, ClusterOptions};

async fn single_node_with_tls() -> anyhow::Result<(Cluster, Certificates)> {
    let certificates = Certificates::create().await?;
    let arguments = certificates.arguments();
    let options = ClusterOptions { nodes: 1, partitions: 1, arguments, ..ClusterOptions::default() };
    Ok((Cluster::form(options).await?, certificates))
}
