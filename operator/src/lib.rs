//! The operator: it manages Trilith clusters and tables on Kubernetes, as declared by custom
//! resources.
//!
//! ```text
//!   reconciler  what all kinds share: pause, finalizer, backoff
//!   cluster/    a KVCluster: observe ▶ validate ▶ plan ▶ apply ▶ status
//!   table/      a KVTable, by the same steps
//!   user/       a KVUser and its Secret
//!   backup/     a KVBackup
//!   dataplane/  the state of a Trilith cluster, and calls of its Admin service
//!   runtime/    API server, leader election, Events, metrics, health
//! ```
//!
//! The operator uses only the Admin service of storage nodes. It does not depend on their code, and
//! they do not depend on Kubernetes.

pub mod access;
pub mod backup;
pub mod cluster;
pub mod connect;
pub mod context;
pub mod dataplane;
pub mod definitions;
pub mod faults;
#[cfg(test)]
mod fixtures;
pub mod reconciler;
pub mod run;
pub mod runtime;
pub mod settings;
pub mod table;
pub mod user;
