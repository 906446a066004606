//! A well-behaved client. It checks that the server stays responsive, and measures the server's
//! memory.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit;
use e2e::redis::{Connection, Reply};
use rustix::process::Pid;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::redis_bad_input::Target;

/// The maximum latency for the well-behaved client. It shares two cores with the bad client.
const MAX_LATENCY: Duration = Duration::from_secs(3);
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(10);

/// A well-behaved client that runs in the background.
pub struct Bystander {
    target: Target,
    before: u64,
    /// The client stops when this is dropped. After a failed check, it would disturb the next one.
    stop: oneshot::Receiver<()>,
    task: JoinHandle<anyhow::Result<Measurements>>,
}

#[derive(Debug, Default)]
pub struct Measurements {
    rounds: u64,
    slowest: Duration,
    max_bytes: u64,
}

impl Bystander {
    /// Starts the client.
    pub async fn begin(target: Target) -> anyhow::Result<Self> {
        let (running, stop) = oneshot::channel();
        let mut connection = Connection::open(target.address).await?;
        let before = resident_bytes(target.process)?;
        let task = tokio::spawn(async move {
            let mut measurements = Measurements::default();
            while measurements.rounds == 0 || !running.is_closed() {
                let value = measurements.rounds.to_string();
                let began = Instant::now();
                let set = connection.command(&["SET", "bystander", &value]).await?;
                ensure!(set == Reply::Simple("OK".to_owned()), "SET returned {set}");
                let got = connection.command(&["GET", "bystander"]).await?;
                ensure!(got == Reply::Bulk(Some(value.into_bytes())), "GET returned {got}");
                measurements.slowest = measurements.slowest.max(began.elapsed());
                measurements.max_bytes = measurements.max_bytes.max(resident_bytes(target.process)?);
                measurements.rounds += 1;
                tokio::time::sleep(PAUSE).await;
            }
            Ok(measurements)
        });
        Ok(Self { target, before, stop, task })
    }

    /// Stops the client. Fails if a request was too slow, or if the server grew by more than
    /// `growth` bytes.
    pub async fn end(self, growth: u64) -> anyhow::Result<String> {
        // A new client must be served too.
        let mut late = Connection::open(self.target.address).await?;
        let pong = late.command(&["PING"]).await.context("a new client")?;
        ensure!(pong == Reply::Simple("PONG".to_owned()), "PING returned {pong}");
        drop(self.stop);
        let seen = self.task.await.context("the bystander failed")??;
        let Measurements { rounds, slowest, max_bytes: most_bytes } = seen;
        limit::check("a round of the bystander", slowest, MAX_LATENCY)?;
        let grown = most_bytes.saturating_sub(self.before);
        ensure!(grown <= growth, "the server grew by {} MiB, not by {}", grown >> 20, growth >> 20);
        Ok(format!(
            "{rounds} rounds of another client, the slowest {slowest:?}; the server grew by {} MiB",
            grown >> 20
        ))
    }
}

/// The resident memory of a process.
fn resident_bytes(process: Pid) -> anyhow::Result<u64> {
    let file = format!("/proc/{}/status", process.as_raw_nonzero());
    let status = std::fs::read_to_string(&file).with_context(|| format!("{file}: has the server died?"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no memory")?;
    let kibibytes: u64 = line.split_whitespace().next().unwrap_or_default().parse()?;
    Ok(kibibytes << 10)
}
