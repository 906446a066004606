//! `trilith cluster scrub`: verifies the files of all nodes, and compares all replicas.

use std::time::{Duration, Instant};

use clap::Args;
use proto::v1::{ScrubRequest, ScrubStatus};
use serde_json::{Value, json};
use units::show_duration;

use crate::arguments::Global;
use crate::duration::now_ms;
use crate::exit::Exit;
use crate::output::{Output, note};
use crate::progress::{Progress, ShowProgress, WorkDone};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Verify the files of all nodes and compare all replicas now. Nodes repair what is damaged.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith cluster scrub               # it continues after Ctrl-C
  trilith cluster scrub --status

The exit status is 3 if replicas differ and are not repaired, or if something could not be checked.")]
pub struct Scrub {
    /// Show the running or last scrub, and start none.
    #[arg(long)]
    status: bool,
    /// Repair a replica that differs from a majority, even if a bug may be the cause.
    #[arg(long, conflicts_with = "status")]
    force: bool,
    /// When to show progress.
    #[arg(long, value_name = "WHEN", value_enum, default_value_t = ShowProgress::Auto)]
    progress: ShowProgress,
}

impl Scrub {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = global.connect().await?.admin();
        let mut response = admin.scrub(ScrubRequest { start: !self.status, force: self.force }).await?;
        let mut progress = Progress::new(self.progress);
        while !self.status && response.status.as_ref().is_some_and(|status| status.ended_ms == 0) {
            let fraction = Some(response.bytes as f64 / response.total_bytes.max(1) as f64);
            progress.show(Instant::now(), WorkDone { items: 0, bytes: response.bytes, fraction });
            tokio::time::sleep(POLL_INTERVAL).await;
            response = admin.scrub(ScrubRequest::default()).await.inspect_err(|_| progress.clear())?;
        }
        progress.clear();
        let Some(status) = response.status else {
            note("there was no scrub yet: `trilith cluster scrub` starts one");
            return Ok(Exit::NotMet);
        };
        out.show(|| text(&status, now_ms()), || object(&status))?;
        let is_clean = status.differences.is_empty() && status.skipped_nodes + status.skipped_partitions == 0;
        Ok(if is_clean { Exit::Done } else { Exit::NotMet })
    }
}

fn text(status: &ScrubStatus, now_ms: u64) -> String {
    let seconds = |ms: u64| show_duration(Duration::from_secs(ms.div_ceil(1_000)));
    let mut lines = vec![match status.ended_ms {
        0 => format!("the scrub has been running for {}", seconds(now_ms.saturating_sub(status.started_ms))),
        ended_ms => format!(
            "the scrub took {}, and ended {} ago",
            seconds(ended_ms.saturating_sub(status.started_ms)),
            seconds(now_ms.saturating_sub(ended_ms))
        ),
    }];
    let counts = |counts: &[(u64, &str)]| {
        let shown = counts.iter().enumerate().filter(|(index, (count, _))| *index == 0 || *count > 0);
        shown.map(|(_, (count, what))| format!("{count} {what}")).collect::<Vec<_>>().join(", ")
    };
    let files = [
        (status.verified_files, "verified"),
        (status.damaged_files, "damaged"),
        (status.skipped_nodes, "nodes skipped"),
    ];
    let partitions = [
        (status.equal_partitions, "equal"),
        (status.repaired_partitions, "repaired"),
        (status.differences.len() as u64, "different"),
        (status.skipped_partitions, "skipped"),
    ];
    lines.extend([format!("files       {}", counts(&files)), format!("partitions  {}", counts(&partitions))]);
    let differences = status.differences.iter();
    lines.extend(differences.map(|found| format!("partition {}: {}", found.partition, found.message)));
    if status.damaged_files > 0 {
        lines.push("`trilith cluster status` shows the damaged files, and their repair".to_owned());
    }
    lines.join("\n")
}

fn object(status: &ScrubStatus) -> Value {
    let differences = status.differences.iter();
    let differences =
        differences.map(|found| json!({"partition": found.partition, "message": found.message}));
    json!({
        "started": status.started_ms,
        "ended": (status.ended_ms > 0).then_some(status.ended_ms),
        "verifiedFiles": status.verified_files,
        "damagedFiles": status.damaged_files,
        "skippedNodes": status.skipped_nodes,
        "equalPartitions": status.equal_partitions,
        "repairedPartitions": status.repaired_partitions,
        "skippedPartitions": status.skipped_partitions,
        "differences": differences.collect::<Vec<_>>(),
    })
}
