//! What happened to the cluster. The meta group keeps the last events of each kind.
//!
//! ```text
//!   a command that changes the cluster ─▶ begin_event, end_event, count_event ─┐
//!                                                                              ├▶ EventLog
//!   problems and reports ─▶ observe ─▶ the command RecordEvents ───────────────┘
//!                                            ▲
//!   a node without a metadata leader ─▶ its own EventLog, once there is a leader again
//! ```
//!
//! Each occurrence of a problem is an event of its own, however many nodes observe it. Changes with the same
//! cause are one event: a drain counts its moves, and a repetition within [`REPETITION_MS`] is counted too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use internal::RecordEvents;
use placement::{Move, NodeState, TableId, TableName};
use proto::v1::cluster_event::Kind;
use proto::v1::index_status::State;
use proto::v1::{ClusterEvent, IndexStatus, ListEventsRequest, MoveStage, Problem, problem};

use super::problems::message_about;
use super::records::RecordKey;
use super::reports::ObservedReports;
use super::state::{CommandOutcome, MetaState};
use super::status;

/// The number of events of each kind that are kept.
const MAX_EVENTS_PER_KIND: usize = 200;
/// A subject with more events of a kind loses its own first, so that it cannot displace all others.
const SUBJECT_SHARE: usize = MAX_EVENTS_PER_KIND / 4;
/// A repetition of a change within this time belongs to the same event.
const REPETITION_MS: u64 = 10 * 60 * 1_000;
/// A problem that depends on a threshold, such as slow operations, continues after a shorter interruption.
const MAX_INTERRUPTION_MS: u64 = 10_000;
/// Metadata leaders differ by this much about the start of an outage. Two outages begin further apart,
/// because it takes three seconds to notice one.
const START_TOLERANCE_MS: u64 = 2_000;
/// The start of a downtime can be this much too early, because a node stores only now and then that it runs.
const DOWNTIME_TOLERANCE_MS: u64 = 4_000;
/// A shorter downtime has no event.
const MIN_DOWNTIME_MS: u64 = 5_000;
/// Longer messages are cut.
const MAX_MESSAGE_CHARS: usize = 400;

/// The last events of each kind, by id.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EventLog {
    events: BTreeMap<u64, Arc<ClusterEvent>>,
}

impl EventLog {
    /// All events, oldest first.
    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &ClusterEvent> {
        self.events.values().map(|event| &**event)
    }

    /// The requested events, newest first.
    pub fn list(&self, request: &ListEventsRequest) -> Vec<ClusterEvent> {
        let is_wanted = |event: &&ClusterEvent| {
            (request.kinds.is_empty() || request.kinds.contains(&event.kind))
                && end_of(event) > request.after_ms
        };
        let mut wanted: Vec<&ClusterEvent> = self.all().filter(is_wanted).collect();
        wanted.sort_by_key(|event| Reverse((event.began_ms, event.id)));
        let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
        wanted.into_iter().take(limit).cloned().collect()
    }

    /// All events, as the observations of a node without a metadata leader.
    pub fn observed_by(&self, node: &str) -> Vec<ClusterEvent> {
        self.all().map(|event| ClusterEvent { observed_by: node.to_owned(), ..event.clone() }).collect()
    }

    /// For how long the event of an unreachable node has lasted; 0: there is none that continues.
    pub fn outage_ms(&self, node: &str, now_ms: u64) -> u64 {
        let mut open = self.all().rev().filter(|event| event.ended_ms == 0 && event.subject == node);
        let outage = open.find(|event| event.problem() == problem::Kind::NodeUnreachable);
        outage.map_or(0, |event| now_ms.saturating_sub(event.began_ms))
    }

    /// An event by its id.
    pub(super) fn get(&self, id: u64) -> Option<&ClusterEvent> {
        self.events.get(&id).map(|event| &**event)
    }

    /// Adds a stored event.
    pub(super) fn load(&mut self, event: ClusterEvent) {
        self.events.insert(event.id, Arc::new(event));
    }

