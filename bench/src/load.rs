//! Load generation and measurement.
//!
//! A load is a number of clients, each with a window of operations in flight, and a [`LoadModel`].
//! In a **closed** loop a client sends the next operation after a response, so a slow server
//! receives fewer requests. In an **open** loop operations have intended start times that do not
//! depend on the server. Latency counts from the intended start, so a stall adds to the latency of
//! every operation that should have started during it.
//!
//! Read on in [`run`](run()), then in [`worker`], the loop of one client.

pub mod keys;
pub mod latency;
pub mod run;
pub mod schedule;
pub mod timeline;
pub mod worker;
pub mod workload;

use std::time::Duration;

pub use keys::{Distribution, Keys};
pub use latency::{Latencies, LatencySummary};
pub use run::{LoadResult, run};
pub use timeline::Timeline;
pub use workload::{Read, Workload, Write};

/// When operations start.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LoadModel {
    /// As soon as the client has room in its window.
    Closed,
    /// The same, after a random pause with this mean. Clients then do not act in step.
    Pausing(Duration),
    /// At this many per second over all clients, at evenly spaced intended times.
    Open {
        /// Operations that should start in a second.
        per_second: f64,
    },
}

/// A complete description of a load. Equal descriptions generate equal operations.
#[derive(Debug, Clone)]
pub struct Load {
    /// Concurrent clients.
    pub clients: usize,
    /// Operations that one client may have in flight. More than one needs a target that
    /// pipelines.
    pub window: usize,
    /// When operations start.
    pub model: LoadModel,
    /// Load that is generated but not measured, before the measured time.
    pub warm_up: Duration,
    /// The measured time.
    pub duration: Duration,
    /// Ends the load early, after this many operations in total.
    pub operations: Option<u64>,
    /// An operation without a response within this time counts as failed.
    pub timeout: Duration,
    /// The operations.
    pub workload: Workload,
}

impl Load {
    /// A closed loop of `clients` that have one operation in flight each.
    pub fn closed(clients: usize, duration: Duration, workload: Workload) -> Self {
        Self {
            clients,
            window: 1,
            model: LoadModel::Closed,
            warm_up: Duration::ZERO,
            duration,
            operations: None,
            timeout: Duration::from_secs(10),
            workload,
        }
    }

    /// The same load with a window of `window` operations for each client.
    #[must_use]
    pub fn with_window(mut self, window: usize) -> Self {
        self.window = window.max(1);
        self
    }

    /// The same load after a warm-up that is not measured.
    #[must_use]
    pub fn with_warm_up(mut self, warm_up: Duration) -> Self {
        self.warm_up = warm_up;
        self
    }
}
