//! The peer network: connects the replicas of a group.
//!
//! ```text
//!             this node                                                another node
//!
//!  openraft ── Network ─┐                                         ┌─ Endpoint ── openraft
//!  openraft ── Network ─┼─ PeerConnection ═══ frames ═══ Inbound ─┼─ Endpoint ── openraft
//!  router ──── forward ─┘                                         └─ ForwardHandler ── router
//!
//!  openraft ── Network ──── one call for each snapshot ─── SnapshotReceiver ── Endpoint
//! ```
//!
//! Each pair of nodes has three connections in each direction, each with its own [`transport`]: for
//! appends, for control messages (votes, heartbeats, leadership transfers) and for forwarded
//! operations. So no kind of message waits behind large messages of another kind. All groups share
//! these connections. When a connection can send, all waiting messages become **one frame**. No
//! timer delays a frame to fill it.
//!
//! Start reading at [`connection`] for the sending side and at [`inbound`] for the receiving side.
//! [`vote_guard`] restricts replicas after a restart. [`links`] finds a way around a broken link.

pub mod acceptor;
mod batching;
mod connection;
pub mod counters;
pub mod endpoint;
pub mod forward;
pub mod inbound;
mod interrupted_snapshots;
mod large_appends;
pub mod leader_lease;
mod links;
pub mod liveness;
mod peer_stream;
pub mod peers;
mod pipeline;
mod probe;
pub mod raft_endpoint;
mod raft_network;
pub mod reachability;
mod relay;
mod removed_nodes;
pub mod rpc;
pub mod scratch;
pub mod send_queue;
mod snapshot_admission;
pub mod snapshot_fetch;
pub mod snapshot_files;
mod snapshot_receiver;
mod snapshot_sender;
mod snapshot_transfers;
pub mod testing;
pub mod throttle;
pub mod timer_signals;
pub mod transport;
pub mod vote_guard;
pub mod wire;

#[cfg(test)]
mod tests;
