//! `trilith rebalance`

use std::collections::HashMap;
use std::time::{Duration, Instant};

use clap::Args;
use proto::v1::{ListMovesRequest, MoveStage, MoveStatus, PlanRebalanceRequest, StartMovesRequest};
use trilith_client::Admin;
use units::{show_bytes, show_duration, show_ms};

use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::{Output, note};

/// How often active moves are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often the progress of a replica copy is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of consecutive plans. Each changes one replica of a partition.
const MAX_PLANS: usize = 50;

const EXAMPLES: &str = "\
Examples:
  trilith rebalance                        # shows the planned moves
  trilith rebalance --apply                # starts the moves and shows their progress;
                                           # they continue after Ctrl-C";

/// Show or start the moves that balance the cluster. By default, it starts them by itself.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Rebalance {
    /// Start the moves and wait for them.
    #[arg(long)]
    apply: bool,
}

impl Rebalance {
    /// Shows the plan, or executes it.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = global.connect().await?.admin();
        let Some(exit) = global.wait(self.execute(&admin, out)).await? else {
            let timeout = show_duration(global.timeout.unwrap_or_default());
            note(format_args!(
                "not done within {timeout}: the moves continue, and `trilith rebalance` shows what is left"
            ));
            return Ok(Exit::Failed);
        };
        Ok(exit)
    }

    async fn execute(&self, admin: &Admin, out: &mut Output) -> anyhow::Result<Exit> {
        let mut applied = views::StartedRebalance::default();
        // A plan is based on the current partition map. After its moves, a new plan may have more.
        for _ in 0..MAX_PLANS {
            let mut plan = admin.plan_rebalance(PlanRebalanceRequest {}).await?;
            if !self.apply {
                let nodes = if out.is_json() { admin.map().await?.nodes } else { Vec::new() };
                let names = views::NodeNames::new(&nodes);
                out.show(
                    || plan_text(&plan.lines, plan.is_changing),
                    || views::Plan::new(plan.clone(), &names),
                )?;
                return Ok(Exit::Done);
            }
            if plan.is_changing && plan.moves.is_empty() {
                note("waiting for active moves, splits and merges");
            }
            while plan.is_changing && plan.moves.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
                plan = admin.plan_rebalance(PlanRebalanceRequest {}).await?;
            }
            if applied.started.is_empty() {
                applied.map_revision = plan.map_revision;
            }
            if plan.moves.is_empty() {
                out.show(|| plan_text(&[], false), || &applied)?;
                return Ok(Exit::Done);
            }
            note(format_args!("{}:\n{}", units::counted(plan.moves.len(), "move"), plan.lines.join("\n")));
            let request = StartMovesRequest { moves: plan.moves, map_revision: plan.map_revision };
            let ids = match admin.start_moves(request).await {
                Ok(started) => started.moves,
                // The cluster may have started the same moves meanwhile.
                Err(error) => {
                    let now = admin.plan_rebalance(PlanRebalanceRequest {}).await?;
                    if now.is_changing || now.map_revision != plan.map_revision {
                        continue;
                    }
                    return Err(error.into());
                }
            };
            let ended = await_moves(admin, &ids).await?;
            applied.moves.extend(plan.lines);
            applied.started.extend(ids);
            if ended.iter().any(|stage| *stage != MoveStage::Done) {
                note("not all moves were done: `trilith rebalance` shows what is left");
                return Ok(Exit::Failed);
            }
        }
        note("the cluster keeps changing: `trilith rebalance` shows what is left");
        Ok(Exit::Failed)
    }
}

/// Formats a plan that is not executed.
fn plan_text(lines: &[String], is_changing: bool) -> String {
    match lines {
        [] if is_changing => {
            "partitions are being moved, split or merged: further moves may follow".to_owned()
        }
        [] => "balanced: nothing to move".to_owned(),
        _ => format!(
            "{}\n\nNothing was moved: `trilith rebalance --apply` starts these moves.",
            lines.join("\n")
        ),
    }
}

