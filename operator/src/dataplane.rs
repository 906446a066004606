//! The operator's view of a Trilith cluster, and the only module that communicates with one.
//!
//! ```text
//!   view.rs         the state of a cluster as plain data: the input of planning
//!   connection.rs   the calls of `trilith.v1.Admin`, typed
//!   member.rs       the calls for tables and users, through a node that was just verified
//!   peer_tls.rs     the certificate with which the operator connects as a peer
//!   connections.rs  a connection to each cluster; changes of its partition map trigger a reconcile
//! ```

mod connection;
mod connections;
mod member;
mod peer_tls;
mod view;

pub use connection::{Connection, ReportedIdentity, Verdict, stable_message, table_view};
pub use connections::{Connections, NamespacedName};
pub use member::Member;
pub use peer_tls::{BadCertificate, PeerTls, verify_peer};
pub use view::{
    ClusterView, DataPlane, Index, MoveView, NodeView, ProposedMove, SettingView, TableView, percent,
    restore_target,
};
