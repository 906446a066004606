//! Large requests wait for the share of their table before they are read. Flow control slows their senders
//! meanwhile, which costs far less than to read a request and reject it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage_node::fair_share::Lease;
use storage_node::node::Node;
use storage_node::router::context::DEFAULT_TIMEOUT;

/// A request counts for at most this long. Its client may have stopped sending, or its partition may have no
/// majority.
const LEASE_LIFETIME: Duration = Duration::from_secs(4);

/// The part of its table's share that a request holds until it is complete.
pub type TableLease = Box<Lease<Bytes>>;

/// Waits until a table may have a request of this size. None: that took too long, and the limits on memory decide.
pub fn await_share(
    node: &Node,
    table: &[u8],
    bytes: usize,
) -> impl Future<Output = Option<TableLease>> + use<> {
    // Followers forward requests, so a leader may have those of several nodes queued.
    let capacity = (node.config.max_connection_bytes.min(node.config.max_pending_write_bytes)) / 4;
    let table = if table == b"default" { Bytes::new() } else { Bytes::copy_from_slice(table) };
    let shares = Arc::clone(&node.large_requests);
    async move {
        let lease = shares.acquire(table, capacity, LEASE_LIFETIME, || bytes);
        tokio::time::timeout(DEFAULT_TIMEOUT, lease).await.ok().map(Box::new)
    }
}
