//! The infrastructure of the operator: access to the API server, leader election, Events and
//! metrics.
//!
//! ```text
//!   caches.rs          one watch (watch.rs) for each kind; all reads use these caches
//!   work_queue.rs      the resources to reconcile after a watch event
//!   objects.rs         applies objects if they differ from the declared state
//!   lease.rs           leader election
//!   events.rs          publishes an Event for every step
//!   status_metrics.rs  limits the updates of frequently changing metrics in a status
//!   metrics.rs         the operator's own metrics; http.rs serves them and the health endpoints
//! ```

pub mod caches;
pub mod events;
pub mod http;
pub mod lease;
pub mod logs;
pub mod metrics;
pub mod objects;
pub mod status_metrics;
pub mod watch;
pub mod work_queue;
