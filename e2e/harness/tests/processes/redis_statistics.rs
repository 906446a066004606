//! INFO, SLOWLOG and the metrics name commands, scripts and clients, within the rights of the caller.

use anyhow::ensure;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, Scenario};

use crate::redis_transcript::{expect, open, run};

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_counted_and_slow_ones_are_named() -> anyhow::Result<()> {
    let _scenario = Scenario::start("Redis statistics")?;
    let arguments = vec!["--slow-operation=1ms".to_owned()];
    let cluster = Cluster::form(ClusterOptions { nodes: 1, arguments, ..ClusterOptions::default() }).await?;
    let shop = &mut open(&cluster, 0).await?;
    for command in
        "CLIENT SETNAME shop;MSET a 1 b 2;MGET a b c;LPUSH a x;GET;SELECT 3;SET t v EX 900".split(';')
    {
        run(shop, command).await?;
    }
    let digest = shop.run(&["SCRIPT", "LOAD", "for i = 1, 20000 do redis.call('ping') end"]).await?;
    let digest = String::from_utf8(digest.bytes()?.to_vec())?;
    shop.pipeline(format!("SET first 1\r\nEVALSHA {digest} 1 slow\r\nSET last 1\r\n").as_bytes(), 3).await?;

    let info = run(shop, "INFO ALL").await?;
    for (start, end) in [
        ("cmdstat_mget:calls=1,", "rejected_calls=0,failed_calls=0"),
        ("cmdstat_set:calls=3,", "failed_calls=0"),
        ("cmdstat_lpush:calls=1,", "failed_calls=1"),
        ("cmdstat_get:calls=0,", "rejected_calls=1,failed_calls=0"),
        ("keyspace_hits", ":2"),
        ("keyspace_misses", ":1"),
        ("db0:keys=2,expires=0,", "avg_ttl=0"),
        ("db3:keys=3,expires=1,avg_ttl=8", ""),
    ] {
        ensure!(
            info.lines().any(|line| line.starts_with(start) && line.ends_with(end)),
            "no {start}: {info}"
        );
    }
    let address = shop.stream().local_addr()?;
    let slow = run(shop, "SLOWLOG GET -1").await?;
    ensure!(slow.contains(&format!("evalsha {digest} slow {address} shop")), "{slow}");
    let shown = cluster.trilith_as_owner(&["cluster", "slow"]).await?.success()?;
    ensure!(shown.contains(&format!("EVALSHA {digest}")) && shown.contains("shop 127.0.0.1"), "{shown}");
    ensure!(
        cluster.metric(0, &format!("trilith_redis_script_calls_total{{script=\"{digest}\"}}")).await? == 1
    );
    ensure!(cluster.metric(0, "trilith_redis_commands_total{table=\"3\",command=\"set\"}").await? == 3);
    ensure!(cluster.metric(0, "trilith_redis_client_commands_total{client=\"shop\"}").await? == 12);

    let user = cluster.create_user("tenant", &["--grant", "3:own:=read"]).await?;
    let tenant = &mut Connection::open_as(cluster.redis_address(0)?, &user, "3").await?;
    let seen = run(tenant, "INFO commandstats keyspace").await? + &run(tenant, "SLOWLOG GET -1").await?;
    ensure!(seen.contains("cmdstat_set:") && seen.contains(" evalsha "), "{seen}");
    for secret in ["mset", "keys=", " slow", "shop", &digest, &address.to_string()] {
        ensure!(!seen.contains(secret), "a tenant sees {secret}: {seen}");
    }
    ensure!(run(tenant, "SLOWLOG RESET").await?.starts_with("NOPERM"));
    expect(shop, "SLOWLOG RESET", "OK").await?;
    expect(shop, "SLOWLOG LEN", "0").await?;
    cluster.finish()
}
