//! Several hosts, and the metadata that they follow.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{
    CreateTable, InitCluster, MetaCommand, NodeList, RecordSplit, RegisterNode, Split, StartSplit, command,
};
use meta::map_cache::apply_changes;
use meta::{MapCache, MetaState};
use peer_network::testing::node::{TestAddressBook, cluster, node_id};
use placement::{Bucket, BucketCount, PartitionId};
use proto::ResultKind;
use runtime::seams::clock;
use state_machine::partition::CommandResult;

use crate::testing::host::{Host, entry};
use crate::testing::replica_node::{dump, put};
use crate::testing::{eventually, step_timeout};
use crate::{Group, GroupError};

pub const PARENT: PartitionId = PartitionId(1);
pub const CHILD: PartitionId = PartitionId(2);
pub(crate) const SPLIT_BUCKET: u16 = 32;

/// A set of nodes and the metadata that they follow.
pub struct TestCluster {
    pub meta: MetaState,
    pub hosts: Vec<Host>,
    /// The hosts that are stopped.
    pub(crate) stopped: Vec<usize>,
}

impl TestCluster {
    /// Creates a table with one partition on the first three of this many nodes.
    pub async fn new(nodes: u8) -> Self {
        Self::with_partitions(nodes, 1).await
    }

    /// Creates a table with this many partitions.
    pub async fn with_partitions(nodes: u8, partitions: usize) -> Self {
        let book = Arc::new(TestAddressBook::default());
        let mut hosts = Vec::new();
        for number in 1..=nodes {
            hosts.push(Host::start(number.into(), &book).await);
        }
        let mut world = Self { meta: MetaState::default(), hosts, stopped: Vec::new() };
        let cluster = Bytes::copy_from_slice(&cluster().to_bytes());
        world.apply_meta(Command::InitCluster(InitCluster {
            cluster,
            first_node: Some(entry(1)),
            first_meta_replica: 1,
            settings: None,
        }));
        for number in 2..=nodes {
            world.apply_meta(Command::RegisterNode(RegisterNode { node: Some(entry(number)) }));
        }
        let places = (1..=3).map(|number| Bytes::copy_from_slice(&node_id(number).to_bytes())).collect();
        world.apply_meta(Command::CreateTable(CreateTable {
            name: "orders".to_owned(),
            buckets: 64,
            replicas: 3,
            partitions: vec![NodeList { nodes: places }; partitions],
            ..CreateTable::default()
        }));
        world.apply_map().await;
        world.leader(PARENT).await;
        world
    }

    pub fn apply_meta(&mut self, command: Command) {
        let answer = self.meta.apply(MetaCommand { command: Some(command) }).unwrap().result;
        if let Some(Outcome::Rejected(refused)) = answer.outcome {
            panic!("{}", refused.failure.unwrap().message);
        }
    }

    pub fn map(&self) -> MapCache {
        let mut map = MapCache::default();
        apply_changes(&mut map, &self.meta.changes_since(placement::Revision(0))).unwrap();
        map
    }