    /// The events that begin or end with this list of problems. Problems that the metadata leader has
    /// reported earlier are ignored.
    pub fn compare(&self, problems: &[Problem], now_ms: u64) -> Vec<ClusterEvent> {
        let mut present = BTreeSet::new();
        let mut incomplete = BTreeSet::new();
        let mut changed = Vec::new();
        for problem in problems.iter().filter(|problem| problem.last_reported_ms_ago == 0) {
            let Some(kind) = kind_of(problem.kind()) else { continue };
            if problem.affected > problem.names.len() as u64 {
                incomplete.insert(problem.kind);
            }
            for (subject, message, age_ms) in subjects(problem) {
                let mut open = self.all().filter(|event| event.ended_ms == 0);
                if !open.any(|event| event.problem == problem.kind && event.subject == subject) {
                    changed.push(ClusterEvent {
                        kind: kind.into(),
                        subject: subject.clone(),
                        message,
                        began_ms: now_ms.saturating_sub(age_ms),
                        count: 1,
                        problem: problem.kind,
                        ..ClusterEvent::default()
                    });
                }
                present.insert((problem.kind, subject));
            }
        }
        let has_ended = |event: &&ClusterEvent| {
            event.ended_ms == 0
                && event.problem() != problem::Kind::Unknown
                && !present.contains(&(event.problem, event.subject.clone()))
                // The list of names is bounded, so the problem may continue.
                && (event.subject.is_empty() || !incomplete.contains(&event.problem))
        };
        let ended = self.all().filter(has_ended);
        changed.extend(ended.map(|event| ClusterEvent { ended_ms: now_ms, ..event.clone() }));
        changed
    }

    /// Adds an observed event, or updates the event about the same occurrence. Returns the ids of all
    /// changed events. Recording the same event again changes nothing.
    pub fn record(&mut self, mut new: ClusterEvent) -> Vec<u64> {
        if is_downtime(&new) {
            new.began_ms = self.start_of_downtime(&new);
        } else if self.is_own_isolation(&new) {
            return Vec::new();
        }
        let same = self.all().filter(|known| is_same_occurrence(known, &new));
        let Some(known) = same.min_by_key(|known| known.began_ms.abs_diff(new.began_ms)).cloned() else {
            if new.ended_ms == 0 {
                // The end of the previous occurrence was recorded a moment late.
                let ends = self.all().filter(|known| has_same_cause(known, &new)).map(|known| known.ended_ms);
                let previous_end_ms = ends.max().unwrap_or_default();
                new.began_ms = new.began_ms.max(previous_end_ms);
            }
            return self.insert(new);
        };
        let merged = merge(&known, new);
        if merged == known {
            return Vec::new();
        }
        self.events.insert(merged.id, Arc::new(merged));
        vec![known.id]
    }

    /// Corrects the start of a downtime: the previous outage had ended, and other nodes know the start better.
    fn start_of_downtime(&self, new: &ClusterEvent) -> u64 {
        let possible = new.began_ms..=new.began_ms.saturating_add(DOWNTIME_TOLERANCE_MS);
        let outages = self.all().filter(|known| has_same_cause(known, new));
        let starts = outages.flat_map(|known| [known.began_ms, known.ended_ms.saturating_add(1)]);
        starts.filter(|start_ms| possible.contains(start_ms)).max().unwrap_or(new.began_ms)
    }

    /// Whether a node without a metadata leader was unreachable itself. The other nodes had a leader,
    /// so what it saw says nothing about the cluster.
    fn is_own_isolation(&self, new: &ClusterEvent) -> bool {
        let isolated = |known: &ClusterEvent| {
            known.problem() == problem::Kind::NodeUnreachable
                && known.observed_by.is_empty()
                && known.subject == new.observed_by
                && gap_ms(known, new) == 0
        };
        !new.observed_by.is_empty() && self.all().any(isolated)
    }

    /// Adds an event, and removes another one of its kind beyond the limit.
    fn insert(&mut self, mut event: ClusterEvent) -> Vec<u64> {
        event.id = self.events.last_key_value().map_or(1, |(last, _)| last + 1);
        let end = event.message.char_indices().nth(MAX_MESSAGE_CHARS).map(|(end, _)| end);
        if let Some(end) = end {
            event.message.truncate(end);
            event.message.push('…');
        }
        let id = event.id;
        let kind = event.kind;
        self.events.insert(id, Arc::new(event));
        let removed = self.surplus(kind);
        if let Some(removed) = removed {
            self.events.remove(&removed);
        }
        [Some(id), removed].into_iter().flatten().collect()
    }

