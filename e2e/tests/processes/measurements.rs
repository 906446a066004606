//! Scenarios that measure durations, processor time or memory. `make bench-limits` enforces their
//! limits on time.
//!
//! ```text
//!   failover         how long writes fail after the leader is killed
//!   first_start      how long a new node takes until it serves a client
//!   hibernation      what idle partitions cost
//!   hostile          thousands of connections that do not authenticate
//!   idempotency_keys 2,000 REST writes a second, each with a new key
//!   many_partitions  how long a thousand partitions take to elect their leaders
//!   memory_limit     the peak memory during the worst requests for each port
//!   mixed_writes     the latency of SET beside other writes, over a slow network
//!   overload         what a cluster serves at ten times its capacity
//!   scrub            what a scrub costs
//!   split            how long writes wait while their table is split and merged
//!   starvation       what hundreds of partitions serve with almost no processor time
//! ```

mod failover;
mod first_start;
mod hibernation;
mod hostile;
mod idempotency_keys;
mod many_partitions;
mod memory_limit;
mod mixed_writes;
mod overload;
mod scrub;
mod split;
mod starvation;
