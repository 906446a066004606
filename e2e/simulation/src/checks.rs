//! Invariants that must hold at any time, even during faults.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use internal::{BucketRun, GroupReport};
use meta::MetaState;
use placement::{BucketCount, NodeState, ReplicaId, TableId};
use raft::Group;
use raft::groups::StopCause;
use raft::health::Health;
use raft::raft_state_machine::applied_in;
use raft_log::type_config::position_of;
use state_machine::engine::StateView;
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::partition::expiry;
use state_machine::partition::layout::SHARED_BUCKET;

use crate::clients::transfers;
use crate::moments::Moment;
use crate::site::Site;
use crate::trace::Trace;

/// The maximum number of differences between replicas in an error.
const MAX_SHOWN_DIFFERENCES: usize = 5;

/// The leaders and states of replicas observed so far.
#[derive(Debug, Default)]
pub struct Checks {
    /// The leader of a partition in a term: the replica, by partition and term.
    leaders: BTreeMap<(u64, u64), u64>,
    /// The contents of a partition after an entry, and the node on which they were first observed.
    states: BTreeMap<(u64, u64), (Contents, String)>,
    /// The latest term of each replica on its disk, and the last entry there that it knew to be committed.
    promises: BTreeMap<ReplicaId, (u64, u64)>,
    /// The node with a silent change, until it is repaired.
    pub changed_node: Option<String>,
}

/// All keys and values of a replica.
type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

impl Checks {
    /// Checks that a term has at most one leader.
    pub fn check_leaders(&mut self, sites: &[Rc<Site>], trace: &Trace) -> anyhow::Result<()> {
        for (site, group) in replicas(sites) {
            let GroupReport { partition, replica, is_leader: leads, term, applied_index, last_index, .. } =
                group.report();
            trace.note((partition, replica, leads, term, applied_index, last_index));
            if !leads {
                continue;
            }
            match self.leaders.entry((partition, term)) {
                Entry::Occupied(leader) if *leader.get() != replica => anyhow::bail!(
                    "replicas {} and {replica} were both leader of partition {partition} in term {term}",
                    leader.get()
                ),
                Entry::Occupied(_) => {}
                Entry::Vacant(entry) => {
                    entry.insert(replica);
                    trace
                        .log(format_args!("{} is leader of partition {partition} in term {term}", site.name));
                }
            }
        }
        Ok(())
    }

    /// Checks that no disk loses a vote or a committed entry, that each log continues its state, and that only
    /// damaged data is repaired.
    pub fn check_disks(&mut self, sites: &[Rc<Site>]) -> anyhow::Result<()> {
        for site in sites {
            let member = site.node().and_then(|node| node.member().ok());
            let groups = member.as_ref().map_or_default(|member| member.groups.all());
            let damaged = member.map_or_default(|member| member.groups.damaged());
            for (replica, positions) in site.disk.positions()? {
                let running = groups.iter().find(|group| group.replica == replica).map(|group| group.group);
                let stopped =
                    damaged.iter().find(|damaged| damaged.replica == replica).map(|damaged| damaged.group);
                if let Some((group, purged)) = running.or(stopped).zip(positions.purged) {
                    let applied = applied_in(group, &*site.disk.state().memory)?;
                    // A damaged replica has no state until it gets a copy.
                    ensure!(
                        applied.map_or(running.is_none(), |applied| applied.index() >= purged.index()),
                        "replica {replica} on {} has a gap between its state and its log",
                        site.name
                    );
                }
                let term = positions.vote.map_or(0, |vote| vote.leader_id().term);
                let last = positions.last.as_ref().map(position_of);
                let committed = positions.committed.as_ref().map(position_of);
                let promised = self.promises.entry(replica).or_default();
                ensure!(term >= promised.0, "replica {replica} on {} has forgotten its vote", site.name);
                let last = last.unwrap_or_default();
                ensure!(
                    last.index >= promised.1,
                    "replica {replica} on {} has lost committed entries",
                    site.name
                );
                let held = committed
                    .filter(|committed| committed.term == last.term && committed.index <= last.index);
                *promised = (term, promised.1.max(held.unwrap_or_default().index));
            }
            let is_repairing = damaged.iter().any(|stopped| stopped.cause == StopCause::Damage)
                || groups.iter().any(|group| !is_healthy(group));
            ensure!(
                site.may_have_damage.get() || !is_repairing,
                "{} repairs data that was never damaged",
                site.name
            );
        }
        let differing = meta_state(sites).and_then(|state| state.differences().next().cloned());
        ensure!(
            self.changed_node.is_some() || differing.is_none(),
            "a scrub reports equal replicas as different: {differing:?}"
        );
        Ok(())
    }