    /// The id of the event to remove if there are too many of a kind: the oldest that has ended.
    fn surplus(&self, kind: i32) -> Option<u64> {
        let same_kind = || self.all().filter(move |event| event.kind == kind);
        if same_kind().count() <= MAX_EVENTS_PER_KIND {
            return None;
        }
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        same_kind().for_each(|event| *counts.entry(&event.subject).or_default() += 1);
        let largest = counts.into_iter().max_by_key(|(_, count)| *count);
        let largest = largest.filter(|(_, count)| *count > SUBJECT_SHARE).map(|(subject, _)| subject);
        let candidates = same_kind().filter(|event| largest.is_none_or(|subject| event.subject == subject));
        candidates.min_by_key(|event| (event.ended_ms == 0, event.id)).map(|event| event.id)
    }

    /// The active event of this kind about this subject, unless it is a problem.
    fn active(&self, kind: Kind, subject: &str) -> Option<ClusterEvent> {
        let is_change = |event: &&ClusterEvent| event.problem() == problem::Kind::Unknown;
        let mut active = self.all().filter(is_change).filter(|event| event.ended_ms == 0);
        active.find(|event| event.kind() == kind && event.subject == subject).cloned()
    }
}

impl MetaState {
    /// What happened to the cluster.
    pub fn events(&self) -> &EventLog {
        &self.events
    }

    /// Adds the events that nodes have observed.
    pub(super) fn record_events(&mut self, record: RecordEvents) -> CommandOutcome {
        for event in record.events {
            let changed = self.events.record(event);
            self.mark_events_changed(changed);
        }
        CommandOutcome::done()
    }

    /// Begins an event that lasts, unless it is active already.
    pub(super) fn begin_event(&mut self, kind: Kind, subject: &str, message: String) {
        let Some(now_ms) = self.event_time() else { return };
        if self.events.active(kind, subject).is_none() {
            let changed = self.events.insert(ClusterEvent {
                kind: kind.into(),
                subject: subject.to_owned(),
                message,
                began_ms: now_ms,
                ..ClusterEvent::default()
            });
            self.mark_events_changed(changed);
        }
    }

    /// Ends an active event. Without one, this has no effect.
    pub(super) fn end_event(&mut self, kind: Kind, subject: &str, message: String) {
        let Some(now_ms) = self.event_time() else { return };
        if let Some(active) = self.events.active(kind, subject) {
            let id = active.id;
            self.events.load(ClusterEvent { message, ended_ms: now_ms, ..active });
            self.mark_events_changed(vec![id]);
        }
    }

    /// Counts something that happened as a part of the active event about this subject, as a repetition of
    /// the last event with this message, or as a new event.
    pub(super) fn count_event(&mut self, kind: Kind, subject: &str, message: String) {
        let Some(now_ms) = self.event_time() else { return };
        let is_repetition = |event: &&ClusterEvent| {
            event.kind() == kind
                && event.subject == subject
                && event.message == message
                && now_ms.saturating_sub(event.ended_ms) <= REPETITION_MS
        };
        let known = self.events.active(kind, subject);
        let known = known.or_else(|| self.events.all().rev().find(is_repetition).cloned());
        let changed = match known {
            Some(known) => {
                let ended_ms = if known.ended_ms == 0 { 0 } else { known.ended_ms.max(now_ms) };
                let id = known.id;
                self.events.load(ClusterEvent { count: known.count + 1, ended_ms, ..known });
                vec![id]
            }
            None => self.events.insert(ClusterEvent {
                kind: kind.into(),
                subject: subject.to_owned(),
                message,
                began_ms: now_ms,
                ended_ms: now_ms,
                count: 1,
                ..ClusterEvent::default()
            }),
        };
        self.mark_events_changed(changed);
    }

    /// Counts a completed move: as a part of a drain, or of a rebalance.
    pub(super) fn count_move(&mut self, order: &Move, stage: MoveStage) {
        let from = match order {
            Move::Replace { from, .. } | Move::Remove { from, .. } | Move::TransferLeader { from, .. } => {
                self.map.nodes.get(from).filter(|node| node.state != NodeState::Serving)
            }
            Move::Add { .. } => None,
        };
        match (stage, from.map(|node| node.name.clone())) {
            (MoveStage::Done, Some(node)) => {
                let message = format!("replicas and leaders of {node} were moved to other nodes");
                self.count_event(Kind::Drain, &node, message);
            }
            (MoveStage::Done, None) => {
                self.count_event(Kind::Move, "", "replicas or leaders were moved".to_owned());
            }
            (MoveStage::Failed, _) => self.count_event(Kind::Move, "", "moves have failed".to_owned()),
            _ => {}
        }
    }

