//! Tests that a Redis connection fails as one to Redis does: a command waits, or the connection closes.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use futures::future::try_join_all;
use proto::v1::{AlterTableRequest, TableOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

/// Longer than one attempt, and shorter than the time after which a node without a majority closes its connections.
const OUTAGE_DURATION: Duration = Duration::from_secs(6);

/// A cluster, and its nodes from the leader of `default` on.
async fn start() -> anyhow::Result<(Cluster, [usize; 3])> {
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    cluster.await_meta_voters().await?;
    let leader = cluster.leader_of(cluster.partition_of("default", b"jobs").await?).await?;
    Ok((cluster, [0, 1, 2].map(|offset| (leader + offset) % 3)))
}

/// All that a connection receives until it is closed or reset.
async fn rest_of(connection: &mut Connection) -> anyhow::Result<String> {
    let mut rest = Vec::new();
    let _ = timeout(TIMEOUT, connection.stream().read_to_end(&mut rest)).await.context("it stays open")?;
    Ok(String::from_utf8(rest)?)
}

async fn read(cluster: &Cluster, command: &[&str]) -> anyhow::Result<Reply> {
    cluster.await_healthy().await?;
    until("the node serves", async || {
        Connection::open(cluster.redis_address(0)?).await?.command(command).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_runs_behind_a_failed_select() -> anyhow::Result<()> {
    let _scenario = Scenario::start("failed SELECT")?;
    let (mut cluster, _) = start().await?;
    Connection::open_database(cluster.redis_address(0)?, 3).await?;
    cluster.kill9_all()?;
    cluster.start(0).await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    connection.send(b"SELECT 3\r\nQUIT\r\n").await?;
    let replies = rest_of(&mut connection).await?;
    ensure!(replies.is_empty(), "{replies}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_never_commits_without_its_watch() -> anyhow::Result<()> {
    const CLIENTS: usize = 4;
    const INCREMENTS: usize = 10;
    let _scenario = Scenario::start("failed WATCH")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    let pipeline = format!("SET n 0\r\nWATCH n {}\r\nMULTI\r\nSET n 7\r\nEXEC\r\n", "k".repeat(5_000));
    let replies = connection.pipeline(pipeline.as_bytes(), 5).await?;
    ensure!(replies[4].starts_with(b"-EXECABORT"), "{}", replies.concat().escape_ascii());

    let options = Some(TableOptions { max_rate: Some(60), ..TableOptions::default() });
    let request = AlterTableRequest { name: "default".to_owned(), options, ..AlterTableRequest::default() };
    cluster.client()?.admin().alter_table(request).await?;
    let increment = async |_| {
        let mut connection = Connection::open(cluster.redis_address(0)?).await?;
        let mut commits = 0;
        while commits < INCREMENTS {
            connection.command(&["WATCH", "n"]).await?;
            let count: usize = str::from_utf8(connection.command(&["GET", "n"]).await?.bytes()?)?.parse()?;
            let transaction = format!("MULTI\r\nSET n {}\r\nEXEC\r\n", count + 1);
            let replies = connection.pipeline(transaction.as_bytes(), 3).await?;
            ensure!(replies[2].starts_with(b"*"), "{}", replies[2].escape_ascii());
            commits += usize::from(replies[2].starts_with(b"*1"));
        }
        Ok(())
    };
    timeout(TIMEOUT, try_join_all((0..CLIENTS).map(increment))).await??;
    let count = connection.command(&["GET", "n"]).await?;
    ensure!(count.bytes()? == (CLIENTS * INCREMENTS).to_string().as_bytes(), "{count}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_drops_no_message_of_a_script() -> anyhow::Result<()> {
    const MESSAGES: usize = 30;
    let _scenario = Scenario::start("messages under a rate limit")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let user = cluster.create_user("worker", &["--grant", "default=read,write", "--max-rate", "10"]).await?;
    let mut subscriber = Connection::open(cluster.redis_address(0)?).await?;
    subscriber.command(&["SUBSCRIBE", "news"]).await?;
    let mut publisher = Connection::open(cluster.redis_address(0)?).await?;
    publisher.command(&["AUTH", &user.name, &user.secret]).await?;
    let scripts = "EVAL \"redis.call('PUBLISH', 'news', 'script')\" 0\r\n".repeat(MESSAGES);
    publisher.pipeline(scripts.as_bytes(), MESSAGES).await?;
    publisher.command(&["PUBLISH", "news", "end"]).await?.integer()?;
    for number in 0..MESSAGES {
        let (message, bytes) = subscriber.reply().await?;
        ensure!(bytes.ends_with(b"script\r\n"), "message {number} is {message}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_script_that_a_client_has_used_survives_the_leader() -> anyhow::Result<()> {
    let _scenario = Scenario::start("script in a failover")?;
    let (mut cluster, [leader, follower, _]) = start().await?;
    let mut loader = Connection::open(cluster.redis_address(leader)?).await?;
    let digest = loader.command(&["SCRIPT", "LOAD", "return 1"]).await?;
    let command = ["EVALSHA", str::from_utf8(digest.bytes()?)?, "0"];
    let mut connection = Connection::open(cluster.redis_address(follower)?).await?;
    connection.command(&command).await?.integer()?;
    cluster.kill9(leader)?;
    connection.command(&command).await?.integer()?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_of_a_pipeline_is_applied() -> anyhow::Result<()> {
    let _scenario = Scenario::start("pipeline in an outage")?;
    let (mut cluster, [leader, follower, survivor]) = start().await?;
    let mut connection = Connection::open(cluster.redis_address(survivor)?).await?;
    cluster.kill9(leader)?;
    cluster.kill9(follower)?;
    let pushes: Vec<_> = (0..1_500).map(|number| format!("RPUSH jobs {number}\r\n")).collect();
    connection.send((pushes.concat() + "QUIT\r\n").as_bytes()).await?;
    sleep(OUTAGE_DURATION).await;
    cluster.start(leader).await?;
    cluster.start(follower).await?;
    let replies = rest_of(&mut connection).await?;
    let jobs = read(&cluster, &["LRANGE", "jobs", "0", "-1"]).await?.array_items()?;
    for (number, job) in jobs.iter().enumerate() {
        ensure!(job.bytes()? == number.to_string().as_bytes(), "element {number} is {job}");
    }
    ensure!(!replies.contains('-') && replies.matches(':').count() <= jobs.len(), "{replies:.200}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_pops_nothing_for_clients_that_have_left() -> anyhow::Result<()> {
    const JOBS: usize = 20;
    let _scenario = Scenario::start("departed workers")?;
    let (mut cluster, [leader, follower, survivor]) = start().await?;
    let mut workers = Vec::new();
    for _ in 0..JOBS {
        let worker = workers.push_mut(Connection::open(cluster.redis_address(survivor)?).await?);
        worker.command(&["LPUSH", "jobs", "job"]).await?.integer()?;
    }
    cluster.kill9(follower)?;
    cluster.kill9(leader)?;
    for worker in &mut workers {
        // The reply before a blocking command is sent at once.
        worker.pipeline(b"PING\r\nBRPOP jobs 0\r\n", 1).await?;
        worker.stream().shutdown().await?;
    }
    cluster.start(follower).await?;
    try_join_all(workers.iter_mut().map(rest_of)).await?;
    cluster.start(leader).await?;
    let jobs = read(&cluster, &["LLEN", "jobs"]).await?.integer()?;
    ensure!(jobs == JOBS as i64, "{jobs} of {JOBS} jobs are left");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_blocked_client_gets_the_job_whose_pop_commits_late() -> anyhow::Result<()> {
    let _scenario = Scenario::start("late pop")?;
    let (mut cluster, [leader, followers @ ..]) = start().await?;
    let mut worker = Connection::open(cluster.redis_address(leader)?).await?;
    worker.command(&["LPUSH", "jobs", "job"]).await?.integer()?;
    followers.into_iter().try_for_each(|node| cluster.pause(node))?;
    worker.send(b"BRPOP jobs 0\r\n").await?;
    sleep(OUTAGE_DURATION).await;
    followers.into_iter().try_for_each(|node| cluster.resume(node))?;
    let (reply, bytes) = worker.reply().await?;
    ensure!(bytes == b"*2\r\n$4\r\njobs\r\n$3\r\njob\r\n", "{reply}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_blocked_reader_of_a_stream_misses_no_entry_in_a_failover() -> anyhow::Result<()> {
    /// The leader fails in the middle of its first wait for the reader.
    const TIME_TO_FAULT: Duration = Duration::from_millis(300);
    let _scenario = Scenario::start("blocked XREAD")?;
    let (mut cluster, [leader, follower, other]) = start().await?;
    let mut reader = Connection::open(cluster.redis_address(follower)?).await?;
    reader.command(&["XADD", "events", "1-0", "age", "old"]).await?.bytes()?;
    reader.pipeline(b"PING\r\nXREAD BLOCK 10000 STREAMS events $\r\n", 1).await?;
    sleep(TIME_TO_FAULT).await;
    // The entry is added before the node of the reader can send its command again.
    cluster.pause(follower)?;
    cluster.kill9(leader)?;
    cluster.start(leader).await?;
    let mut writer = Connection::open(cluster.redis_address(other)?).await?;
    writer.command(&["XADD", "events", "2-0", "age", "new"]).await?.bytes()?;
    cluster.resume(follower)?;
    let (reply, bytes) = reader.reply().await?;
    ensure!(bytes.ends_with(b"new\r\n"), "{reply}");
    cluster.finish()
}