    /// Checks that replicas with the same applied index have the same contents, even if one of them
    /// has applied entries again after a crash. Returns whether all replicas have the same applied
    /// index.
    pub fn check_states(&mut self, sites: &[Rc<Site>]) -> anyhow::Result<bool> {
        let mut applied_by_group = BTreeMap::new();
        let mut equal = true;
        for (site, group) in replicas(sites) {
            // Not through the node, which would notice damage.
            let state = site.disk.state();
            let applied = applied_in(group.group, &*state.memory)?.map_or(0, |id| id.index());
            equal &= *applied_by_group.entry(group.group).or_insert(applied) == applied;
            // Skip new replicas, which have no entry or snapshot yet, and frozen ones, whose data
            // may have been merged into another partition and changed there.
            if applied == 0
                || group.applied().is_frozen()
                || !is_healthy(&group)
                || self.changed_node.as_ref() == Some(&site.name)
            {
                continue;
            }
            let here =
                contents(&group, &*state.memory).with_context(|| format!("the state of {}", site.name))?;
            match self.states.entry((group.group.0, applied)) {
                Entry::Occupied(entry) => {
                    let (there, other) = entry.get();
                    let differs = differences(there, &here);
                    ensure!(
                        differs.is_empty(),
                        "partition {} differs after entry {applied} between {other} and {}:{differs}",
                        group.group,
                        site.name
                    );
                }
                Entry::Vacant(entry) => {
                    check_tree_nodes(&here)
                        .with_context(|| format!("partition {} on {}", group.group, site.name))?;
                    entry.insert((here, site.name.clone()));
                }
            }
        }
        Ok(equal)
    }
}

/// Checks that the state of a moment has at most one transfer in progress. Returns the number of tables
/// for which the partitions with both keys count.
pub fn check_moment(sites: &[Rc<Site>], moment: &Moment) -> anyhow::Result<usize> {
    let runs = moment.held.iter().flat_map(|(_, runs)| runs);
    let tables: BTreeSet<u32> = runs.map(|run| run.table).collect();
    let mut checked = 0;
    for table in tables {
        let [withdrawals, deposits] = transfers::KEYS.map(|key| number_at(sites, moment, table, key));
        if let (Some(withdrawals), Some(deposits)) = (withdrawals?, deposits?) {
            transfers::check(withdrawals, deposits)?;
            checked += 1;
        }
    }
    Ok(checked)
}

/// The number under a key at a moment. None if no pinned state counts for its bucket.
fn number_at(sites: &[Rc<Site>], moment: &Moment, table: u32, key: &str) -> anyhow::Result<Option<u64>> {
    let bucket = BucketCount::DEFAULT.bucket_of_key(key.as_bytes());
    let number = u32::from(bucket.0);
    let has_bucket =
        |run: &BucketRun| run.table == table && (run.first_bucket..=run.last_bucket).contains(&number);
    let holder = moment.held.iter().find(|(_, runs)| runs.iter().any(has_bucket));
    let state = holder.and_then(|(node, _)| {
        let mut members = sites.iter().filter_map(|site| site.node()?.member().ok());
        members.find(|member| member.node == *node)?.saver.pinned_state(&moment.id)
    });
    let Some(state) = state else { return Ok(None) };
    let read = |place| state.get(&keys::item(TableId(table), place, key.as_bytes())).transpose();
    let stored = match [bucket, SHARED_BUCKET].into_iter().find_map(read).transpose() {
        Err(error) if error.is_damage() => return Ok(None),
        stored => stored?,
    };
    let Some(stored) = stored else { return Ok(Some(0)) };
    // `damage::change_silently` may have appended a space.
    Ok(Some(std::str::from_utf8(&StoredItem::decode(stored)?.value)?.trim_end().parse()?))
}

