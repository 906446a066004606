//! Restarts all nodes in order while clients without retries use them through a load balancer. No
//! request may fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::ask::check_ready;
use e2e::commands::trilith;
use e2e::http_connection::HttpConnection;
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};
use futures::future::join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Much longer than the load balancer takes to notice that a node is not ready.
const SHUTDOWN_DELAY: &str = "2s";
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a request may take while a leader moves.
const MAX_REQUEST_TIME: Duration = Duration::from_secs(5);
/// The requests that each client must complete before the next step.
const REQUESTS_PER_STEP: u64 = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn clients_without_retries_see_no_failed_request() -> anyhow::Result<()> {
    let scenario = Scenario::start("restart")?;
    let arguments = ["--shutdown-delay", SHUTDOWN_DELAY].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form(ClusterOptions { arguments, ..ClusterOptions::default() }).await?;
    let nodes = cluster.node_count();
    let http = addresses(&cluster, Cluster::http_address)?;
    let ready = check_health(http.clone());
    let balancer = |addresses| LoadBalancer { addresses, ready: ready.clone(), next: 0 };
    let redis = balancer(addresses(&cluster, Cluster::redis_address)?);
    let text = balancer(addresses(&cluster, Cluster::text_address)?);
    // A repeated increment would be visible in the next reply.
    let increment = |number: u64| ("INCR redis\r\n".to_owned(), format!(":{number}\r\n"));
    let put = |number: u64| (format!("PUT|text|{number}\n"), "OK\n".to_owned());
    let mut clients = [
        Client::start("HTTP", |completed| write_over_http(balancer(http), completed)),
        Client::start("Redis", |completed| write_lines(redis, increment, completed)),
        Client::start("text", |completed| write_lines(text, put, completed)),
    ];
    await_requests(&mut clients).await?;

    for node in 0..nodes {
        let status = cluster.stop(node).await?;
        ensure!(status.success(), "node {node} exited with {status}");
        await_requests(&mut clients).await?;
        cluster.start(node).await?;
        cluster.await_healthy().await?;
        await_requests(&mut clients).await?;
        scenario.log(format_args!("node {node} was restarted, and no request failed"));
    }
    trilith(&cluster.endpoints(), &["rebalance", "--apply"]).await?.success()?;
    await_requests(&mut clients).await?;
    scenario.log("the leaders were distributed again, and no request failed");
    cluster.finish()
}

fn addresses(
    cluster: &Cluster,
    address: impl Fn(&Cluster, usize) -> anyhow::Result<SocketAddr>,
) -> anyhow::Result<Vec<SocketAddr>> {
    (0..cluster.node_count()).map(|node| address(cluster, node)).collect()
}

/// Checks all the time which nodes are ready.
fn check_health(http: Vec<SocketAddr>) -> watch::Receiver<Vec<bool>> {
    let (sender, ready) = watch::channel(vec![true; http.len()]);
    tokio::spawn(async move {
        while !sender.is_closed() {
            let checks = join_all(http.iter().copied().map(check_ready)).await;
            sender.send_replace(checks.iter().map(Result::is_ok).collect());
            sleep(HEALTH_CHECK_INTERVAL).await;
        }
    });
    ready
}

/// Connects clients to nodes that were ready at the last check, in turn. Existing connections stay,
/// as with a Kubernetes Service.
struct LoadBalancer {
    addresses: Vec<SocketAddr>,
    ready: watch::Receiver<Vec<bool>>,
    next: usize,
}

impl LoadBalancer {
    fn next_address(&mut self) -> anyhow::Result<SocketAddr> {
        let ready = self.ready.borrow();
        for _ in 0..self.addresses.len() {
            let node = self.next % self.addresses.len();
            self.next += 1;
            if let (Some(true), Some(address)) = (ready.get(node), self.addresses.get(node)) {
                return Ok(*address);
            }
        }
        anyhow::bail!("no node is ready")
    }
}

/// A client that sends one request after the other until one fails.
struct Client {
    protocol: &'static str,
    completed: Arc<AtomicU64>,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Client {
    fn start<F>(protocol: &'static str, run: impl FnOnce(Arc<AtomicU64>) -> F) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let completed = Arc::new(AtomicU64::new(0));
        let task = tokio::spawn(run(Arc::clone(&completed)));
        Self { protocol, completed, task }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits until each client has completed more requests. Fails if a request has failed.
async fn await_requests(clients: &mut [Client]) -> anyhow::Result<()> {
    for client in clients {
        let protocol = client.protocol;
        let completed = Arc::clone(&client.completed);
        let target = completed.load(Ordering::Relaxed) + REQUESTS_PER_STEP;
        let condition = format!("the {protocol} client makes progress");
        let progress = until(&condition, async || {
            let completed = completed.load(Ordering::Relaxed);
            ensure!(completed >= target, "{completed} requests of {target} are completed");
            Ok(())
        });
        tokio::select! {
            failed = &mut client.task => {
                failed?.with_context(|| format!("a request of the {protocol} client failed"))?;
            }
            progress = progress => progress?,
        }
    }
    Ok(())
}

async fn write_over_http(mut balancer: LoadBalancer, completed: Arc<AtomicU64>) -> anyhow::Result<()> {
    let mut open: Option<HttpConnection> = None;
    loop {
        let connection = match open.take() {
            Some(connection) => connection,
            None => HttpConnection::open(balancer.next_address()?).await?,
        };
        let number = completed.load(Ordering::Relaxed);
        let request = connection.put("/api/v1/kv", "http", number);
        open = timeout(limit::timeout(MAX_REQUEST_TIME), request).await.context("there is no response")??;
        completed.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends lines, and compares the responses. If the connection ends in place of a response, the line
/// was not executed, and is sent again.
async fn write_lines(
    mut balancer: LoadBalancer,
    exchange: impl Fn(u64) -> (String, String),
    completed: Arc<AtomicU64>,
) -> anyhow::Result<()> {
    loop {
        let mut stream = BufReader::new(TcpStream::connect(balancer.next_address()?).await?);
        loop {
            let (request, expected) = exchange(completed.load(Ordering::Relaxed) + 1);
            stream.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            let read = timeout(limit::timeout(MAX_REQUEST_TIME), stream.read_line(&mut response)).await;
            if read.context("there is no response")?? == 0 {
                break;
            }
            ensure!(response == expected, "{request:?} got {response:?}");
            completed.fetch_add(1, Ordering::Relaxed);
        }
    }
}
