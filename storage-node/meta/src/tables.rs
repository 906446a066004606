//! Tables: create, alter and drop.

use std::collections::BTreeSet;

use internal::meta_result::Outcome;
use internal::{CreateTable, DropTable, MetaDone};
use placement::{
    BucketCount, Epoch, NodeId, Partition, PartitionId, Replica, Role, Table, TableId, TableName,
    Transactions, convert,
};
use proto::v1::cluster_event::Kind;
use proto::v1::{
    AlterTableRequest, Limit, MoveStage, TableEntry, TableOptions, TableRestore, TableSettings, backup_job,
};

use super::indexes::{has_same_indexes, with_indexes};
use super::records::RecordKey;
use super::rejection::Rejection;
use super::restores::check_existing_restore;
use super::splits::{check_partition_limits, max_partitions};
use super::state::{BootstrapData, CommandOutcome, MetaState, MoveId, TableDetails};
use super::table_options::with_options;
use super::transactions;

/// The maximum number of tables in a cluster.
pub(crate) const MAX_TABLES: usize = 4_096;
/// The maximum number of partitions in a cluster.
pub(crate) const MAX_PARTITIONS: usize = 65_536;
/// The supported numbers of replicas.
const REPLICA_COUNTS: [u32; 4] = [1, 3, 5, 7];
/// The maximum length of an owner.
const MAX_OWNER_BYTES: usize = 253;

impl MetaState {
    pub(super) fn create_table(&mut self, create: &CreateTable) -> Result<CommandOutcome, Rejection> {
        self.add_table(create, None)
    }

    /// Creates a table that is empty, or begins with data of a backup.
    pub(super) fn add_table(
        &mut self,
        create: &CreateTable,
        restore: Option<TableRestore>,
    ) -> Result<CommandOutcome, Rejection> {
        let invalid = |why: String| Rejection::Invalid(why);
        let name = TableName::parse(&create.name).map_err(|bad| invalid(bad.to_string()))?;
        if create.owner.len() > MAX_OWNER_BYTES {
            return Err(invalid(format!("the owner of a table is limited to {MAX_OWNER_BYTES} bytes")));
        }
        if let Some(entry) = self.map.table_named(&name).and_then(|table| self.table_entry(table.id)) {
            return match restore {
                Some(restore) => check_existing_restore(&restore, name, entry),
                None => {
                    self.check_is_complete(TableId(entry.table))?;
                    check_existing_table(create, name, entry)
                }
            };
        }
        let buckets = BucketCount::new(create.buckets).map_err(|bad| invalid(bad.to_string()))?;
        let replicas = self.check_replicas(create.replicas)?;
        let partitions = u16::try_from(create.partitions.len()).unwrap_or(u16::MAX);
        let ranges = buckets.split(partitions);
        if partitions == 0 || ranges.len() != create.partitions.len() {
            return Err(invalid(format!(
                "a table of {} buckets can have 1 to {} partitions, not {}",
                create.buckets,
                create.buckets,
                create.partitions.len()
            )));
        }
        let (default_ttl_ms, settings) = with_options(&TableEntry::default(), create.options.as_ref())?;
        let settings =
            Some(with_indexes(settings, &[], &create.indexes)?).filter(|settings| settings.version > 0);
        let min_partitions = match create.min_partitions {
            0 => u32::from(partitions),
            min => min.min(partitions.into()),
        };
        check_partition_limits(min_partitions, create.max_partitions, create.buckets)?;
        // The proposer has filled in the default, which depends on the name.
        let transactions = transactions::requested(create.options.as_ref())?.unwrap_or(Transactions::OneSlot);
        transactions::check_limits(&name, transactions, (partitions.into(), create.max_partitions))?;
        check_limit(Limit::Tables, MAX_TABLES, self.map.tables.len() + 1)?;
        check_limit(Limit::Partitions, MAX_PARTITIONS, self.map.partitions.len() + ranges.len())?;
        let places = create
            .partitions
            .iter()
            .map(|list| self.check_nodes(&list.nodes, replicas))
            .collect::<Result<Vec<_>, _>>()?;
        let what = format!("table {name}");
        self.check_total_room(&what, places.iter().map(|nodes| nodes.len() as u64).sum())?;
        self.check_room_on(&what, places.iter().flatten().copied())?;

        let has_initial_state = restore.is_some();
        let id = TableId(self.counters.table);
        self.counters.table += 1;
        self.add_creation_event(name.as_str(), restore.as_ref());
        let table = Table { id, name, buckets, replicas, default_ttl_ms, transactions };
        self.map.tables.insert(id, table);
        self.tables.insert(
            id,
            TableDetails {
                identity: create.identity,
                altered_ms: 0,
                owner: create.owner.clone(),
                partitions: u32::from(partitions),
                wanted_partitions: 0,
                min_partitions,
                max_partitions: create.max_partitions,
                settings,
                restore,
                restored: None,
            },
        );
        self.mark_changed(RecordKey::Table(id));
        for (range, nodes) in ranges.into_iter().zip(places) {
            let partition = PartitionId(self.counters.partition);
            self.counters.partition += 1;
            let replicas: Vec<Replica> = nodes
                .into_iter()
                .map(|node| Replica { id: self.next_replica(), node, role: Role::Voter })
                .collect();
            let bootstrap = BootstrapData {
                table: id,
                buckets: range,
                replicas: replicas.clone(),
                epoch: Epoch(1),
                reshaped_at: 0,
                has_initial_state,
                split: None,
                merge: None,
                recovery: None,
                version_floor: 0,
            };
            self.bootstraps.insert(partition, bootstrap);
            let entry = Partition { id: partition, table: id, buckets: range, epoch: Epoch(1), replicas };
            self.map.partitions.insert(partition, entry);
            self.mark_changed(RecordKey::Partition(partition));
        }
        let entry = self.table_entry(id).unwrap_or_default();
        Ok(CommandOutcome::new(Outcome::Table(entry)))
    }