    pub(crate) fn running_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().enumerate().filter(|(at, _)| !self.stopped.contains(at)).map(|(_, host)| host)
    }

    /// Applies the current map on all running nodes. The replica of the meta group is not part of
    /// it.
    pub async fn apply_map(&self) {
        let map = self.map();
        for host in self.running_hosts() {
            host.groups.apply_map(&map).await.unwrap();
        }
    }

    /// Applies the current map until no work is left.
    pub async fn settle(&self) {
        let deadline = clock::now() + step_timeout();
        loop {
            self.apply_map().await;
            if self.running_hosts().all(|host| !host.groups.has_pending_work()) {
                return;
            }
            assert!(clock::now() < deadline, "some replicas were not created");
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    /// Stops a host whose replica is a follower. Returns its position.
    pub async fn stop_a_follower_of(&mut self, group: PartitionId) -> usize {
        let away = (0..3).find(|at| !self.hosts[*at].groups.get(group).unwrap().is_leader()).unwrap();
        self.hosts[away].stop().await;
        self.stopped.push(away);
        away
    }

    pub async fn leader(&self, group: PartitionId) -> Arc<Group> {
        let mut found = None;
        eventually("there is a leader", || {
            let groups = self.running_hosts().filter_map(|host| host.groups.get(group));
            found = groups.into_iter().find(|group| group.lease_holds());
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    pub async fn write(&self, group: PartitionId, key: &str, value: &str) {
        let deadline = clock::now() + step_timeout();
        loop {
            let leader = self.leader(group).await;
            match leader.propose(put(key, value), None).await {
                Ok(CommandResult::Operation(done)) => {
                    assert!(matches!(done.result(), Some(ResultKind::Put(_))), "{key}: {done:?}");
                    return;
                }
                Err(GroupError::Unavailable | GroupError::NotLeader(_)) if clock::now() < deadline => {}
                other => panic!("{other:?}"),
            }
        }
    }

    pub fn order_split(&mut self) -> Split {
        let split = self.order_split_of(PARENT, SPLIT_BUCKET);
        assert_eq!(split.child, CHILD.0);
        split
    }

    pub(crate) fn order_split_of(&mut self, partition: PartitionId, at: u16) -> Split {
        self.apply_meta(Command::StartSplit(StartSplit { partition: partition.0, first_bucket: at.into() }));
        let (_, pending) = self.meta.active_splits().next().unwrap();
        Split {
            child: pending.child.0,
            first_bucket: at.into(),
            last_bucket: 63,
            replicas: pending.replicas.iter().map(Into::into).collect(),
            epoch: self.meta.next_epoch(partition).0,
            map_revision: pending.revision.0,
        }
    }

    pub fn record_split(&mut self, since: u64) {
        self.record_split_of(PARENT, CHILD.0, since);
    }

    /// Splits the partition at this bucket and records that in the map.
    pub async fn split(&mut self, partition: PartitionId, at: u16) -> PartitionId {
        let split = self.order_split_of(partition, at);
        self.apply_map().await;
        let child = split.child;
        let leader = self.leader(partition).await;
        leader.reshape(command::Command::Split(split)).await.unwrap();
        self.record_split_of(partition, child, leader.applied().descriptor().unwrap().reshaped_at);
        self.settle().await;
        PartitionId(child)
    }

    pub fn record_split_of(&mut self, partition: PartitionId, child: u64, since: u64) {
        self.apply_meta(Command::RecordSplit(RecordSplit {
            partition: partition.0,
            child,
            log_index: since,
        }));
    }

    /// Checks that all replicas of both partitions are equal and have all writes.
    pub async fn check_all_data(&self, written: &BTreeMap<String, String>) {
        for group in [PARENT, CHILD] {
            let holders: Vec<_> = self.hosts.iter().filter(|host| host.groups.get(group).is_some()).collect();
            assert!(holders.len() >= 3, "partition {group} has {} replicas", holders.len());
            eventually("all replicas have applied the same entries", || {
                let applied: Vec<_> = holders.iter().map(|host| host.applied(group)).collect();
                applied[0].is_some() && applied.iter().all(|index| *index == applied[0])
            })
            .await;
            let first = dump(&holders[0].groups.get(group).unwrap());
            for host in &holders[1..] {
                let other = dump(&host.groups.get(group).unwrap());
                assert!(first == other, "the replicas of partition {group} differ");
            }
        }
        for (key, value) in written {
            let group = owner_of(key);
            for host in self.hosts.iter().filter(|host| host.groups.get(group).is_some()) {
                assert_eq!(host.value(key).as_deref(), Some(value.as_bytes()), "{key}");
            }
        }
    }

    pub async fn stop(self) {
        for host in &self.hosts {
            host.stop().await;
        }
    }
}

pub(crate) fn owner_of(key: &str) -> PartitionId {
    let bucket = BucketCount::DEFAULT.bucket_of_key(key.as_bytes());
    if bucket < Bucket(SPLIT_BUCKET) { PARENT } else { CHILD }
}

pub async fn write_all(
    world: &TestCluster,
    written: &mut BTreeMap<String, String>,
    value: &str,
    split: bool,
) {
    for number in 0..60 {
        let key = format!("key-{number}");
        let group = if split { owner_of(&key) } else { PARENT };
        world.write(group, &key, value).await;
        written.insert(key, value.to_owned());
    }
}

pub fn key_of(group: PartitionId) -> String {
    (0..1_000).map(|number| format!("key-{number}")).find(|key| owner_of(key) == group).unwrap()
}
