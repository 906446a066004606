//! A load balancer for Redis clients that behaves like a Service of Kubernetes: new connections go to ready nodes, and
//! open ones stay where they are. It also records what became of each BRPOP.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use super::Reply;
use crate::Cluster;
use crate::cluster::ask::check_ready;

/// The period, the timeout and the failure threshold of a readiness probe.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const FAILURE_THRESHOLD: usize = 3;

/// A running load balancer. Dropping it closes its connections.
#[derive(Debug)]
pub struct LoadBalancer {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    _tasks: JoinSet<()>,
}

/// The outcomes of BRPOP.
#[derive(Debug, Clone, Default)]
pub struct Pops {
    /// The elements that were sent to clients.
    pub delivered: Vec<String>,
    /// The number of connections that ended while a pop had no reply.
    pub broken: usize,
}

#[derive(Debug, Default)]
struct State {
    /// In the order of their next connections.
    ready: Vec<SocketAddr>,
    pops: Pops,
}

impl LoadBalancer {
    pub async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let state = Arc::default();
        let mut tasks = JoinSet::new();
        for node in 0..cluster.node_count() {
            tasks.spawn(probe(cluster.http_address(node)?, cluster.redis_address(node)?, Arc::clone(&state)));
        }
        tasks.spawn(accept(listener, Arc::clone(&state)));
        Ok(Self { address, state, _tasks: tasks })
    }

    /// The number of nodes that get new connections.
    pub fn ready_nodes(&self) -> usize {
        self.state.lock().ready.len()
    }

    pub fn pops(&self) -> Pops {
        self.state.lock().pops.clone()
    }
}

async fn probe(http: SocketAddr, redis: SocketAddr, state: Arc<Mutex<State>>) {
    let mut ticks = interval(PROBE_PERIOD);
    let mut failures = 0;
    loop {
        ticks.tick().await;
        let is_ready = matches!(timeout(PROBE_TIMEOUT, check_ready(http)).await, Ok(Ok(())));
        failures = if is_ready { 0 } else { failures + 1 };
        let ready = &mut state.lock().ready;
        if is_ready && !ready.contains(&redis) {
            ready.push(redis);
        } else if failures >= FAILURE_THRESHOLD {
            ready.retain(|node| *node != redis);
        }
    }
}

async fn accept(listener: TcpListener, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let ready = &mut state.lock().ready;
        let Some(node) = ready.first().copied() else { continue };
        ready.rotate_left(1);
        let state = Arc::clone(&state);
        connections.spawn(async move {
            let mut open_pop = None;
            // An error ends the connection, as a close does.
            let _ = forward(client, node, &mut open_pop, &state).await;
            state.lock().pops.broken += usize::from(open_pop.is_some());
        });
    }
}

/// `open_pop` has the incomplete reply of a BRPOP. Workers send that command alone.
async fn forward(
    mut client: TcpStream,
    node: SocketAddr,
    open_pop: &mut Option<Vec<u8>>,
    state: &Mutex<State>,
) -> anyhow::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let mut request = Vec::with_capacity(16 << 10);
    let mut reply = Vec::with_capacity(16 << 10);
    loop {
        let count = tokio::select! {
            count = client.read_buf(&mut request) => count?,
            count = node.read_buf(&mut reply) => count?,
        };
        if count == 0 {
            return Ok(());
        }
        if String::from_utf8_lossy(&request).to_uppercase().contains("\r\nBRPOP\r\n") {
            *open_pop = Some(Vec::new());
        }
        node.write_all(&request).await?;
        client.write_all(&reply).await?;
        if let Some(received) = open_pop {
            received.extend(&reply);
            if let Some((complete, _)) = Reply::parse(received)? {
                if let Some(element) = complete.array_items().unwrap_or_default().last() {
                    state.lock().pops.delivered.push(String::from_utf8_lossy(element.bytes()?).into_owned());
                }
                *open_pop = None;
            }
        }
        request.clear();
        reply.clear();
    }
}