    /// The restore of a whole cluster has one event for all tables. Tables of restore tests are hidden.
    fn add_creation_event(&mut self, name: &str, restore: Option<&TableRestore>) {
        let restores_cluster =
            self.running_job().is_some_and(|job| job.kind() == backup_job::Kind::ClusterRestore);
        match restore {
            None => self.count_event(Kind::Table, name, format!("table {name} was created")),
            Some(restore) if restore.test.is_empty() && !restores_cluster => {
                self.begin_event(Kind::Backup, name, format!("table {name} is being restored"));
            }
            Some(_) => {}
        }
    }

    fn add_change_events(&mut self, alter: &AlterTableRequest, had: &TableSettings) {
        // An empty name means `default`.
        let table = if alter.name.is_empty() { TableName::DEFAULT } else { alter.name.as_str() };
        for index in &alter.drop_indexes {
            let message = format!("index {index} of table {table} was dropped");
            self.count_event(Kind::Index, &format!("{table}/{index}"), message);
        }
        let is_new = |name: &String| {
            alter.drop_indexes.contains(name) || !had.indexes.iter().any(|known| known.name == *name)
        };
        for index in alter.add_indexes.iter().map(|index| &index.name).filter(|name| is_new(name)) {
            let message = format!("index {index} of table {table} is being built");
            self.begin_event(Kind::Index, &format!("{table}/{index}"), message);
        }
        if alter.drop_indexes.is_empty() && alter.add_indexes.is_empty() {
            self.count_event(Kind::Table, table, format!("table {table} was changed"));
        }
    }

    /// Checks the nodes for the replicas of one partition: they must be different and serving.
    fn check_nodes(&self, nodes: &[bytes::Bytes], replicas: u8) -> Result<Vec<NodeId>, Rejection> {
        let nodes = nodes.iter().map(|node| convert::node_id(node)).collect::<Result<Vec<_>, _>>()?;
        let different: BTreeSet<_> = nodes.iter().collect();
        if nodes.len() != usize::from(replicas) || different.len() != nodes.len() {
            return Err(Rejection::Invalid(format!("each partition needs {replicas} different nodes")));
        }
        match nodes.iter().find(|node| !self.is_serving(**node)) {
            Some(node) => {
                Err(Rejection::MapChanged(format!("{} is not a serving node", self.name_of(*node))))
            }
            None => Ok(nodes),
        }
    }

