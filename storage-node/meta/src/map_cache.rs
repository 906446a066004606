//! The changes that the meta group sends to nodes that watch the map, and the cache that a node
//! builds from them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use internal::{PartitionSettings, WatchMapResponse};
use placement::convert::{self, BadMessage};
use placement::{
    Bucket, ClusterId, Epoch, Leaders, NodeId, NodeState, Partition, PartitionId, PartitionMap, ReplicaId,
    Revision, Table, TableId, TableName,
};
use proto::v1::{
    ClusterSettings, MapResponse, NodeEntry, PartitionEntry, TableRestore, TableSettings, TokenIssuer, User,
};
use state_machine::partition::ItemOrder;

use super::records::RecordKey;
use super::state::{BootstrapData, MetaState, NodeDetails, TableDetails};
use super::users;

impl MetaState {
    /// Everything that changed after a revision. If the revision is from another cluster, or older
    /// than the last pruned drop, the response has the full map.
    pub fn changes_since(&self, revision: Revision) -> WatchMapResponse {
        let full = revision.0 == 0 || revision > self.map.revision || revision < self.changes.pruned();
        let mut response = WatchMapResponse {
            revision: self.map.revision.0,
            full,
            meta: Some((&self.meta).into()),
            cluster_version: self.cluster_version,
            ..WatchMapResponse::default()
        };
        let from = if full { Revision(0) } else { revision };
        for key in self.changes.since(from) {
            match key {
                RecordKey::Node(node) => response.nodes.extend(self.node_entry(node)),
                RecordKey::Table(table) => response.tables.extend(self.table_entry(table)),
                RecordKey::Partition(id) => {
                    response.partitions.extend(self.map.partitions.get(&id).map(PartitionEntry::from));
                    response
                        .bootstraps
                        .extend(self.bootstraps.get(&id).map(|bootstrap| bootstrap.to_message(id)));
                }
                RecordKey::DroppedTable(table) if !full => response.dropped_tables.push(table.0),
                RecordKey::DroppedPartition(id) if !full => response.dropped_partitions.push(id.0),
                RecordKey::Settings => response.settings = Some(self.settings().clone()),
                RecordKey::Users => response.users = self.users_message(),
                RecordKey::DroppedTable(_)
                | RecordKey::DroppedPartition(_)
                | RecordKey::Head
                | RecordKey::Meta
                | RecordKey::Move(_)
                | RecordKey::Scrub
                | RecordKey::Job
                | RecordKey::RestoreTests
                | RecordKey::Event(_) => {}
            }
        }
        response
    }
}

/// A node's cache of the partition map. It finds the partition of a key without a search.
///
/// It is shared as an `Arc`. A change copies the whole map, which takes a few milliseconds for 10,000
/// partitions. Changes that arrive meanwhile are applied together.
#[derive(Debug, Clone, PartialEq)]
pub struct MapCache {
    map: PartitionMap,
    nodes: BTreeMap<NodeId, NodeDetails>,
    tables: BTreeMap<TableId, TableDetails>,
    bootstraps: BTreeMap<PartitionId, BootstrapData>,
    meta: Partition,
    settings: Arc<ClusterSettings>,
    users: Arc<BTreeMap<String, User>>,
    token_issuer: Option<Arc<TokenIssuer>>,
    cluster_version: u32,
    /// The tables that are not being restored.
    by_name: HashMap<TableName, TableId>,
    /// For each table, the partition of each bucket.
    routes: HashMap<TableId, Arc<Vec<Option<PartitionId>>>>,
}

impl Default for MapCache {
    fn default() -> Self {
        let empty = MetaState::default();
        Self {
            map: PartitionMap::default(),
            nodes: BTreeMap::new(),
            tables: BTreeMap::new(),
            bootstraps: BTreeMap::new(),
            meta: empty.meta,
            settings: Arc::default(),
            users: Arc::default(),
            token_issuer: None,
            cluster_version: 0,
            by_name: HashMap::new(),
            routes: HashMap::new(),
        }
    }
}

/// Applies changes from the metadata leader. On an error, the cache is unchanged.
pub fn apply_changes(cache: &mut MapCache, response: &WatchMapResponse) -> Result<(), BadMessage> {
    cache.with_changes(response).map(|next| *cache = next)
}

impl MapCache {
    /// The cache after changes from the metadata leader.
    pub fn with_changes(&self, response: &WatchMapResponse) -> Result<Self, BadMessage> {
        let mut next = if response.full { Self::default() } else { self.clone() };
        next.apply(response)?;
        Ok(next)
    }