/// Explains why a cluster without faults has not settled yet. Returns `None` if it has.
pub fn why_not_settled(sites: &[Rc<Site>]) -> Option<String> {
    let of_nodes = sites.iter().find_map(|site| {
        let Some(member) = site.node().and_then(|node| node.member().ok()) else {
            return Some(format!("{} has not restarted", site.name));
        };
        if site.disk.is_damaged() || !member.groups.all().iter().all(|group| is_healthy(group)) {
            return Some(format!("{} has not repaired its damage", site.name));
        }
        let map = member.router.map();
        if map.map().nodes.values().filter(|node| node.state != NodeState::Removed).count() != sites.len() {
            return Some("the old id of a node was not removed".to_owned());
        }
        let expected: BTreeMap<_, _> =
            map.replicas_on(member.node).map(|(partition, replica)| (partition.id, replica.id)).collect();
        let held: BTreeMap<_, _> =
            member.groups.all().iter().map(|group| (group.group, group.replica)).collect();
        if held != expected {
            return Some(format!("{} has the replicas {held:?}, but its map has {expected:?}", site.name));
        }
        member.ready().err().map(|why| format!("{} is not ready: {why}", site.name))
    });
    of_nodes.or_else(|| unfinished_change(sites))
}

/// Finds an unfinished move, split or merge. All replicas must have applied the same entries.
fn unfinished_change(sites: &[Rc<Site>]) -> Option<String> {
    let state = meta_state(sites)?;
    let moves = state.active_moves().map(|record| format!("move {} ({})", record.id, record.order));
    let splits =
        state.active_splits().map(|(partition, _)| format!("the split of partition {}", partition.id));
    let joins = state
        .active_merges()
        .map(|(partition, join)| format!("the merge of partition {} into {}", partition.id, join.into));
    let pending = moves.chain(splits).chain(joins).next();
    pending.map(|pending| format!("{pending} is not finished"))
}

/// The state of the meta group on some node.
pub fn meta_state(sites: &[Rc<Site>]) -> Option<Arc<MetaState>> {
    replicas(sites).find_map(|(_, group)| group.applied().meta().borrow().clone())
}

/// Whether no damage of a replica is known.
pub fn is_healthy(group: &Group) -> bool {
    group.applied().health().get() == Health::Healthy
}

/// All running replicas.
pub fn replicas(sites: &[Rc<Site>]) -> impl Iterator<Item = (&Site, Arc<Group>)> {
    sites.iter().flat_map(|site| {
        let member = site.node().and_then(|node| node.member().ok());
        let mut groups = member.map_or_default(|member| member.groups.all());
        groups.sort_by_key(|group| group.group);
        groups.into_iter().map(|group| (&**site, group))
    })
}

fn contents(group: &Group, state: &dyn StateView) -> anyhow::Result<Contents> {
    let mut contents = Contents::new();
    if let Some(owned) = group.applied().descriptor() {
        let is_exact = expiry::is_exact(state, &owned)?;
        anyhow::ensure!(is_exact, "the expiry index of partition {} differs from its items", group.group);
    }
    for range in group.applied().ranges() {
        let mut cursor = state.iterate(&range, false)?;
        while let Some((key, value)) = cursor.current() {
            contents.insert(key.to_vec(), value.to_vec());
            cursor.advance()?;
        }
    }
    Ok(contents)
}

/// Checks that each tree node belongs to a collection.
fn check_tree_nodes(contents: &Contents) -> anyhow::Result<()> {
    for record in contents.keys() {
        let Some(((table, bucket, _), (key, number))) =
            keys::split(record).zip(keys::parse_tree_node(record))
        else {
            continue;
        };
        let item = [bucket, SHARED_BUCKET]
            .into_iter()
            .find_map(|place| contents.get(&keys::item(table, place, key)[..]));
        let item = item.map(|item| StoredItem::decode(Bytes::copy_from_slice(item))).transpose()?;
        let count = item.as_ref().map_or(0, StoredItem::tree_node_count);
        ensure!(
            number <= count,
            "tree node {number} of {} is orphaned: the key has {count} tree nodes",
            key.escape_ascii()
        );
    }
    Ok(())
}

/// Formats the first differing keys of two replicas with both values. Empty if the replicas are
/// equal.
fn differences(one: &Contents, other: &Contents) -> String {
    if one == other {
        return String::new();
    }
    let keys: BTreeSet<_> = one.keys().chain(other.keys()).collect();
    let differ = keys.into_iter().filter(|key| one.get(*key) != other.get(*key));
    let shown = |value: Option<&Vec<u8>>| {
        value.map_or_else(|| "nothing".to_owned(), |value| value.escape_ascii().to_string())
    };
    let lines = differ.take(MAX_SHOWN_DIFFERENCES).map(|key| {
        format!("\n  {}: {} and {}", key.escape_ascii(), shown(one.get(key)), shown(other.get(key)))
    });
    lines.collect::<Vec<_>>().concat()
}
