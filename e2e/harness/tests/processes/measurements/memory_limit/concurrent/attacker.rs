//! Repeats one attack at all nodes. A connection is replaced when the node closes it, or after some seconds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use e2e::cluster::security::User;
use e2e::{Cluster, Scenario};
use futures::FutureExt as _;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::super::attacks::{Attack, Input};
use super::super::wire;
use super::NODES;

/// An attack gets this fraction of its connections, so that it leaves some of `max_connections` to the others.
const CONNECTION_DIVISOR: usize = 10;
const MAX_CONNECTIONS: usize = 100;
/// The input of all connections of an attack to one node. An attack with more gets fewer connections.
const MAX_INPUT_BYTES: usize = 32 << 20;
/// The average rate of a connection and its successors. It leaves the processors to the nodes.
const MAX_BYTES_PER_SECOND: f64 = 2e6;
/// Some clients leave during their request, and some stay beyond the timeouts of the node.
const LIFETIME: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(15);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of different responses that are counted. Further ones are only checked.
const MAX_RESPONSES: usize = 4;
const MAX_SUMMARY_CHARACTERS: usize = 70;
/// These parts of a response mean that the attack of a user has a mistake, and tests nothing.
const MISTAKES: [&str; 13] = [
    "NOAUTH",
    "NOPERM",
    "WRONGPASS",
    "WRONGTYPE",
    "NOGROUP",
    "CROSSSLOT",
    "unknown command",
    "HTTP/1.1 401",
    "HTTP/1.1 403",
    "HTTP/1.1 404",
    "Unauthenticated",
    "PermissionDenied",
    "Unimplemented",
];

pub struct Attacker {
    name: String,
    statistics: Arc<Mutex<Statistics>>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct Statistics {
    connections: [u64; NODES],
    responses: BTreeMap<String, u64>,
    mistake: Option<String>,
}

/// Has one connection at a time.
struct Client {
    node: usize,
    address: String,
    input: Input,
    statistics: Arc<Mutex<Statistics>>,
}

impl Attacker {
    pub fn start(
        attack: &Attack,
        cluster: &Cluster,
        user: &User,
        random: &mut StdRng,
    ) -> anyhow::Result<Self> {
        let input = (attack.input)(user);
        let (Input::Raw(data) | Input::Call { data, .. }) = &input;
        let connections = (attack.connections / CONNECTION_DIVISOR)
            .min(MAX_INPUT_BYTES / data.len().max(1))
            .clamp(1, MAX_CONNECTIONS);
        let interval = Duration::from_secs_f64(data.len() as f64 / MAX_BYTES_PER_SECOND).max(LIFETIME.start);
        let statistics = Arc::default();
        let mut tasks = JoinSet::new();
        for node in (0..NODES).cycle().take(NODES * connections) {
            let address = wire::address(cluster, node, &attack.port)?;
            let client = Client { node, address, input: input.clone(), statistics: Arc::clone(&statistics) };
            tasks.spawn(client.repeat(interval, StdRng::from_rng(random)));
        }
        Ok(Self { name: attack.name.clone(), statistics, tasks })
    }

    /// Ends the attack, logs its responses, and returns why it has not reached the nodes.
    pub fn finish(self, scenario: &Scenario) -> Vec<String> {
        let Self { name, statistics, tasks } = self;
        drop(tasks);
        let Statistics { connections, responses, mistake } = &*statistics.lock();
        scenario.log(format_args!("{name}: {connections:?} connections, {responses:?}"));
        let mut violations = Vec::new();
        if connections.contains(&0) {
            violations.push(format!("{name}: the attack did not reach all nodes"));
        }
        if let Some(response) = mistake
            && !name.contains("no user")
        {
            violations.push(format!("{name}: the attack is invalid: {response}"));
        }
        violations
    }
}

impl Client {
    async fn repeat(self, min_interval: Duration, mut random: StdRng) {
        loop {
            let start = Instant::now();
            if let Err(error) = self.send(start + random.random_range(LIFETIME)).await {
                self.record(&error.to_string());
            }
            sleep_until(start + min_interval).await;
        }
    }

    async fn send(&self, deadline: Instant) -> anyhow::Result<()> {
        match &self.input {
            Input::Raw(bytes) => {
                let mut socket = timeout_at(deadline, wire::open_socket(&self.address)).await??;
                self.statistics.lock().connections[self.node] += 1;
                // The node may close the connection, or stop reading.
                let _ = timeout_at(deadline, socket.write_all(bytes)).await;
                while Instant::now() < deadline && !wire::is_closed(&socket) {
                    sleep(CLOSE_POLL_INTERVAL).await;
                }
                let mut response = Vec::with_capacity(8 << 10);
                socket.read_buf(&mut response).now_or_never().transpose()?;
                self.record(&String::from_utf8_lossy(&response));
            }
            Input::Call { method, authorization, data } => {
                let mut channel = timeout_at(deadline, wire::open_channel(&self.address)).await??;
                self.statistics.lock().connections[self.node] += 1;
                let call = wire::call(&mut channel, method, authorization, data.clone());
                let response = timeout_at(deadline, call).await??;
                match tonic::Status::from_header_map(response.headers()) {
                    Some(status) => self.record(&format!("{:?}: {}", status.code(), status.message())),
                    None => self.record("accepted"),
                }
                sleep_until(deadline).await;
            }
        }
        Ok(())
    }

    fn record(&self, response: &str) {
        let mut statistics = self.statistics.lock();
        if let Some(mistake) = MISTAKES.iter().find(|mistake| response.contains(**mistake)) {
            statistics.mistake = response.lines().find(|line| line.contains(mistake)).map(str::to_owned);
        }
        let line = response.lines().find(|line| !matches!(*line, "+OK" | "+QUEUED" | "OK"));
        let line = line.or(response.lines().last()).unwrap_or("no response");
        let line = if line.contains(char::is_control) { "binary data" } else { line };
        let summary: String = line.chars().take(MAX_SUMMARY_CHARACTERS).collect();
        if statistics.responses.len() < MAX_RESPONSES || statistics.responses.contains_key(&summary) {
            *statistics.responses.entry(summary).or_default() += 1;
        }
    }
}
