//! Invalid, endless and unread traffic on the Redis listeners: the server must return the errors of
//! the protocol, bound its memory, and still serve other clients.
//!
//! ```text
//!   frames        invalid and oversized frames
//!   crowds        many connections with little activity: idle, incomplete, byte by byte
//!   unread        clients that do not read their replies
//!   bystander     a well-behaved client, and the server's memory
//! ```
//!
//! Every test also runs against a real Redis, to verify the test itself.

mod bystander;
pub mod crowds;
mod frames;
mod unread;

use std::net::SocketAddr;

use anyhow::ensure;
use e2e::redis::RedisServer;
use e2e::{Cluster, ClusterOptions, Scenario};
use rand::RngExt as _;
use rustix::process::Pid;

/// A server under test.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// The listen address.
    pub address: SocketAddr,
    /// The process id.
    pub process: Pid,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn redis_withstands_bad_input() -> anyhow::Result<()> {
    let scenario = Scenario::start("bad input for redis")?;
    crowds::raise_limit(&scenario)?;
    let clients = ["--maxclients", "15000", "--client-output-buffer-limit", "normal 64mb 64mb 0"];
    let server = RedisServer::start(&clients).await?;
    let target = Target { address: server.address(), process: server.process_id()? };
    run_all_checks(&scenario, target).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn trilith_withstands_bad_input() -> anyhow::Result<()> {
    let scenario = Scenario::start("bad input for trilith")?;
    crowds::raise_limit(&scenario)?;
    let arguments = ["--max-connections", "15000"].map(str::to_owned).to_vec();
    let cluster = Cluster::form(ClusterOptions { nodes: 1, arguments, ..ClusterOptions::default() }).await?;
    let process = cluster.process_id(0)?;
    run_all_checks(&scenario, Target { address: cluster.redis_address(0)?, process }).await?;
    let redirecting = Target { address: cluster.redis_cluster_address(0)?, process };
    frames::invalid_frames_are_rejected(redirecting).await?;
    scenario.log("the Redis Cluster listener rejects the same frames");
    cluster.finish()
}

/// Runs all checks, even if one fails.
async fn run_all_checks(scenario: &Scenario, target: Target) -> anyhow::Result<()> {
    let seed = scenario.random(1).random();
    let mut failed = 0;
    let mut record = |outcome: anyhow::Result<String>| {
        failed += usize::from(outcome.is_err());
        scenario.log(outcome.unwrap_or_else(|error| format!("FAILED: {error:#}")));
    };
    record(frames::invalid_frames_are_rejected(target).await);
    record(frames::http_requests_close_the_connection(target).await);
    record(frames::random_bytes_are_harmless(target, seed).await);
    record(crowds::incomplete_commands(target).await);
    record(crowds::byte_by_byte(target).await);
    record(crowds::idle(target).await);
    record(unread::late_reads_get_all_replies(target).await);
    record(unread::large_values_all_arrive(target).await);
    record(unread::unread_replies_are_bounded(target).await);
    ensure!(failed == 0, "{failed} checks failed, see above");
    Ok(())
}
