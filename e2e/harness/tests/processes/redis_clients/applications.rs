//! Tests applications of Redis with their default settings: see `e2e/clients/application.sh`.

use std::net::SocketAddr;

use anyhow::Context as _;
use e2e::redis::RedisServer;
use e2e::redis::programs::run;
use e2e::{Cluster, ClusterOptions};

use crate::redis_clients::scripts::client_path;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn celery_runs_jobs() -> anyhow::Result<()> {
    check_application("celery", 1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn rq_runs_jobs() -> anyhow::Result<()> {
    check_application("rq", 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn bullmq_runs_jobs() -> anyhow::Result<()> {
    check_application("bullmq", 3).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn sidekiq_runs_jobs() -> anyhow::Result<()> {
    check_application("sidekiq", 4).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn asynq_runs_jobs() -> anyhow::Result<()> {
    check_application("asynq", 5).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn spring_session_shares_sessions() -> anyhow::Result<()> {
    check_application("spring-session", 6).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn django_caches_values() -> anyhow::Result<()> {
    check_application("django-cache", 7).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn django_channels_delivers_messages() -> anyhow::Result<()> {
    check_application("django-channels", 8).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn socket_io_broadcasts_between_servers() -> anyhow::Result<()> {
    check_application("socket.io", 9).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn flask_limiter_limits_requests() -> anyhow::Result<()> {
    check_application("flask-limiter", 10).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn redis_py_has_locks_and_pipelines() -> anyhow::Result<()> {
    check_application("redis-py", 11).await
}

/// Runs an application with a real Redis, and then with two nodes of a cluster. The table of the database
/// does not exist before.
async fn check_application(name: &str, database: u8) -> anyhow::Result<()> {
    let server = RedisServer::start(&[]).await?;
    run_application(name, database, [server.address(); 2]).await.context("it fails with a real Redis")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    run_application(name, database, [cluster.redis_address(0)?, cluster.redis_address(1)?]).await?;
    cluster.finish()
}

async fn run_application(name: &str, database: u8, addresses: [SocketAddr; 2]) -> anyhow::Result<()> {
    let [first, second] = addresses.map(|address| format!("redis://{address}/{database}"));
    let arguments = [name.to_owned(), first, second];
    run(client_path("application.sh"), &arguments, b"").await?.exited_with(0)
}