    fn check_replicas(&self, replicas: u32) -> Result<u8, Rejection> {
        if !REPLICA_COUNTS.contains(&replicas) {
            return Err(Rejection::Invalid(format!(
                "{replicas} replicas are not supported: use 1, 3, 5 or 7"
            )));
        }
        let serving = self.serving_nodes().count() as u32;
        if replicas > serving {
            return Err(Rejection::TooFewNodes { wanted: replicas, serving });
        }
        u8::try_from(replicas)
            .map_err(|_| Rejection::Invalid(format!("{replicas} replicas are not supported")))
    }

    pub(super) fn alter_table(&mut self, alter: &AlterTableRequest) -> Result<CommandOutcome, Rejection> {
        let id = self.table_id(&alter.name)?;
        self.check_is_complete(id)?;
        let current = self.map.tables.get(&id).map(|table| (table.replicas, table.default_ttl_ms));
        let (had_replicas, had_ttl) = current.unwrap_or_default();
        let had = self.tables.get(&id).and_then(|details| details.settings.clone()).unwrap_or_default();
        let (default_ttl_ms, settings) =
            with_options(&self.table_entry(id).unwrap_or_default(), alter.options.as_ref())?;
        let settings = with_indexes(settings, &alter.drop_indexes, &alter.add_indexes)?;
        let replicas = match alter.replicas {
            Some(wanted) if wanted != u32::from(had_replicas) => self.check_replicas(wanted)?,
            _ => had_replicas,
        };
        let had_limits = self.tables.get(&id).map(|details| (details.min_partitions, details.max_partitions));
        let had_limits = had_limits.unwrap_or_default();
        let limits = (alter.partitions.unwrap_or(had_limits.0), alter.max_partitions.unwrap_or(had_limits.1));
        let had_transactions =
            self.map.tables.get(&id).map_or(Transactions::OneSlot, |table| table.transactions);
        let transactions = transactions::requested(alter.options.as_ref())?.unwrap_or(had_transactions);
        self.check_transactions(id, transactions, limits)?;
        let wanted = match alter.partitions.is_some() || alter.max_partitions.is_some() {
            true => Some(self.check_partitions(id, limits.0, limits.1)?),
            false => None,
        };
        self.check_room_for_change(id, wanted, replicas)?;
        let had_wanted = self.tables.get(&id).map(|details| details.wanted_partitions);
        let cut = wanted.is_none() || wanted == had_wanted;
        let settled = settings == had;
        let same = settled
            && cut
            && limits == had_limits
            && (replicas, default_ttl_ms, transactions) == (had_replicas, had_ttl, had_transactions);
        if !same {
            if let Some(table) = self.map.tables.get_mut(&id) {
                table.replicas = replicas;
                table.default_ttl_ms = default_ttl_ms;
                table.transactions = transactions;
            }
            if let Some(details) = self.tables.get_mut(&id) {
                if !settled {
                    details.settings = Some(settings);
                }
                details.wanted_partitions = wanted.unwrap_or(details.wanted_partitions);
                (details.min_partitions, details.max_partitions) = limits;
                details.altered_ms = self.command_ms;
            }
            self.mark_changed(RecordKey::Table(id));
            self.add_change_events(alter, &had);
        }
        Ok(CommandOutcome {
            outcome: Outcome::Table(self.table_entry(id).unwrap_or_default()),
            already: same,
        })
    }

    /// Checks that the nodes have room for a requested number of partitions, if there is one, and
    /// for this number of replicas.
    fn check_room_for_change(&self, id: TableId, wanted: Option<u32>, replicas: u8) -> Result<(), Rejection> {
        let (Some(table), Some(details)) = (self.map.tables.get(&id), self.tables.get(&id)) else {
            return Ok(());
        };
        let what = format!("table {}", table.name);
        let wanted = wanted.unwrap_or(details.wanted_partitions);
        let before = details.replicas_with(details.wanted_partitions, table.replicas);
        let added = details.replicas_with(wanted, replicas).saturating_sub(before);
        if added == 0 {
            return Ok(());
        }
        self.check_total_room(&what, added)?;
        // The new partitions of splits have their replicas on the same nodes as the old ones.
        let splits = wanted.saturating_sub(details.partitions.max(details.wanted_partitions)) as usize;
        let split = self.map.partitions_of(id).into_iter().cycle().take(splits);
        self.check_room_on(&what, split.flat_map(|partition| partition.voters().map(|voter| voter.node)))
    }

