//! Stops a node that can no longer guarantee its data.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, resume_unwind};

use futures::FutureExt;

use super::simulation;

/// Ends the task of a simulated node that has stopped.
struct SimulatedStop;

/// Logs the reason and aborts the process at once, without flushing. A disk that has failed once is
/// not written to again, and no doubtful data is served.
pub fn stop(what: &str, why: &dyn Display) -> ! {
    tracing::error!(error = %why, "{what}; this node stops, because it can no longer guarantee its data");
    if simulation::is_active() {
        simulation::note_stop(format!("{what}: {why}"));
        resume_unwind(Box::new(SimulatedStop));
    }
    std::process::abort()
}

/// Runs a task that the node depends on. If it panics, the node stops.
pub async fn stop_on_panic<T>(work: impl Future<Output = T>) -> T {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(done) => done,
        // The runtime must not see the panic, which would end the simulation.
        Err(panic) if simulation::is_active() => {
            if !panic.is::<SimulatedStop>() {
                simulation::note_stop("a task of this node has panicked".to_owned());
            }
            std::future::pending().await
        }
        Err(_) => stop("a task of this node has panicked", &"see the previous log message"),
    }
}
