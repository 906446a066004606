//! Whether Trilith stays fast under loads that leave many tombstones in a store with a record per element.

use std::time::Duration;

use bench::{
    cluster::process::wait_until_idle,
    report::{Goal, Metric, Unit, metric::thousands},
};

use super::{
    QueuesArguments, Rows,
    server::{CLIENTS, Server, closed_loop},
};
use crate::commands::progress;

/// The elements that stay in the list.
const BACKLOG: u64 = 10_000;
/// The pairs of a push and a pop that each client has in flight.
const WINDOW: usize = 8;
/// As in issue 494 of Apache Kvrocks.
const HOT_MEMBERS: u64 = 5_000;
const TRIM: &str = "ZREMRANGEBYRANK hot 500 -1";
const RANK_DURATION: Duration = Duration::from_secs(5);
const MAX_RANK_P99_MS: f64 = 5.0;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

pub async fn run(arguments: &QueuesArguments, versions: &mut Vec<String>) -> anyhow::Result<Rows> {
    progress("starting Trilith");
    let started = arguments.launcher.start_trilith(1, false).await?;
    let trilith = &started.cluster;
    versions.push(format!("trilith {}", trilith.version().await?));
    let server = Server { address: trilith.redis_address(trilith.leader_of("default").await?) };
    let nodes = trilith.process_ids()?;

    let mut rows = vec![["load", "result", "first interval", "ratio", "goal"].map(str::to_owned).to_vec()];
    rows.push(push_and_pop(&server, arguments).await?);
    // Otherwise the first interval would be slowed down by the compactions of the previous load.
    wait_until_idle(&nodes, IDLE_TIMEOUT).await?;
    rows.extend(add_and_trim(&server, arguments).await?);
    server.fill_ranking(arguments.members).await?;
    wait_until_idle(&nodes, IDLE_TIMEOUT).await?;
    for clients in [1, CLIENTS] {
        rows.push(rank(&server, clients, arguments.members).await?);
    }
    started.cluster.stop().await?;
    Ok(rows)
}

async fn push_and_pop(server: &Server, arguments: &QueuesArguments) -> anyhow::Result<Vec<String>> {
    let (push, pop) = ("LPUSH queue $value", "RPOP queue");
    let interval = Duration::from_secs(arguments.interval_seconds);
    server.fill(push, BACKLOG).await?;
    let (mut pushes, mut rates) = (0, Vec::new());
    while pushes < arguments.pushes || rates.len() < 2 {
        let load = closed_loop(CLIENTS, interval, 1, pushes).with_window(WINDOW);
        let measured = server.run(&[push, pop], &load).await?;
        pushes += measured.succeeded;
        rates.push(measured.per_second);
        progress(&format!("{pushes} of {} pushes and pops: {:.0}/s", arguments.pushes, measured.per_second));
    }
    Ok(slowdown(&format!("LPUSH and RPOP, {} pairs", thousands(pushes as f64)), &rates))
}

async fn add_and_trim(server: &Server, arguments: &QueuesArguments) -> anyhow::Result<Rows> {
    let (mut adds, mut trims) = (Vec::new(), Vec::new());
    for interval in 1..=arguments.intervals {
        let load = closed_loop(1, Duration::from_secs(arguments.interval_seconds), HOT_MEMBERS, interval);
        let (add, trim) =
            tokio::try_join!(server.run(&["ZADD hot $score $key"], &load), server.run(&[TRIM], &load))?;
        progress(&format!(
            "hot sorted set, interval {interval} of {}: {:.0} adds/s, {:.0} trims/s",
            arguments.intervals, add.per_second, trim.per_second
        ));
        adds.push(add.per_second);
        trims.push(trim.per_second);
    }
    Ok(vec![slowdown("hot sorted set: ZADD", &adds), slowdown("hot sorted set: ZREMRANGEBYRANK", &trims)])
}

async fn rank(server: &Server, clients: usize, members: u64) -> anyhow::Result<Vec<String>> {
    let name = format!("ZRANK among {}, {clients} in flight, p99", thousands(members as f64));
    progress(&name);
    let load = closed_loop(clients, RANK_DURATION, members, clients as u64);
    let p99_ms = server.run(&["ZRANK ranking $key"], &load).await?.corrected.p99_us as f64 / 1_000.0;
    let goal =
        format!("≤ {MAX_RANK_P99_MS} ms: {}", if p99_ms <= MAX_RANK_P99_MS { "met" } else { "MISSED" });
    Ok(vec![name, Unit::Milliseconds.show(p99_ms), String::new(), String::new(), goal])
}

/// The row that compares the last rate with the first.
fn slowdown(name: &str, rates: &[f64]) -> Vec<String> {
    let mut metric = Metric::new(name, Unit::PerSecond).with_goal(Goal::AtLeast(0.8));
    if let (Some(&first), Some(&last)) = (rates.first(), rates.last()) {
        metric.trilith.push(last.into());
        metric.baseline.push(first.into());
    }
    let mut cells = metric.cells();
    cells.truncate(4);
    cells.push(metric.goal_result());
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_interval_is_compared_with_the_first() {
        let cells = ["pops", "700/s", "1,000/s", "0.70×", "≥ 0.80×: MISSED"];
        assert_eq!(slowdown("pops", &[1_000.0, 2_000.0, 700.0]), cells);
    }
}
