//! Measures the latency of a quiet table beside 400 stock gRPC clients that put large values into another one.
//!
//! `E2E_SECONDS` is the duration of the flood.

use std::time::Duration;

use anyhow::ensure;
use e2e::{Cluster, Scenario, scenario};

use super::default_pods;
use super::load::{Client, Load};

const ALONE_TIME: Duration = Duration::from_secs(3);
/// The flood is at its full rate before the measurement.
const WARM_UP: &str = "-warm-up=2s";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_quiet_table_is_served_beside_a_flood() -> anyhow::Result<()> {
    let scenario = Scenario::start("flood")?;
    // A split would move leaders during the measurement.
    let cluster = Cluster::form(default_pods(&["--rebalance=off"])?).await?;
    cluster.create_table("1", 1).await?;
    cluster.create_table("2", 3).await?;
    let quiet = Load::new(&cluster, Client::Grpc, &["-tables=1"]).await?;
    let flags = ["-tables=2", "-clients=8", "-concurrency=400", "-value-bytes=262144", "-deadline=30s"];
    let flood = Load::new(&cluster, Client::Grpc, &flags).await?;

    let alone = quiet.run(ALONE_TIME, &["-warm-up=500ms"]).await?;
    let duration = scenario::duration_or(30);
    let (beside, flooded) =
        tokio::try_join!(quiet.run(duration, &[WARM_UP]), flood.run(duration, &[WARM_UP]))?;
    scenario.log(format_args!(
        "the quiet table had a p50 of {:.1} ms and a p99 of {:.1} ms, which is {:.0} times that alone; the flood had \
         {:.0} puts per second",
        beside.p50_ms,
        beside.p99_ms,
        beside.p99_ms / alone.p99_ms,
        flooded.successful_per_second,
    ));
    for report in [beside, flooded] {
        ensure!(
            report.failures == 0,
            "{} puts have failed, first: {}",
            report.failures,
            report.first_failure
        );
    }
    cluster.finish()
}