    /// The nodes, tables and partitions.
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    /// The revision of the map. The next watch continues from it.
    pub fn revision(&self) -> Revision {
        self.map.revision
    }

    /// The active cluster version.
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// The replicas of the meta group.
    pub fn meta(&self) -> &Partition {
        &self.meta
    }

    pub fn cluster_settings(&self) -> &Arc<ClusterSettings> {
        &self.settings
    }

    /// The users, by name.
    pub fn users(&self) -> &Arc<BTreeMap<String, User>> {
        &self.users
    }

    /// Who signs the tokens of ServiceAccounts. None: they cannot authenticate.
    pub fn token_issuer(&self) -> Option<&Arc<TokenIssuer>> {
        self.token_issuer.as_ref()
    }

    /// The bootstrap data of a partition.
    pub fn bootstrap(&self, partition: PartitionId) -> Option<&BootstrapData> {
        self.bootstraps.get(&partition)
    }

    /// Node data that placement does not need.
    pub fn node_details(&self, node: NodeId) -> Option<&NodeDetails> {
        self.nodes.get(&node)
    }

    /// The name of a node, or its id if the map does not have it.
    pub fn name_of(&self, node: NodeId) -> String {
        self.map.nodes.get(&node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    /// The table with a name; none while it is being restored.
    pub fn table(&self, name: &TableName) -> Option<&Table> {
        self.map.tables.get(self.by_name.get(name)?)
    }

    /// How a table is being restored; none: it is complete.
    pub fn restore(&self, table: TableId) -> Option<&TableRestore> {
        self.tables.get(&table)?.restore.as_ref()
    }

    /// Whether the replica on a node is one of those with which a partition began, and begins with the
    /// state of a split or a backup.
    pub fn has_initial_state(&self, partition: PartitionId, node: NodeId) -> bool {
        let bootstrap = self.bootstraps.get(&partition).filter(|bootstrap| bootstrap.has_initial_state);
        let replica = self.map.partitions.get(&partition).and_then(|partition| partition.replica_on(node));
        bootstrap
            .zip(replica)
            .is_some_and(|(bootstrap, replica)| bootstrap.replicas.iter().any(|first| first.id == replica.id))
    }

    /// The table settings that its partitions need.
    pub fn settings(&self, table: TableId) -> TableSettings {
        self.tables.get(&table).and_then(|details| details.settings.clone()).unwrap_or_default()
    }

    /// The settings that partitions of a table get while nothing watches them.
    pub fn unwatched_settings(&self, table: TableId) -> PartitionSettings {
        PartitionSettings { unwatched: true, ..self.settings(table).into() }
    }

    /// The order in which the items of a table should be stored. It is single if the table stays in one partition.
    /// None: the table is unknown, or exists only for a restore test.
    pub fn item_order(&self, table: TableId) -> Option<ItemOrder> {
        let is_test = self.restore(table).is_some_and(|restore| !restore.test.is_empty());
        let known = self.map.tables.get(&table).filter(|_| !is_test)?;
        if !known.allows_any_keys() && self.tables.get(&table)?.max_partitions != 1
            || known.buckets.get() == 1
        {
            return Some(ItemOrder::ByBucket);
        }
        let first = self.owner_of(table, Bucket(0))?;
        let is_split =
            first.buckets.count() < known.buckets.get() || self.bootstrap(first.id)?.split.is_some();
        Some(if is_split { ItemOrder::ByBucket } else { ItemOrder::Single })
    }

    /// The version of the table settings; 0: they were never changed.
    pub fn settings_version(&self, table: TableId) -> u64 {
        let settings = self.tables.get(&table).and_then(|details| details.settings.as_ref());
        settings.map_or(0, |settings| settings.version)
    }

    /// The settings of a table; none: it has the default ones.
    pub fn stored_settings(&self, table: TableId) -> Option<&TableSettings> {
        self.tables.get(&table)?.settings.as_ref()
    }

    /// A partition; 0 is the meta group.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        if id == PartitionId::META { Some(&self.meta) } else { self.map.partitions.get(&id) }
    }

    /// The partition that owns a bucket of a table.
    pub fn owner_of(&self, table: TableId, bucket: Bucket) -> Option<&Partition> {
        let id = self.routes.get(&table)?.get(usize::from(bucket.0))?.as_ref()?;
        self.map.partitions.get(id)
    }

    /// The partition that owns a key of a table.
    pub fn route(&self, table: &Table, key: &[u8]) -> Option<&Partition> {
        self.owner_of(table.id, table.buckets.bucket_of_key(key))
    }

    /// The replicas on a node, including one of the meta group.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (&Partition, &placement::Replica)> {
        let all = self.map.partitions.values().chain(std::iter::once(&self.meta));
        all.filter_map(move |partition| Some((partition, partition.replica_on(node)?)))
    }

