//! Random gets of many keys, compared with those of a few keys that fit into the read cache.

use std::{sync::Arc, time::Duration};

use bench::{
    cluster::process::wait_until_idle,
    load::{self, Distribution, Load},
    report::{
        Metric, Unit,
        metric::{Sample, thousands},
    },
    target::{Routing, Trilith},
};

use super::{
    Launcher, progress,
    restart::{fill, workload},
    speed::ratio,
    system::DEFAULT_CONNECTIONS,
};

const FEW_KEYS: u64 = 10_000;
const CLIENTS: usize = 64;
/// How long to wait for the compactions after all keys are written.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// Measures both tables in turn.
pub async fn measure(
    launcher: &Launcher,
    keys: u64,
    rounds: usize,
    duration: Duration,
) -> anyhow::Result<Vec<Metric>> {
    let started = launcher.start_trilith(1, false).await?;
    let cluster = started.cluster;
    let tables = [("many", keys), ("few", FEW_KEYS)];
    let names =
        tables.map(|(_, keys)| format!("random get, {CLIENTS} clients, {} keys", thousands(keys as f64)));
    let mut metrics = names.each_ref().map(|name| Metric::new(name, Unit::PerSecond)).to_vec();
    for (table, keys) in tables {
        progress(&format!("writing {} keys", thousands(keys as f64)));
        cluster.create_table(table, 1).await?;
        fill(&cluster, table, keys).await?;
    }
    wait_until_idle(&cluster.process_ids()?, IDLE_TIMEOUT).await?;
    for round in 0..rounds {
        progress(&format!("round {} of {rounds}: random gets", round + 1));
        for ((table, keys), metric) in tables.into_iter().zip(&mut metrics) {
            // Each round reads other keys.
            let gets = workload(keys, Distribution::Uniform, round as u64).with_read_share(1.0);
            let load = Load::closed(CLIENTS, duration, gets).with_warm_up(Duration::from_secs(1));
            let target =
                Trilith::open(&cluster.endpoints(), DEFAULT_CONNECTIONS, table, Routing::Leader).await?;
            let measured = load::run(&Arc::new(target), &load).await?;
            anyhow::ensure!(measured.failed + measured.missing == 0, "some keys of {table} were not read");
            metric.trilith.push(Sample { value: measured.per_second, latency: Some(measured.corrected) });
        }
    }
    cluster.stop().await?;
    let [many, few] = &names;
    metrics.push(ratio("random gets of many keys against few", &metrics, many, few));
    Ok(metrics)
}
