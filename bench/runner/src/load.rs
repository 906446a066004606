//! Sends operations in a closed loop: a client sends its next pipeline when it has all responses.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream::FuturesUnordered};
use hdrhistogram::Histogram;
use tokio::time::{Instant, sleep_until, timeout};

use crate::client::{Api, Client, Target};
use crate::row::{Concurrency, Protocol, Row};
use crate::workload::{Generator, Key, Operation};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of the values in a pipeline of the initial data, unless one value is larger.
const FILL_PIPELINE_BYTES: usize = 16 << 10;
/// The time between two attempts to write after a failure.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const MAX_PROBES: usize = 1_000;

/// The load of one row on one cluster.
pub struct Load {
    row: Row,
    generator: RefCell<Generator>,
}

/// What the clients saw. Latencies are those of a whole pipeline.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measurement {
    pub per_second: f64,
    pub p50_ms: f64,
    /// Corrected for coordinated omission.
    pub p99_ms: f64,
    /// All operations, also those before and after the measured time.
    pub operations: usize,
}

/// Counts the pipelines that end within the measured time.
struct Recorder {
    start: Instant,
    end: Instant,
    latencies_us: Histogram<u64>,
    measured_operations: usize,
    operations: usize,
}

impl Load {
    pub fn new(row: Row) -> Self {
        Self { row, generator: RefCell::new(Generator::new(row.workload, row.data)) }
    }

    /// Writes each key once, in the fastest way that the target has.
    pub async fn fill(&self, mut target: Target) -> anyhow::Result<()> {
        if let Api::Trilith { protocol: protocol @ Protocol::Grpc, .. } = &mut target.api {
            *protocol = Protocol::Stream;
        }
        let Concurrency { clients, pipeline } = match target.api {
            Api::Etcd | Api::Trilith { protocol: Protocol::Rest, .. } => {
                Concurrency { clients: 128, pipeline: 1 }
            }
            _ => {
                Concurrency { clients: 16, pipeline: FILL_PIPELINE_BYTES.div_ceil(self.row.data.value_bytes) }
            }
        };
        let keys = RefCell::new((0..self.row.data.keys).map(Key));
        let write = |key| self.generator.borrow_mut().initial_write(key);
        run_clients(connect(&target, clients).await?, async |mut client| {
            loop {
                let operations: Vec<_> = keys.borrow_mut().by_ref().take(pipeline).map(write).collect();
                if operations.is_empty() {
                    return Ok(());
                }
                self.execute(&mut client, &operations).await?;
            }
        })
        .await
    }

    pub async fn run(&self, target: &Target, duration: Duration) -> anyhow::Result<Measurement> {
        let Concurrency { clients, pipeline } = self.row.concurrency;
        let clients = connect(target, clients).await?;
        measure(clients, duration, pipeline, async |client| {
            self.execute(client, &self.operations(pipeline)).await
        })
        .await
    }

    /// The time from `fault` until an operation succeeds. Attempts do not wait for earlier ones, so the
    /// result does not depend on any timeout.
    pub async fn recovery_time(
        &self,
        target: &Target,
        fault: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Duration> {
        let clients = connect(target, MAX_PROBES).await?;
        fault()?;
        let start = Instant::now();
        let probe = async |(mut client, number): (Client, u32)| {
            sleep_until(start + PROBE_INTERVAL * number).await;
            self.execute(&mut client, &self.operations(1)).await
        };
        let mut probes: FuturesUnordered<_> = clients.into_iter().zip(1..).map(probe).collect();
        while let Some(outcome) = probes.next().await {
            if outcome.is_ok() {
                return Ok(start.elapsed());
            }
        }
        bail!("none of {MAX_PROBES} operations succeeded after the fault")
    }

    fn operations(&self, count: usize) -> Vec<Operation> {
        let mut generator = self.generator.borrow_mut();
        (0..count).map(|_| generator.operation()).collect()
    }

    async fn execute(&self, client: &mut Client, operations: &[Operation]) -> anyhow::Result<()> {
        timeout(REQUEST_TIMEOUT, client.execute(operations)).await.context("a request got no response")??;
        let mut generator = self.generator.borrow_mut();
        operations.iter().for_each(|operation| generator.acknowledge(operation));
        Ok(())
    }
}

impl Recorder {
    fn new(start: Instant, end: Instant) -> anyhow::Result<Self> {
        Ok(Self { start, end, latencies_us: Histogram::new(3)?, measured_operations: 0, operations: 0 })
    }

    fn record(&mut self, operations: usize, sent: Instant, received: Instant) -> anyhow::Result<()> {
        self.operations += operations;
        if (self.start..self.end).contains(&received) {
            self.measured_operations += operations;
        }
        // A stall that lasts beyond the end must show in the latencies too.
        if received >= self.start {
            self.latencies_us.record((received - sent).as_micros() as u64)?;
        }
        Ok(())
    }

    fn finish(self) -> anyhow::Result<Measurement> {
        ensure!(!self.latencies_us.is_empty(), "no operation was measured: increase --seconds");
        let p50_us = self.latencies_us.value_at_quantile(0.5);
        // A waiting client sends nothing. This adds what it would have sent at its median rate.
        let corrected = self.latencies_us.clone_correct(p50_us);
        Ok(Measurement {
            per_second: self.measured_operations as f64 / (self.end - self.start).as_secs_f64(),
            p50_ms: p50_us as f64 / 1e3,
            p99_ms: corrected.value_at_quantile(0.99) as f64 / 1e3,
            operations: self.operations,
        })
    }
}

async fn connect(target: &Target, count: usize) -> anyhow::Result<Vec<Client>> {
    timeout(REQUEST_TIMEOUT, target.connect(count)).await.context("the clients could not connect")?
}

/// Measures for `duration`, after a warm-up of a quarter of it. Each call of `send` has this many operations. The
/// first error ends the load.
pub async fn measure<C>(
    clients: Vec<C>,
    duration: Duration,
    operations: usize,
    send: impl AsyncFn(&mut C) -> anyhow::Result<()>,
) -> anyhow::Result<Measurement> {
    let start = Instant::now() + duration / 4;
    let end = start + duration;
    let recorder = RefCell::new(Recorder::new(start, end)?);
    run_clients(clients, async |mut client| {
        while Instant::now() < end {
            let sent = Instant::now();
            send(&mut client).await?;
            recorder.borrow_mut().record(operations, sent, Instant::now())?;
        }
        Ok(())
    })
    .await?;
    recorder.into_inner().finish()
}

pub async fn run_clients<C>(
    clients: Vec<C>,
    run: impl AsyncFn(C) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let running: FuturesUnordered<_> = clients.into_iter().map(|client| run(client)).collect();
    // All clients are in one task, whose budget would otherwise end after a few of them.
    tokio::task::unconstrained(running.try_collect()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_does_not_count_and_a_stall_at_the_end_does() {
        let origin = Instant::now();
        let at = |ms| origin + Duration::from_millis(ms);
        let mut recorder = Recorder::new(at(501), at(2_501)).unwrap();
        for ms in 0..1_500 {
            recorder.record(2, at(ms), at(ms + 1)).unwrap();
        }
        recorder.record(2, at(1_500), at(3_000)).unwrap();

        let Measurement { per_second, p50_ms, p99_ms, operations } = recorder.finish().unwrap();
        assert_eq!((per_second, p50_ms, operations), (1_000.0, 1.0, 3_002));
        assert!(p99_ms > 1_400.0, "{p99_ms}");
    }
}