    /// The replicas that a node will get from active splits.
    pub fn pending_split_replicas(&self, node: NodeId) -> impl Iterator<Item = (PartitionId, ReplicaId)> {
        let pending = self.bootstraps.values().filter_map(|bootstrap| bootstrap.split.as_ref());
        pending.flat_map(move |split| {
            let here = split.replicas.iter().filter(move |replica| replica.node == node);
            here.map(move |replica| (split.child, replica.id))
        })
    }

    /// The map for clients, with the known leaders. Removed nodes, and tables that are being restored, are
    /// left out.
    pub fn to_map_response(&self, cluster: ClusterId, leaders: &Leaders) -> MapResponse {
        let table = |(id, table): (&TableId, &Table)| {
            let details = self.tables.get(id).filter(|details| details.restore.is_none())?;
            Some(proto::v1::TableEntry { restored: None, ..details.entry(table) })
        };
        let partition =
            |partition: &Partition| convert::partition_entry(partition, leaders.get(&partition.id).copied());
        let nodes = self.map.nodes.values().filter(|node| node.state != NodeState::Removed);
        MapResponse {
            cluster: bytes::Bytes::copy_from_slice(&cluster.to_bytes()),
            revision: self.map.revision.0,
            tables: self.map.tables.iter().filter_map(table).collect(),
            partitions: self.visible_partitions().map(partition).collect(),
            nodes: nodes.filter_map(|node| self.node_entry(node)).collect(),
            unreachable_nodes: Vec::new(),
        }
    }

    /// The partitions of all tables that are not being restored.
    pub(super) fn visible_partitions(&self) -> impl Iterator<Item = &Partition> {
        self.map.partitions.values().filter(|partition| self.restore(partition.table).is_none())
    }

    pub(super) fn node_entry(&self, node: &placement::Node) -> Option<NodeEntry> {
        Some(self.nodes.get(&node.id)?.entry(node))
    }

    fn apply(&mut self, response: &WatchMapResponse) -> Result<(), BadMessage> {
        for entry in &response.nodes {
            let node = placement::Node::try_from(entry)?;
            self.nodes.insert(node.id, NodeDetails::of(entry));
            self.map.nodes.insert(node.id, node);
        }
        for entry in &response.tables {
            let table = Table::try_from(entry)?;
            self.tables.insert(table.id, TableDetails::of(entry));
            if entry.restore.is_none() {
                self.by_name.insert(table.name.clone(), table.id);
            }
            let route = self.routes.entry(table.id).or_default();
            Arc::make_mut(route).resize(usize::from(table.buckets.get()), None);
            self.map.tables.insert(table.id, table);
        }
        for bootstrap in &response.bootstraps {
            self.bootstraps.insert(PartitionId(bootstrap.partition), BootstrapData::try_from(bootstrap)?);
        }
        for entry in &response.partitions {
            self.apply_partition(Partition::try_from(entry)?);
        }
        for id in &response.dropped_partitions {
            self.drop_partition(PartitionId(*id));
        }
        for id in &response.dropped_tables {
            let id = TableId(*id);
            if let Some(table) = self.map.tables.remove(&id)
                && self.by_name.get(&table.name) == Some(&id)
            {
                self.by_name.remove(&table.name);
            }
            self.tables.remove(&id);
            self.routes.remove(&id);
        }
        if let Some(meta) = &response.meta {
            let meta = Partition::try_from(meta)?;
            // A delayed response of a former metadata leader must not replace newer data.
            if meta.epoch >= self.meta.epoch || self.meta.epoch == Epoch(0) {
                self.meta = meta;
            }
        }
        if let Some(settings) = &response.settings {
            self.settings = Arc::new(settings.clone());
        }
        if let Some(users) = &response.users {
            self.users = Arc::new(users::by_name(users.clone()));
            self.token_issuer = users.token_issuer.clone().map(Arc::new);
        }
        self.cluster_version = response.cluster_version;
        self.map.revision = Revision(response.revision);
        Ok(())
    }

