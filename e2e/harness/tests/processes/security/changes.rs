//! Changes the security mode, all certificates and all certificate authorities while clients write.

use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::security::Certificates;
use e2e::workload::{Load, RunningLoad, check_history};
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};
use rand::RngExt as _;

/// New certificates must differ in the second in which they expire.
const ROTATION_INTERVAL: Duration = Duration::from_secs(2);
const ROTATIONS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn security_changes_without_interruption() -> anyhow::Result<()> {
    let scenario = Scenario::start("security changes")?;
    let mut certificates = Certificates::create().await?;
    let options = ClusterOptions { arguments: certificates.arguments(), ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let writer = cluster.create_user("writer", &["--role", "writer"]).await?;
    let client = cluster.client_with(writer.options(&certificates.client_ca()))?;
    let load = Load {
        table: "default".to_owned(),
        keys: 100,
        writers: 4,
        readers: 2,
        deadline: limit::timeout(Duration::from_secs(10)),
        seed: scenario.random(1).random(),
        bug: None,
    };
    let running = load.start(&client);

    let processes = process_ids(&cluster)?;
    for mode in ["offered", "required", "open", "required"] {
        cluster.set_security(mode).await?;
        writes_continue(&running).await?;
        cluster.await_healthy().await?;
        scenario.log(format_args!("the mode is {mode}, and writes continue"));
    }
    ensure!(process_ids(&cluster)? == processes, "a node was restarted");

    let mut rotations = tokio::time::interval(ROTATION_INTERVAL);
    let mut current = 0;
    for rotation in 1..=ROTATIONS {
        let next = certificates.add_authorities().await?;
        // Both authorities are trusted until all certificates are from the new one.
        for (issuer, trusted) in
            [(current, vec![current, next]), (next, vec![current, next]), (next, vec![next])]
        {
            rotations.tick().await;
            let before = cluster.certificate_expiries().await?;
            certificates.issue(issuer, &trusted).await?;
            // Certificates of the same second have the same expiry, and would not look new.
            rotations.reset();
            until("all nodes use their new certificates", async || {
                let now = cluster.certificate_expiries().await?;
                let changed = before.iter().zip(&now).filter(|(before, now)| before != now).count();
                ensure!(changed == cluster.node_count(), "{changed} nodes use new certificates");
                Ok(())
            })
            .await?;
        }
        current = next;
        if rotation == ROTATIONS - 1 {
            cluster.stop(2).await?;
            cluster.start(2).await?;
            cluster.await_healthy().await?;
            scenario.log("a restarted node joins the others with certificates of the new authority");
        }
        writes_continue(&running).await?;
        scenario.log(format_args!("rotation {rotation}: all authorities and certificates are new"));
    }

    let (history, errors) = running.finish().await?;
    ensure!(errors.is_empty(), "{} requests failed: {:?}", errors.len(), errors.first());
    check_history(&client.table("default"), &history).await?;
    scenario.log(format_args!("no write was lost: {:?}", history.counts()));
    cluster.finish()
}

async fn writes_continue(running: &RunningLoad) -> anyhow::Result<()> {
    let before = running.history.counts().acknowledged;
    until("writes continue", async || {
        ensure!(running.history.counts().acknowledged > before + 100, "there are too few writes");
        Ok(())
    })
    .await
}

fn process_ids(cluster: &Cluster) -> anyhow::Result<Vec<rustix::process::Pid>> {
    (0..cluster.node_count()).map(|node| cluster.process_id(node)).collect()
}