    pub(super) fn drop_table(&mut self, drop: &DropTable) -> Result<CommandOutcome, Rejection> {
        let id = self.table_id(&drop.name)?;
        let dropped: BTreeSet<PartitionId> =
            self.map.partitions_of(id).into_iter().map(|partition| partition.id).collect();
        let stopped: Vec<MoveId> = self
            .active_moves()
            .filter(|record| dropped.contains(&record.partition()))
            .map(|record| record.id)
            .collect();
        for order in stopped {
            self.end_move(order, MoveStage::Cancelled, "the table was dropped");
        }
        for partition in dropped {
            self.map.partitions.remove(&partition);
            self.bootstraps.remove(&partition);
            self.mark_changed(RecordKey::Partition(partition));
        }
        let is_restored = self.is_being_restored(id);
        self.tables.remove(&id);
        self.mark_changed(RecordKey::Table(id));
        if let Some(name) = self.map.tables.remove(&id).map(|table| table.name.to_string()) {
            if is_restored {
                self.end_event(Kind::Backup, &name, format!("the restore of table {name} was cancelled"));
            } else {
                self.count_event(Kind::Table, &name, format!("table {name} was dropped"));
            }
        }
        Ok(CommandOutcome::new(Outcome::Done(MetaDone {})))
    }

    fn table_id(&self, name: &str) -> Result<TableId, Rejection> {
        let name = TableName::parse(name).map_err(|bad| Rejection::Invalid(bad.to_string()))?;
        self.map.table_named(&name).map(|table| table.id).ok_or(Rejection::UnknownTable(name))
    }
}

/// Handles a create request for an existing table. It succeeds if the owner and the definition are
/// the same.
fn check_existing_table(
    create: &CreateTable,
    name: TableName,
    entry: TableEntry,
) -> Result<CommandOutcome, Rejection> {
    if create.owner != entry.owner && !create.owner.is_empty() {
        let owner = if entry.owner.is_empty() { "no owner".to_owned() } else { entry.owner };
        return Err(Rejection::NameTaken { name, owner });
    }
    let most = |max| u64::from(max_partitions(max, entry.buckets));
    let shapes = [
        ("buckets", u64::from(create.buckets), u64::from(entry.buckets)),
        ("partitions at least", create.partitions.len() as u64, u64::from(entry.min_partitions)),
        ("partitions at most", most(create.max_partitions), most(entry.max_partitions)),
        ("replicas", u64::from(create.replicas), u64::from(entry.replicas)),
    ];
    let differs = shapes.into_iter().find(|(_, wanted, actual)| wanted != actual);
    let changes = create.options.clone().unwrap_or_default().changes_from(&TableOptions::of(&entry));
    if let Some(option) = changes.names().next().filter(|_| differs.is_none()) {
        return Err(Rejection::TableExists { name, difference: format!(", with another {option}") });
    }
    if differs.is_none() && !has_same_indexes(&entry, create) {
        return Err(Rejection::TableExists { name, difference: ", with other indexes".to_owned() });
    }
    if differs.is_none() && create.owner == entry.owner && !create.owner.is_empty() {
        return Ok(CommandOutcome::already(Outcome::Table(entry)));
    }
    let difference = differs
        .map_or_default(|(what, wanted, actual)| format!(", with {actual} {what} instead of {wanted}"));
    Err(Rejection::TableExists { name, difference })
}

fn check_limit(what: Limit, limit: usize, actual: usize) -> Result<(), Rejection> {
    if actual > limit {
        return Err(Rejection::LimitExceeded { what, limit: limit as u64, actual: actual as u64 });
    }
    Ok(())
}