    fn apply_partition(&mut self, partition: Partition) {
        let route = self.routes.entry(partition.table).or_default();
        let route = Arc::make_mut(route);
        let buckets = partition.buckets;
        // A partition that shrank no longer owns its former buckets. Their new owner is in its own
        // entry.
        if let Some(before) =
            self.map.partitions.get(&partition.id).filter(|before| before.buckets != buckets)
        {
            for bucket in before.buckets.iter() {
                let owned = route.get_mut(usize::from(bucket.0));
                if let Some(owner) = owned.filter(|owner| **owner == Some(partition.id)) {
                    *owner = None;
                }
            }
        }
        if route.len() <= usize::from(buckets.last.0) {
            route.resize(usize::from(buckets.last.0) + 1, None);
        }
        for owner in route.iter_mut().take(usize::from(buckets.last.0) + 1).skip(usize::from(buckets.first.0))
        {
            *owner = Some(partition.id);
        }
        self.map.partitions.insert(partition.id, partition);
    }

    fn drop_partition(&mut self, id: PartitionId) {
        self.bootstraps.remove(&id);
        let Some(partition) = self.map.partitions.remove(&id) else { return };
        if let Some(route) = self.routes.get_mut(&partition.table) {
            for owner in Arc::make_mut(route).iter_mut().filter(|owner| **owner == Some(id)) {
                *owner = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use internal::DropTable;
    use internal::meta_command::Command;
    use proto::v1::{AlterTableRequest, TableOptions};

    use super::*;
    use crate::testing::{cluster, must, node, table};

    fn follow(followed: &mut MapCache, state: &MetaState) -> WatchMapResponse {
        let response = state.changes_since(followed.revision());
        apply_changes(followed, &response).unwrap();
        response
    }

    #[test]
    fn the_cache_has_new_tables_routes_their_keys_and_removes_dropped_ones() {
        let mut state = cluster(3);
        let mut followed = MapCache::default();
        assert!(follow(&mut followed, &state).full);

        must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
        let response = follow(&mut followed, &state);
        assert!(!response.full && response.nodes.is_empty() && response.partitions.len() == 2);
        let name = TableName::parse("orders").unwrap();
        let orders = followed.table(&name).unwrap().clone();
        assert_eq!(followed.owner_of(orders.id, Bucket(31)).unwrap().id, PartitionId(1));
        assert_eq!(followed.owner_of(orders.id, Bucket(32)).unwrap().id, PartitionId(2));
        assert!(followed.route(&orders, b"some key").is_some());
        assert_eq!(followed.bootstrap(PartitionId(2)).unwrap().replicas[0].node, node(2));
        assert_eq!(followed.replicas_on(node(1)).count(), 3, "two partitions and the meta group");

        let change = AlterTableRequest {
            name: "orders".to_owned(),
            options: Some(TableOptions { default_ttl_ms: Some(9), ..TableOptions::default() }),
            ..AlterTableRequest::default()
        };
        must(&mut state, Command::AlterTable(change));
        assert!(follow(&mut followed, &state).partitions.is_empty());
        assert_eq!(followed.table(&name).unwrap().default_ttl_ms, 9);

        must(&mut state, Command::DropTable(DropTable { name: "orders".to_owned() }));
        must(&mut state, table("orders", &[&[3, 2, 1]]));
        let response = follow(&mut followed, &state);
        assert_eq!(response.dropped_partitions, [1, 2]);
        assert_eq!(followed.table(&name).unwrap().id, TableId(2));
        assert!(followed.owner_of(orders.id, Bucket(0)).is_none());
        assert_eq!(followed.owner_of(TableId(2), Bucket(63)).unwrap().id, PartitionId(3));
    }

    #[test]
    fn an_unknown_revision_gets_the_full_map() {
        let state = cluster(3);
        let now = state.map().revision;
        assert!(state.changes_since(Revision(0)).full);
        assert!(state.changes_since(Revision(now.0 + 1)).full);
        let nothing = state.changes_since(now);
        assert!(!nothing.full && nothing.nodes.is_empty());
    }

    #[test]
    fn removed_nodes_are_not_in_the_map_for_clients() {
        let mut state = cluster(2);
        for to in
            [proto::v1::NodeState::Draining, proto::v1::NodeState::Drained, proto::v1::NodeState::Removed]
        {
            must(&mut state, crate::testing::node_state(2, to));
        }
        let mut followed = MapCache::default();
        follow(&mut followed, &state);
        assert_eq!(followed.map().nodes.len(), 2, "a removed node must see its own removal");
        let map = followed.to_map_response(state.cluster().unwrap(), &Leaders::new());
        assert_eq!(map.nodes.len(), 1);
    }
}
