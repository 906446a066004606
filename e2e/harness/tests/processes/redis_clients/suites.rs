//! Runs the test suites of third parties: see `e2e/clients/suites/run.py`.

use anyhow::ensure;
use e2e::{Cluster, ClusterOptions};
use tokio::process::Command;

use crate::redis_clients::scripts::client_path;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-suites"]
async fn suite_of_redis_py_passes_with_resp2() -> anyhow::Result<()> {
    check_suite("redis-py", "--protocol=2").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-suites"]
async fn suite_of_redis_py_passes_with_resp3() -> anyhow::Result<()> {
    check_suite("redis-py", "").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-suites"]
async fn suite_of_rq_passes() -> anyhow::Result<()> {
    check_suite("rq", "").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-suites"]
async fn suite_of_asynq_passes() -> anyhow::Result<()> {
    check_suite("asynq", "").await
}

async fn check_suite(name: &str, pytest_options: &str) -> anyhow::Result<()> {
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let port = cluster.redis_address(0)?.port().to_string();
    // A suite takes longer than the timeout of `programs::run`.
    let mut command = Command::new(client_path("suites/run.py"));
    let status = command.args([name, port.as_str()]).env("PYTEST_ADDOPTS", pytest_options).status().await?;
    ensure!(status.success(), "the suite of {name} failed, see above");
    cluster.finish()
}
