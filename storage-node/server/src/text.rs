//! The text protocol: lines of fields, for netcat and scripts without a client library.
//!
//! ```text
//!   PUT|key|value         OK
//!   GET|key               OK|value   NOT_FOUND
//!   DELETE|key            OK   NOT_FOUND
//!   RANGE|first|end       OK|n, then n lines key|value; `end` is excluded; an empty bound is open
//!   BATCH|k1|v1|k2|v2…    OK; not atomic: each pair is written separately
//!   AUTH|name|secret      OK; needed once security is required
//!   PING                  PONG
//!   CLUSTER_STATUS        OK|n, then n lines name|value
//!   CLUSTER_NODES         OK|n, then n lines, one per node
//!   CLUSTER_LEADER        OK|name|address
//!                         ERROR|code|message, for any command
//! ```
//!
//! Every line gets a response, in order. Lines can be pipelined, and take effect as if each were
//! executed before the next. The table is `default`.
//!
//! Start reading in [`connection`]. [`line`] and [`command`] do no I/O and do not depend on the
//! rest of this crate, so that they can be fuzzed without it.

use std::sync::Arc;
use std::time::Duration;

use runtime::config::NodeConfig;
use tokio_util::sync::CancellationToken;

use self::connection::{Connection, Limits};
use self::store::ClientStore;
use crate::Operations;
use crate::connections::{self, ConnectionPermit, Connections, Listener};

pub(crate) mod cluster;
pub mod command;
pub(crate) mod connection;
pub(crate) mod json_escapes;
pub mod line;
pub(crate) mod pipeline;
pub(crate) mod range;
pub(crate) mod response;
pub(crate) mod store;

#[cfg(test)]
mod tests;

/// The most bytes of a line in addition to keys and values: the command and the separators.
const LINE_OVERHEAD_BYTES: usize = 4 << 10;

impl Limits {
    /// The limits from the node's configuration.
    pub(crate) fn from_config(config: &NodeConfig) -> Self {
        let timeout = config.connection_idle_timeout;
        Self {
            // The largest batch fits. A single key or value that is too long is rejected later,
            // with an error that names its own limit.
            line_bytes: config.max_batch_bytes + LINE_OVERHEAD_BYTES,
            line_fields: 1 + 2 * config.max_batch_operations,
            idle_timeout: (timeout > Duration::ZERO).then_some(timeout),
        }
    }
}

/// Serves connections until `stop` is cancelled. Lines that have arrived still get a response.
pub(crate) async fn serve(
    listener: Listener,
    operations: Operations,
    connections: Arc<Connections>,
    rules: Limits,
    stop: CancellationToken,
) {
    let protocol = operations.protocol();
    let run = move |stream, permit: ConnectionPermit, stop| {
        let operations = operations.clone().with_client(permit.client.presence.clone());
        let store = ClientStore::new(operations, Arc::clone(&permit.client));
        Connection::new(stream, permit, rules, store).run(stop)
    };
    let reject = connections::reject_with(response::TOO_MANY_CONNECTIONS);
    connections::serve(listener, protocol, connections, reject, stop, run).await;
}