    /// Counts a split or merge of a table's partitions.
    pub(super) fn count_reshape(&mut self, table: TableId, what: &str) {
        let Some(name) = self.map.tables.get(&table).map(|table| table.name.to_string()) else { return };
        self.count_event(Kind::Split, &name, format!("partitions of table {name} were {what}"));
    }

    /// The time of the current command. None: it has no time, and adds no events.
    fn event_time(&self) -> Option<u64> {
        (self.command_ms > 0).then_some(self.command_ms)
    }

    fn mark_events_changed(&mut self, events: Vec<u64>) {
        events.into_iter().for_each(|id| self.mark_changed(RecordKey::Event(id)));
    }
}

/// The events that the metadata leader must add: from the list of problems, and from the reports of the
/// nodes. `now_ms` is the time since 1970.
pub fn observe(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    problems: &[Problem],
    now_ms: u64,
) -> Vec<ClusterEvent> {
    let mut events = state.events.compare(problems, now_ms);
    events.extend(ended_index_builds(state, observed, now_ms));
    events
}

/// The event that a node records after its restart. Only the node itself knows of each one.
pub fn restart(node: &str, started_ms: u64) -> ClusterEvent {
    ClusterEvent {
        kind: Kind::Node.into(),
        subject: node.to_owned(),
        message: format!("{node} has restarted"),
        began_ms: started_ms,
        ended_ms: started_ms,
        count: 1,
        ..ClusterEvent::default()
    }
}

/// The event that a node records about a time in which it was stopped or paused. No other node may have been
/// running to see it. None: the time was short.
pub fn downtime(node: &str, began_ms: u64, ended_ms: u64) -> Option<ClusterEvent> {
    let cause = problem::Kind::NodeUnreachable;
    (ended_ms.saturating_sub(began_ms) >= MIN_DOWNTIME_MS).then(|| ClusterEvent {
        kind: Kind::Node.into(),
        subject: node.to_owned(),
        message: message_about(cause, node),
        began_ms,
        ended_ms,
        count: 1,
        problem: cause.into(),
        observed_by: node.to_owned(),
        ..ClusterEvent::default()
    })
}

fn is_downtime(event: &ClusterEvent) -> bool {
    event.problem() == problem::Kind::NodeUnreachable && event.observed_by == event.subject
}

/// The events of index builds that have ended.
fn ended_index_builds(state: &MetaState, observed: &ObservedReports<'_>, now_ms: u64) -> Vec<ClusterEvent> {
    let active = state.events.all().filter(|event| event.ended_ms == 0 && event.kind() == Kind::Index);
    let ended = active.filter_map(|event| {
        let (table, index) = event.subject.split_once('/')?;
        let known = TableName::parse(table).map(|table| status::indexes(state, observed, &table));
        let known = known.unwrap_or_default();
        let is_this = |status: &&IndexStatus| status.index.as_ref().is_some_and(|known| known.name == index);
        let message = match known.iter().find(is_this).map(IndexStatus::state) {
            Some(State::Building) => return None,
            Some(State::Ready) => format!("index {index} of table {table} was built"),
            // All users see events, and the reason names keys.
            Some(State::Failed) => format!(
                "index {index} of table {table} could not be built: see `trilith table describe {table}`"
            ),
            None => format!("index {index} of table {table} was dropped before it was built"),
        };
        Some(ClusterEvent { message, ended_ms: now_ms, ..event.clone() })
    });
    ended.collect()
}

