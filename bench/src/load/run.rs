//! Runs a load.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::{task::JoinSet, time::Instant};

use super::{
    Load, LoadModel,
    latency::{HistogramError, LatencySummary},
    schedule::Schedule,
    worker::{Tally, Worker},
};
use crate::target::Target;

/// Why a load has no result.
#[derive(Debug, Error)]
pub enum LoadError {
    /// No operation succeeded.
    #[error("no operation succeeded; {failed} failed, the last one with: {last}")]
    NothingSucceeded {
        /// The number of failed operations.
        failed: u64,
        /// The error of the last failed operation.
        last: String,
    },
    /// Latencies could not be recorded.
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    /// The task of a client panicked.
    #[error("a client task failed: {0}")]
    Client(#[from] tokio::task::JoinError),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadResult {
    /// Successful operations that started within the measured time.
    pub operations: u64,
    /// The time from the end of the warm-up to the last response.
    pub seconds: f64,
    /// Operations per second that ended within the measured time. After it, the number of clients falls.
    pub per_second: f64,
    /// Successful operations, including the warm-up. Compare it with server counters that were read
    /// before and after the load.
    pub succeeded: u64,
    /// Reads of keys that do not exist.
    pub missing: u64,
    /// Operations that failed or timed out.
    pub failed: u64,
    /// The error of the last failed operation.
    pub last_failure: Option<String>,
    /// Latencies, from sending in a closed loop, from the intended start in an open loop.
    pub latency: LatencySummary,
    /// Latencies corrected for coordinated omission. Equal to `latency` in an open loop.
    pub corrected: LatencySummary,
    /// The longest time without a success.
    pub longest_gap_ms: u64,
    /// The time from the last success to the end.
    pub silence_at_end_ms: u64,
}

/// Runs a load to completion.
///
/// Every client is a task of the caller's runtime. Use a current-thread runtime: the generator
/// shares the machine with the measured servers, and one thread takes the least CPU time from them.
pub async fn run<T: Target>(target: &Arc<T>, load: &Load) -> Result<LoadResult, LoadError> {
    let begin = Instant::now();
    let measure_from = begin + load.warm_up;
    let end = measure_from + load.duration;
    let schedule = Arc::new(Schedule::new(load.model, begin, end, load.operations));
    let mut clients = JoinSet::new();
    for client in 0..load.clients.max(1) {
        let worker = Worker {
            client,
            target: Arc::clone(target),
            schedule: Arc::clone(&schedule),
            operations: load.workload.for_client(client),
            window: load.window.max(1),
            model: load.model,
            timeout: load.timeout,
            measure_from,
            end,
        };
        clients.spawn(worker.run());
    }
    let mut total = Tally::new(measure_from)?;
    while let Some(tally) = clients.join_next().await {
        total.merge(tally??)?;
    }
    summarise(total, load, measure_from, end)
}

fn summarise(
    total: Tally,
    load: &Load,
    measure_from: Instant,
    end: Instant,
) -> Result<LoadResult, LoadError> {
    if total.succeeded == 0 {
        let last = total.last_failure.unwrap_or_else(|| "no operation was started".to_owned());
        return Err(LoadError::NothingSucceeded { failed: total.failed, last });
    }
    let corrected = match load.model {
        LoadModel::Closed => total.latencies.corrected(),
        LoadModel::Pausing(_) | LoadModel::Open { .. } => total.latencies.clone(),
    };
    let elapsed = total.last_response.saturating_duration_since(measure_from).max(Duration::from_micros(1));
    Ok(LoadResult {
        operations: total.measured,
        seconds: elapsed.as_secs_f64(),
        per_second: total.completed as f64 / elapsed.min(load.duration).as_secs_f64(),
        succeeded: total.succeeded,
        missing: total.missing,
        failed: total.failed,
        last_failure: total.last_failure,
        latency: total.latencies.summary(),
        corrected: corrected.summary(),
        longest_gap_ms: total.timeline.longest_gap().as_millis() as u64,
        silence_at_end_ms: total.timeline.silence_before(end).as_millis() as u64,
    })
}
