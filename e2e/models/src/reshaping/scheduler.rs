//! The decisions of a scheduler. They correspond to `advance_split` and `advance_merge` in
//! `storage-node/control/src/scheduler/`.

use super::{Cluster, Command, Map, Part, Reshaping, Rule, SchedulerAction, Stage};

/// The next action, by the recorded stage and the reports of the leaders.
pub fn next_step(model: Reshaping, cluster: &Cluster) -> Option<SchedulerAction> {
    let Map { stage, epochs: [lower, upper], attempts_left } = cluster.map;
    let record = |to| Some(SchedulerAction::Record { from: stage, to, attempt: attempts_left });
    // Send the command to the leader until the group has reached the epoch.
    let until = |part: Part, epoch, command, then| {
        let leader = cluster.leaders[part as usize]?;
        if cluster.nodes[leader.node].epoch(part) >= epoch {
            return record(then);
        }
        let is_proposed = cluster.logs[part as usize].contains(&command);
        (!is_proposed).then_some(SchedulerAction::Propose(part, command))
    };
    match stage {
        Stage::Whole => record(Stage::Splitting),
        Stage::Splitting => until(Part::Lower, lower + 1, Command::Split { epoch: lower + 1 }, Stage::Apart),
        Stage::Apart => {
            let all_run = cluster.nodes.iter().all(|node| node.applied(Part::Upper).is_some());
            if all_run && attempts_left > 0 { record(Stage::Freezing) } else { None }
        }
        Stage::Freezing => {
            let replicas = if model.keeps(Rule::FrozenOnDisk) { &cluster.disks } else { &cluster.nodes };
            let mut frozen =
                replicas.iter().map(|node| node.is_frozen() && node.epoch(Part::Upper) == upper + 1);
            let enough =
                if model.keeps(Rule::AllAreFrozen) { frozen.all(|it| it) } else { frozen.any(|it| it) };
            if enough {
                return record(Stage::Absorbing);
            }
            let freeze = Command::Freeze { epoch: upper + 1 };
            until(Part::Upper, upper + 1, freeze, Stage::Absorbing)
                .filter(|act| matches!(act, SchedulerAction::Propose(..)))
        }
        Stage::Absorbing => {
            until(Part::Lower, lower + 1, Command::Absorb { epoch: lower + 1 }, Stage::Merged)
        }
        Stage::Thawing => until(Part::Upper, upper + 2, Command::Thaw { epoch: upper + 2 }, Stage::Apart),
        Stage::Merged => None,
    }
}

/// The record that aborts a merge because freezing takes too long.
pub fn abort(cluster: &Cluster) -> Option<SchedulerAction> {
    let Map { stage, attempts_left, .. } = cluster.map;
    let from = Stage::Freezing;
    (stage == from).then_some(SchedulerAction::Record { from, to: Stage::Thawing, attempt: attempts_left })
}