/// Waits until all moves have ended, and returns the known results. Prints each change of their
/// stages, and the progress of long replica copies.
async fn await_moves(admin: &Admin, ids: &[u64]) -> Result<Vec<MoveStage>, trilith_client::Error> {
    let mut stages: HashMap<u64, MoveStage> = HashMap::new();
    let mut reported: HashMap<u64, Instant> = HashMap::new();
    loop {
        let moves = admin.list_moves(ListMovesRequest {}).await?.moves;
        for status in moves.iter().filter(|status| ids.contains(&status.id)) {
            let is_due = reported.get(&status.id).is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
            let has_changed = stages.insert(status.id, status.stage()) != Some(status.stage());
            if has_changed || is_due && status.snapshot_transfer.is_some() {
                note(progress(status, &stages, ids.len()));
                reported.insert(status.id, Instant::now());
            }
        }
        if let Some(results) = results(ids, &stages, &moves) {
            return Ok(results);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The known results of moves, or `None` while one of them is active. The cluster lists only the
/// last ended moves. If a move ended and was no longer listed, its result is unknown, and the next
/// plan shows whether it must be repeated.
fn results(ids: &[u64], stages: &HashMap<u64, MoveStage>, listed: &[MoveStatus]) -> Option<Vec<MoveStage>> {
    if listed.iter().any(|status| ids.contains(&status.id) && !has_ended(status.stage())) {
        return None;
    }
    Some(ids.iter().filter_map(|id| stages.get(id).copied()).filter(|stage| has_ended(*stage)).collect())
}

fn progress(status: &MoveStatus, stages: &HashMap<u64, MoveStage>, total: usize) -> String {
    let ended = stages.values().filter(|stage| has_ended(**stage)).count();
    let stage = status.stage().name().replace('_', " ");
    let detail = match &status.snapshot_transfer {
        Some(copy) => {
            let sent = show_bytes(copy.sent_bytes);
            let bytes = show_bytes(copy.bytes);
            let left = if copy.left_ms > 0 {
                format!(", {} left", show_ms(copy.left_ms.next_multiple_of(1000)))
            } else {
                String::new()
            };
            format!(" ({sent} of {bytes} copied{left})")
        }
        None if status.entries_behind > 0 => format!(" (entries left: {})", status.entries_behind),
        None if status.detail.is_empty() => String::new(),
        None => format!(" ({})", status.detail),
    };
    format!("[{ended}/{total}] {}: {stage}{detail}", status.line)
}

fn has_ended(stage: MoveStage) -> bool {
    matches!(stage, MoveStage::Done | MoveStage::Failed | MoveStage::Cancelled)
}

#[cfg(test)]
mod tests {
    use proto::v1::SnapshotProgress;

    use super::*;

    #[test]
    fn a_plan_without_apply_states_that_nothing_was_moved() {
        let shown = plan_text(&["partition 4 of orders: leader from node-1 to node-2".to_owned()], false);
        assert!(shown.starts_with("partition 4") && shown.contains("Nothing was moved"), "{shown}");
        assert!(shown.contains("trilith rebalance --apply"), "{shown}");
        assert_eq!(plan_text(&[], false), "balanced: nothing to move");
        assert!(!plan_text(&[], true).contains("balanced"));
    }

    #[test]
    fn a_move_that_is_no_longer_listed_has_an_unknown_result() {
        let listed = |id, stage: MoveStage| MoveStatus { id, stage: stage.into(), ..MoveStatus::default() };
        let stages = HashMap::from([(1, MoveStage::Done), (2, MoveStage::CatchingUp)]);
        assert_eq!(results(&[1, 2], &stages, &[listed(2, MoveStage::CatchingUp)]), None);
        assert_eq!(
            results(&[1, 2, 3], &stages, &[listed(9, MoveStage::Queued)]),
            Some(vec![MoveStage::Done])
        );
    }

    #[test]
    fn progress_shows_the_stage_and_the_copied_bytes() {
        let status = MoveStatus {
            id: 2,
            stage: MoveStage::CatchingUp.into(),
            line: "partition 4: node-1 → node-3".into(),
            snapshot_transfer: Some(SnapshotProgress {
                bytes: 4 << 20,
                sent_bytes: 1 << 20,
                left_ms: 12_000,
            }),
            ..MoveStatus::default()
        };
        let stages = HashMap::from([(1, MoveStage::Done), (2, MoveStage::CatchingUp)]);
        assert_eq!(
            progress(&status, &stages, 5),
            "[1/5] partition 4: node-1 → node-3: catching up (1.0 MiB of 4.0 MiB copied, 12s left)"
        );
    }
}
