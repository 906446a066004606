//! Tests that existing Redis clients and libraries work with Trilith.
//!
//! ```text
//!   listeners      the addresses of a real Redis or of Trilith
//!   command_lines  redis-cli, redis-benchmark, netcat, socat
//!   crates         the crates redis and fred
//!   scripts        clients and frameworks of other languages, with the programs in e2e/clients
//!   loss           each client while a node is killed
//!   applications   job queues, sessions, caches, rate limits and locks with their default settings
//!   failover       jobs, client-side caches, locks and messages while the leader is killed
//!   exporter       the metrics of redis_exporter
//!   suites         the test suites of redis-py, RQ and asynq
//! ```
//!
//! Every test also runs against a real Redis, to verify the test itself.

mod applications;
mod command_lines;
mod crates;
mod exporter;
mod failover;
mod listeners;
mod loss;
pub mod scripts;
mod suites;

use std::pin::Pin;

use anyhow::ensure;
use e2e::redis::{RedisCluster, RedisServer, inspection};
use e2e::{Cluster, ClusterOptions, Scenario};

use listeners::Listeners;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn clients_work_with_redis() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients of redis")?;
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("socket");
    let server = RedisServer::start(&["--unixsocket", &socket.display().to_string()]).await?;
    let cluster = RedisCluster::form().await?;
    let listeners =
        Listeners { forwarding: vec![server.address()], redirecting: cluster.addresses(), socket };
    every_round(&scenario, &listeners).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn clients_work_with_trilith() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients of trilith")?;
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("socket");
    let cluster = with_socket(&socket.display().to_string()).await?;
    let listeners = Listeners::of_cluster(&cluster, socket)?;
    every_round(&scenario, &listeners).await?;
    command_lines::update(&listeners).await?;
    scenario.log("UPDATE, which only Trilith has, writes only existing keys");
    command_lines::unsupported_commands_abort_transactions(&listeners).await?;
    scenario.log("a transaction with an unsupported command has no effect");
    cluster.finish()
}

/// The clients that need no other program.
#[tokio::test(flavor = "multi_thread")]
async fn rust_clients_work_with_all_redis_listeners() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("socket");
    let cluster = with_socket(&socket.display().to_string()).await?;
    let listeners = Listeners::of_cluster(&cluster, socket)?;
    crates::redis_plain(&listeners).await?;
    crates::redis_in_a_cluster(&listeners).await?;
    crates::fred_plain(&listeners).await?;
    crates::fred_in_a_cluster(&listeners).await?;
    inspection::check_expiry(listeners.plain()?).await?;
    inspection::check_scan_guarantee(listeners.plain()?).await?;
    cluster.finish()
}

/// Starts three nodes. The first also listens on a Unix socket. It does so from the start, because
/// a restarted node has no leaders for a while.
async fn with_socket(socket: &str) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::start_nodes(ClusterOptions { nodes: 0, ..ClusterOptions::default() }).await?;
    cluster.start_node(None, &["--redis-socket", socket]).await?;
    cluster.init(0).await?;
    cluster.add_node().await?;
    cluster.add_node().await?;
    cluster.create_table("default", 8).await?;
    cluster.await_healthy().await?;
    Ok(cluster)
}

/// Runs all clients, even if one fails.
async fn every_round(scenario: &Scenario, listeners: &Listeners) -> anyhow::Result<()> {
    type Round<'a> = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send + 'a>>;
    let mut rounds: Vec<(&str, Round<'_>)> = vec![
        ("redis-cli", Box::pin(command_lines::redis_cli(listeners))),
        ("redis-cli -c", Box::pin(command_lines::redis_cli_in_a_cluster(listeners))),
        ("redis-benchmark", Box::pin(command_lines::redis_benchmark(listeners))),
        ("redis-benchmark --cluster", Box::pin(command_lines::redis_benchmark_in_a_cluster(listeners))),
        ("netcat", Box::pin(command_lines::netcat(listeners))),
        ("socat on the Unix socket", Box::pin(command_lines::socat(listeners))),
        ("the crate redis", Box::pin(crates::redis_plain(listeners))),
        ("the crate redis in a cluster", Box::pin(crates::redis_in_a_cluster(listeners))),
        ("the crate fred", Box::pin(crates::fred_plain(listeners))),
        ("the crate fred in a cluster", Box::pin(crates::fred_in_a_cluster(listeners))),
        ("redis-py", Box::pin(scripts::redis_py(listeners))),
        ("redis-py, asyncio", Box::pin(scripts::redis_py_asyncio(listeners))),
        ("redis-py, RedisCluster", Box::pin(scripts::redis_py_in_a_cluster(listeners))),
        ("Jedis", Box::pin(scripts::jedis(listeners))),
        ("JedisCluster", Box::pin(scripts::jedis_in_a_cluster(listeners))),
    ];
    for (name, language) in scripts::Language::server_and_cluster().await? {
        rounds.push((name, Box::pin(scripts::server_and_cluster(language, listeners))));
    }
    let mut failed = Vec::new();
    for (name, round) in rounds {
        match round.await {
            Ok(()) => scenario.log(format_args!("{name} works")),
            Err(error) => {
                scenario.log(format_args!("{name} FAILED: {error:#}"));
                failed.push(name);
            }
        }
    }
    ensure!(failed.is_empty(), "these clients failed, see above: {failed:?}");
    Ok(())
}
