//! What the users of the Redis protocol see of each other.

use anyhow::{bail, ensure};
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, until};

use super::matrix::redis;
use super::single_node_with_tls;

#[tokio::test(flavor = "multi_thread")]
async fn each_user_has_its_own_scripts() -> anyhow::Result<()> {
    let (cluster, _certificates) = single_node_with_tls().await?;
    let mut ann = connect_new_user(&cluster, "ann", "default:a/=read").await?;
    let mut bob = connect_new_user(&cluster, "bob", "default:b/=read").await?;
    let digest = ann.command(&["SCRIPT", "LOAD", "return 7"]).await?;
    let run = ["EVALSHA", str::from_utf8(digest.bytes()?)?, "0"];
    expect(&mut bob, &run, "NOSCRIPT").await?;
    expect(&mut bob, &["SCRIPT", "FLUSH"], "OK").await?;
    expect(&mut ann, &run, "7").await?;
    expect(&mut ann, &["SCRIPT", "FLUSH"], "OK").await?;
    expect(&mut ann, &run, "NOSCRIPT").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_list_the_connections_of_others() -> anyhow::Result<()> {
    let (cluster, _certificates) = single_node_with_tls().await?;
    let ann = connect_new_user(&cluster, "ann", "default:a/=read").await?;
    let root = cluster.create_user("root", &["--role", "admin"]).await?;
    let root = redis::open(cluster.redis_address(0)?, Some(&root)).await?;
    for (connection, is_admin) in &mut [(ann, false), (root, true)] {
        let reply = connection.command(&["CLIENT", "LIST"]).await?;
        let lines = str::from_utf8(reply.bytes()?)?;
        ensure!(lines.contains(" user=ann ") && lines.contains(" user=root ") == *is_admin, "{lines}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_is_not_logged_as_a_refusal() -> anyhow::Result<()> {
    let (mut cluster, _certificates) = single_node_with_tls().await?;
    let user = cluster.create_user("ann", &["--role", "reader"]).await?;
    cluster.set_security("required").await?;
    let await_refusals = async |expected: usize| {
        until("the audit log has a line for each refused command", async || {
            let log = cluster.log_of(0)?;
            let refusals =
                log.lines().filter(|line| line.contains("access refused") && line.contains("redis"));
            ensure!(refusals.count() == expected, "{log}");
            Ok(())
        })
        .await
    };
    let mut ann = redis::open(cluster.redis_address(0)?, Some(&user)).await?;
    expect(&mut ann, &["CLIENT", "KILL", "ID", "1"], "NOPERM").await?;
    await_refusals(1).await?;
    let mut anonymous = redis::open(cluster.redis_address(0)?, None).await?;
    expect(&mut anonymous, &["GET", "k"], "NOAUTH").await?;
    await_refusals(2).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn patterns_need_a_right_and_have_limits() -> anyhow::Result<()> {
    let (cluster, _certificates) = single_node_with_tls().await?;
    let mut writer = connect_new_user(&cluster, "writer", "default:a/=write").await?;
    expect(&mut writer, &["PSUBSCRIBE", "*"], "NOPERM").await?;
    let slow = format!("*[{}]*", "Z".repeat(1000));
    let mut first = redis::open(cluster.redis_address(0)?, None).await?;
    for command in ["KEYS", "SCAN 0 MATCH", "CONFIG GET", "PUBSUB CHANNELS", "PSUBSCRIBE"] {
        let words: Vec<_> = command.split(' ').chain([slow.as_str()]).collect();
        expect(&mut first, &words, "ERR the pattern has more than").await?;
    }
    let [one, other] = ["x", "y"].map(|last| format!("*{}{last}*", "?".repeat(200)));
    first.command(&["PSUBSCRIBE", &one]).await?.array_items()?;
    let mut second = redis::open(cluster.redis_address(0)?, None).await?;
    expect(&mut second, &["PSUBSCRIBE", "*", &other], "ERR the patterns of this user").await?;
    expect(&mut second, &["PING"], "PONG").await?;
    let mut ann = connect_new_user(&cluster, "ann", "default:a/=read").await?;
    ann.command(&["PSUBSCRIBE", &other]).await?.array_items()?;
    expect(&mut writer, &["PUBLISH", &format!("a/{}xy", "a".repeat(4000)), "m"], "2").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_a_prefix_lists_its_keys() -> anyhow::Result<()> {
    let (cluster, _certificates) = single_node_with_tls().await?;
    let mut ann = connect_new_user(&cluster, "ann", "default:p/=read").await?;
    let mut owner = redis::open(cluster.redis_address(0)?, None).await?;
    let mut scans = Vec::new();
    for prefix in ["p", "a", "z"] {
        for number in 0..10 {
            expect(&mut owner, &["SET", &format!("{prefix}/{{tag}}{number}"), "1"], "OK").await?;
        }
        ensure!(ann.command(&["KEYS", "p/*"]).await?.array_items()?.len() == 10);
        let pages = scan_pages(&mut ann, "p/*").await?;
        ensure!(pages.iter().flat_map(|(_, keys)| keys).count() == 10, "{pages:?}");
        scans.push(pages);
    }
    scans.dedup();
    ensure!(scans.len() == 1, "the pages depend on other keys: {scans:?}");
    expect(&mut ann, &["KEYS", "p*"], "NOPERM").await?;
    expect(&mut ann, &["SCAN", "0", "MATCH", "z/*"], "NOPERM").await?;
    cluster.finish()
}

async fn connect_new_user(cluster: &Cluster, name: &str, grant: &str) -> anyhow::Result<Connection> {
    let user = cluster.create_user(name, &["--grant", grant]).await?;
    redis::open(cluster.redis_address(0)?, Some(&user)).await
}

/// The cursor and the keys of each page of a scan.
async fn scan_pages(connection: &mut Connection, pattern: &str) -> anyhow::Result<Vec<(String, Vec<Reply>)>> {
    let mut pages = Vec::new();
    let mut cursor = "0".to_owned();
    while pages.is_empty() || cursor != "0" {
        let reply = connection.command(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "2"]).await?;
        let [next, keys] = &reply.array_items()?[..] else { bail!("SCAN returned no cursor") };
        cursor = String::from_utf8(next.bytes()?.to_vec())?;
        pages.push((cursor.clone(), keys.clone().array_items()?));
    }
    Ok(pages)
}

/// Checks how the reply to a command begins.
async fn expect(connection: &mut Connection, words: &[&str], start: &str) -> anyhow::Result<()> {
    let reply = connection.command(words).await?.to_string();
    ensure!(reply.starts_with(start), "{:.100} returned {reply}", words.join(" "));
    Ok(())
}
