//! The custom resources `KVCluster`, `KVTable`, `KVUser` and `KVBackup`, and their
//! CustomResourceDefinitions.
//!
//! ```text
//!     cluster.rs  KVCluster ─┬─ cluster/pool.rs       pools of storage nodes
//!                            │    cluster/pod_template.rs  what users add to their pods
//!                            ├─ cluster/listeners.rs  listeners for clients, and their Service
//!                            ├─ cluster/security.rs   encryption and authentication
//!                            ├─ cluster/backup.rs     backups, and the restore of a lost cluster
//!                            ├─ cluster/setting.rs    values of node settings
//!                            ├─ cluster/policies.rs   updates, rebalancing, repair, access
//!                            └─ cluster/status.rs     observed state
//!     table.rs    KVTable   ─── table/status.rs
//!     user.rs     KVUser
//!     backup.rs   KVBackup
//!                    │
//!                    ▼
//!     definitions.rs ──▶ kvclusters.yaml, kvtables.yaml, kvusers.yaml, kvbackups.yaml   (generated)
//! ```
//!
//! `kubectl explain` shows the doc comment of a field. Defaults and validation rules are part of
//! the schema, so that the API server rejects invalid resources. The API server also rejects a
//! definition if the estimated cost of its rules is too high. Therefore every value that a rule
//! reads is bounded by `maxItems`, `maxProperties` or `maxLength`.
//!
//! Fields are only ever added: `tests/breaking.rs` compares the definitions with those of all releases.

#![expect(clippy::doc_markdown, reason = "kubectl explain shows doc comments as plain text")]
#![expect(clippy::duplicated_attributes, reason = "several printer columns have the same type")]

pub mod annotations;
pub mod backup;
pub mod byte_quantity;
pub mod cluster;
pub mod conditions;
pub mod definitions;
pub mod switch;
pub mod table;
pub mod time_span;
pub mod user;

pub use backup::{KVBackup, KVBackupSpec, KVBackupStatus};
pub use byte_quantity::{BadByteQuantity, ByteQuantity};
pub use cluster::{KVCluster, KVClusterSpec, KVClusterStatus};
pub use switch::Switch;
pub use table::{KVTable, KVTableSpec, KVTableStatus};
pub use time_span::TimeSpan;
pub use user::{KVUser, KVUserSpec, KVUserStatus};

/// The API group of all resources.
pub const GROUP: &str = "kv.trilith.dev";
/// The API version of all resources.
pub const VERSION: &str = "v1beta1";
