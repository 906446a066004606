//! Scenarios that measure durations, processor time or memory. `make bench-limits` enforces their
//! limits on time.
//!
//! ```text
//!   failover         how long writes fail after the leader is killed
//!   first_start      how long a new node takes until it serves a client
//!   flood            the latency of a quiet table beside 400 clients with large values
//!   hibernation      what idle partitions cost
//!   hostile          thousands of connections that do not authenticate
//!   idempotency_keys 2,000 REST writes a second, each with a new key
//!   load             writes with the clients that applications have
//!   many_partitions  how long a thousand partitions take to elect their leaders
//!   memory_limit     the peak memory during the worst requests for each port
//!   mixed_writes     the latency of SET beside other writes, over a slow network
//!   overload         what a cluster serves at ten times its capacity
//!   scrub            what a scrub costs
//!   split            how long writes wait while their table is split and merged
//!   starvation       what hundreds of partitions serve with almost no processor time
//! ```

use e2e::ClusterOptions;
use e2e::scenario::size_or;

mod failover;
mod first_start;
mod flood;
mod hibernation;
mod hostile;
mod idempotency_keys;
mod load;
mod many_partitions;
mod memory_limit;
mod mixed_writes;
mod overload;
mod scrub;
mod split;
mod starvation;

/// Nodes with the memory of a default pod. With `E2E_VOLUME_MIB`, each has a volume on a network disk.
fn default_pods(arguments: &[&str]) -> anyhow::Result<ClusterOptions> {
    Ok(ClusterOptions {
        arguments: arguments.iter().map(ToString::to_string).collect(),
        memory_limit_bytes: Some(512 << 20),
        volume_bytes: Some(size_or("E2E_VOLUME_MIB", 0)? << 20).filter(|bytes| *bytes > 0),
        ..ClusterOptions::default()
    })
}