/// The kind of the events about a problem. None: the problem follows from others, or its events are added
/// by commands.
fn kind_of(problem: problem::Kind) -> Option<Kind> {
    use problem::Kind as Cause;
    match problem {
        Cause::NodeUnreachable | Cause::BrokenLink | Cause::FrequentRestarts | Cause::ClockSkew => {
            Some(Kind::Node)
        }
        Cause::NoMetadataLeader | Cause::NoLeader => Some(Kind::Election),
        Cause::DiskNearlyFull
        | Cause::NoSpaceToCatchUp
        | Cause::DiskStalled
        | Cause::DamagedData
        | Cause::DataRepaired
        | Cause::NoHealthyReplica
        | Cause::DiskFailing
        | Cause::TableTooLarge
        | Cause::ReplicasDiffer => Some(Kind::Disk),
        Cause::WriteQueueFull
        | Cause::StorageQuotaExceeded
        | Cause::RateQuotaExceeded
        | Cause::FailedOperations
        | Cause::HotKey
        | Cause::SlowOperations => Some(Kind::Operations),
        Cause::BackupOverdue
        | Cause::RestoreTestOverdue
        | Cause::ContinuousBackupLate
        | Cause::BackupDamaged => Some(Kind::Backup),
        Cause::Unknown
        | Cause::UnderReplicated
        | Cause::MissingMetaVoters
        | Cause::PartitionsStarting
        | Cause::SettingsPendingRestart
        | Cause::BackupFailed
        | Cause::OldBackupDamaged
        | Cause::RestoreTestFailed => None,
    }
}

/// The subjects of a problem that have events of their own, with message and age. All partitions of a
/// problem have one event.
fn subjects(problem: &Problem) -> Vec<(String, String, u64)> {
    if problem.names.is_empty() || problem.kind() == problem::Kind::NoLeader {
        return vec![(String::new(), problem.message.clone(), problem.since_ms_ago)];
    }
    if let [name] = &problem.names[..]
        && kind_of(problem.kind()) == Some(Kind::Disk)
    {
        // This message may name files and partitions.
        return vec![(name.clone(), problem.message.clone(), problem.since_ms_ago)];
    }
    let subjects = problem.names.iter().zip(&problem.names_since_ms_ago);
    subjects.map(|(name, age_ms)| (name.clone(), message_about(problem.kind(), name), *age_ms)).collect()
}

fn has_same_cause(one: &ClusterEvent, other: &ClusterEvent) -> bool {
    (one.kind, &one.subject, one.problem) == (other.kind, &other.subject, other.problem)
}

/// Whether an observation is about the same occurrence as a known event.
fn is_same_occurrence(known: &ClusterEvent, new: &ClusterEvent) -> bool {
    use problem::Kind as Cause;
    if !has_same_cause(known, new) {
        return false;
    }
    let is_from_leaders = known.observed_by.is_empty() && new.observed_by.is_empty();
    match new.problem() {
        _ if known.began_ms == new.began_ms => true,
        Cause::Unknown => false,
        Cause::NodeUnreachable | Cause::NoLeader | Cause::NoMetadataLeader => {
            // An end is recorded a moment late, so the next outage can seem to overlap.
            match is_from_leaders && known.ended_ms > 0 {
                true => known.began_ms.abs_diff(new.began_ms) <= START_TOLERANCE_MS,
                false => gap_ms(known, new) == 0,
            }
        }
        _ => gap_ms(known, new) <= MAX_INTERRUPTION_MS,
    }
}

/// Updates a known event.
fn merge(known: &ClusterEvent, new: ClusterEvent) -> ClusterEvent {
    // Only the metadata leader knows whether the event continues, and how to describe it.
    let is_from_leader = new.observed_by.is_empty();
    let ended_ms = match (known.ended_ms, new.ended_ms) {
        (0, _) if !is_from_leader => 0,
        (0, ended_ms) => ended_ms,
        (_, 0) => 0,
        (known, new) => known.max(new),
    };
    ClusterEvent {
        began_ms: known.began_ms.min(new.began_ms),
        ended_ms,
        message: if is_from_leader { new.message } else { known.message.clone() },
        observed_by: if is_from_leader { String::new() } else { known.observed_by.clone() },
        ..known.clone()
    }
}

fn end_of(event: &ClusterEvent) -> u64 {
    if event.ended_ms == 0 { u64::MAX } else { event.ended_ms }
}

/// The time between two events. 0: they overlap.
fn gap_ms(one: &ClusterEvent, other: &ClusterEvent) -> u64 {
    let after = |first: &ClusterEvent, second: &ClusterEvent| second.began_ms.saturating_sub(end_of(first));
    after(one, other).max(after(other, one))
}

#[cfg(test)]
mod tests;
