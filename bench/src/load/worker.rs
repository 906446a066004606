//! The loop of one client.
//!
//! ```text
//!             ┌── the window has room, and the operation is due ──► send ──┐
//! operation ──┤                                                            ├─► repeat
//!             └── otherwise ──────────────────────► receive and record ────┘
//! ```
//!
//! The loop is the same for unary calls, with a window of one operation, and for streams with many
//! operations in flight. [`Connection`] hides the difference.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    LoadModel,
    latency::{HistogramError, Latencies},
    schedule::{Schedule, ScheduledOperation},
    timeline::Timeline,
    workload::Operations,
};
use crate::target::{Connection, Outcome, Request, Response, Target, Ticket};

/// Delay after a failed connection or operation. Without it, clients would retry a dead server in a
/// busy loop, and take CPU time from the surviving servers.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(10);

/// The results of one client, or of all clients together.
#[derive(Debug)]
pub struct Tally {
    /// Latencies of the `measured` operations.
    pub latencies: Latencies,
    /// Successful operations that started within the measured time.
    pub measured: u64,
    /// Successful operations that ended within it.
    pub completed: u64,
    /// Successful operations, including the warm-up.
    pub succeeded: u64,
    /// Reads among them of keys that do not exist.
    pub missing: u64,
    /// Operations that failed or timed out.
    pub failed: u64,
    /// The error of the last failed operation.
    pub last_failure: Option<String>,
    /// The times of successful operations since the end of the warm-up.
    pub timeline: Timeline,
    /// The time of the last response.
    pub last_response: Instant,
}

impl Tally {
    /// An empty tally. The measured time starts at `measure_from`.
    pub fn new(measure_from: Instant) -> Result<Self, HistogramError> {
        Ok(Self {
            latencies: Latencies::new()?,
            measured: 0,
            completed: 0,
            succeeded: 0,
            missing: 0,
            failed: 0,
            last_failure: None,
            timeline: Timeline::new(measure_from),
            last_response: measure_from,
        })
    }

    /// Adds the results of another client.
    pub fn merge(&mut self, other: Self) -> Result<(), HistogramError> {
        self.latencies.merge(&other.latencies)?;
        self.measured += other.measured;
        self.completed += other.completed;
        self.succeeded += other.succeeded;
        self.missing += other.missing;
        self.failed += other.failed;
        self.last_failure = other.last_failure.or(self.last_failure.take());
        self.timeline.merge(&other.timeline);
        self.last_response = self.last_response.max(other.last_response);
        Ok(())
    }

    fn fail(&mut self, operations: usize, why: impl Into<String>) {
        self.failed += operations as u64;
        self.last_failure = Some(why.into());
    }
}

/// One client of a load.
pub struct Worker<T: Target> {
    /// The number of this client.
    pub client: usize,
    /// The system under load.
    pub target: Arc<T>,
    /// The schedule, shared by all clients.
    pub schedule: Arc<Schedule>,
    /// Generates the operations of this client.
    pub operations: Operations,
    /// The maximum number of operations in flight.
    pub window: usize,
    pub model: LoadModel,
    /// How long the client waits for a response.
    pub timeout: Duration,
    /// The end of the warm-up. Operations that start earlier are not measured.
    pub measure_from: Instant,
    /// The end of the measured time.
    pub end: Instant,
}

impl<T: Target> Worker<T> {
    /// Runs until the schedule is empty, and every operation has a response or has timed out.
    pub async fn run(mut self) -> Result<Tally, HistogramError> {
        let mut tally = Tally::new(self.measure_from)?;
        let mut unsent = None;
        while let Some(next) = unsent.take().or_else(|| self.schedule.take(Instant::now())) {
            match self.target.connect(self.client).await {
                Ok(connection) => unsent = self.drive_connection(connection, next, &mut tally).await,
                Err(error) => {
                    tally.fail(1, error.to_string());
                    // Wait until the failed operation is due. Otherwise clients that cannot connect
                    // would use up the remaining schedule of an open loop at once.
                    let retry_at = Instant::now() + PAUSE_AFTER_FAILURE;
                    sleep_until(next.due.map_or(retry_at, |due| due.max(retry_at))).await;
                }
            }
        }
        Ok(tally)
    }

    /// Keeps the window of one connection full until the load ends or the connection fails. Returns
    /// an operation that was taken from the schedule but not sent.
    async fn drive_connection(
        &mut self,
        mut connection: T::Connection,
        first: ScheduledOperation,
        tally: &mut Tally,
    ) -> Option<ScheduledOperation> {
        let mut unsent = Some(first);
        let mut in_flight = 0;
        let mut batch: Vec<Request> = Vec::with_capacity(self.window);
        let mut responses: Vec<Response> = Vec::with_capacity(self.window);
        loop {
            let now = Instant::now();
            while in_flight + batch.len() < self.window {
                let Some(next) = unsent.take().or_else(|| self.schedule.take(now)) else { break };
                if next.due.is_some_and(|due| due > now) {
                    unsent = Some(next);
                    break;
                }
                batch.push(self.issue(next, now));
            }
            if !batch.is_empty() {
                let sent = batch.len();
                in_flight += sent;
                if let Err(error) = connection.send(&mut batch).await {
                    tally.fail(in_flight, error.to_string());
                    sleep(PAUSE_AFTER_FAILURE).await;
                    return unsent;
                }
            }
            // An operation is held back only while the window has room for it. With a full window
            // the client waits for responses only.
            let due = unsent.and_then(|operation| operation.due);
            if in_flight == 0 {
                match due {
                    Some(due) => sleep_until(due).await,
                    None => return None,
                }
                continue;
            }
            let received = match due {
                None => timeout(self.timeout, connection.receive(&mut responses)).await,
                Some(due) => tokio::select! {
                    () = sleep_until(due) => continue,
                    received = timeout(self.timeout, connection.receive(&mut responses)) => received,
                },
            };
            match received {
                Ok(Ok(())) => {
                    in_flight = in_flight.saturating_sub(responses.len());
                    self.record(&mut responses, tally).await;
                    if let LoadModel::Pausing(mean) = self.model {
                        sleep(self.operations.pause(mean)).await;
                    }
                }
                Ok(Err(error)) => {
                    tally.fail(in_flight, error.to_string());
                    sleep(PAUSE_AFTER_FAILURE).await;
                    return unsent;
                }
                Err(_) => {
                    tally.fail(in_flight, format!("no response within {:?}", self.timeout));
                    return unsent;
                }
            }
        }
    }

    fn issue(&mut self, scheduled: ScheduledOperation, now: Instant) -> Request {
        Request {
            operation: self.operations.next(scheduled.number),
            ticket: Ticket { start: scheduled.start(now) },
        }
    }

    async fn record(&self, responses: &mut Vec<Response>, tally: &mut Tally) {
        let now = Instant::now();
        let mut any_failed = false;
        for Response { ticket, outcome } in responses.drain(..) {
            if let Outcome::Failed(why) = outcome {
                tally.fail(1, why);
                any_failed = true;
                continue;
            }
            tally.succeeded += 1;
            tally.missing += u64::from(outcome == Outcome::Missing);
            tally.completed += u64::from((self.measure_from..=self.end).contains(&now));
            tally.timeline.record(now);
            if ticket.start >= self.measure_from {
                tally.measured += 1;
                tally.latencies.record(now.saturating_duration_since(ticket.start));
            }
        }
        tally.last_response = tally.last_response.max(now);
        if any_failed {
            sleep(PAUSE_AFTER_FAILURE).await;
        }
    }
}
