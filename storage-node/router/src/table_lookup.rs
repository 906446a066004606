//! Looks up tables and partitions in the node's map cache, and refreshes it.

use std::time::Duration;

use placement::{Partition, PartitionId, Revision, Table, TableName, convert};
use proto::v1::{Failure, Reason, WrongEpoch};
use proto::{OperationKind, Right, failure};
use raft::Group;
use runtime::admission::{Demand, Permit};
use runtime::security::access::Action;

use super::context::Context;
use super::operations::{PreparedOperation, Router};

/// A read of many keys that has its permit.
pub struct AdmittedRead<'a> {
    pub table: Table,
    pub(super) prefix: &'a [u8],
    pub(super) permit: Permit,
}

impl Router {
    /// Looks up a table in the map cache, without a check of rights. All users may see the properties of
    /// all tables; operations on their keys are checked separately.
    pub fn find_table(&self, name: &str) -> Result<Table, Failure> {
        let name = TableName::parse(name).map_err(|error| failure::invalid(error.to_string()))?;
        self.map().table(&name).cloned().ok_or_else(|| failure::unknown_table(name.as_str()))
    }

    /// Admits a read of many keys that begin with `prefix`. It counts as one operation. If the map cache does not
    /// have the table, refreshes the cache from the metadata leader first.
    pub async fn admit_read<'a>(
        &self,
        context: &Context,
        name: &str,
        prefix: &'a [u8],
    ) -> Result<AdmittedRead<'a>, Failure> {
        self.parts.access.wait_for_rights_of(&context.caller, context.deadline).await?;
        let action = Action::Keys { table: name, prefix, right: Right::Read };
        let authorized = self.parts.admission.authorize(context.protocol, &context.caller, action)?;
        let table = if let Ok(table) = self.find_table(name) {
            table
        } else {
            // The refresh has its cost too.
            self.admit_without_quota(context, action)?;
            self.find_table_or_refresh(context, name).await?
        };
        let max_rate = self.map().stored_settings(table.id).map_or(0, |settings| settings.max_rate);
        let permit = authorized.admit(&table, max_rate, Demand::READ)?;
        Ok(AdmittedRead { table, prefix, permit })
    }

    /// As [`Self::find_table`], after a refresh if the map cache does not have the table.
    pub async fn find_table_or_refresh(&self, context: &Context, name: &str) -> Result<Table, Failure> {
        match self.find_table(name) {
            Err(failure) if failure.reason() == Reason::UnknownTable => {}
            result => return result,
        }
        self.refresh_map(context, name).await?;
        self.find_table(name)
    }

    /// Waits until the map cache has all tables that exist now. The error names the table that the caller needs.
    pub async fn refresh_map(&self, context: &Context, table: &str) -> Result<(), Failure> {
        let refreshed = tokio::time::timeout_at(context.deadline, self.parts.map_refresh.wait()).await;
        refreshed.map_err(|_| failure::table_lookup_timed_out(table))
    }

    /// Requests a refresh: a response has shown that the map is stale.
    pub(super) fn request_map_refresh(&self) {
        self.parts.map_refresh.request();
    }

    /// Waits for a map later than `revision`, at most for `timeout`. Called when a partition does
    /// not own the keys that the map says it owns.
    pub(super) async fn wait_for_map_after(&self, revision: Revision, timeout: Duration) {
        let mut map = self.watch_map();
        let newer = async {
            while map.borrow_and_update().revision() <= revision {
                if map.changed().await.is_err() {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(timeout, newer).await;
    }

    /// The current map entries for an operation that reached a partition that does not own all its
    /// keys.
    pub(super) fn map_entries_for(&self, prepared: &PreparedOperation, partition: PartitionId) -> WrongEpoch {
        let map = self.map();
        let keys = prepared.request.operation().into_iter().flat_map(OperationKind::keys);
        let owners = keys.filter_map(|key| map.route(&prepared.table, key));
        let mut owners: Vec<&Partition> = owners.chain(map.partition(partition)).collect();
        owners.sort_by_key(|partition| partition.id);
        owners.dedup_by_key(|partition| partition.id);
        self.map_entries(owners)
    }

    /// The current map entries of partitions, for a caller with a stale map.
    pub(crate) fn map_entries<'a>(&self, partitions: impl IntoIterator<Item = &'a Partition>) -> WrongEpoch {
        let map = self.map();
        let leaders = self.leader_hints.lock();
        let entry =
            |partition: &Partition| convert::partition_entry(partition, leaders.get(&partition.id).copied());
        WrongEpoch { partitions: partitions.into_iter().map(entry).collect(), map_revision: map.revision().0 }
    }

    /// Proposes the table's current settings to a group that this node leads, before the next
    /// command.
    pub(super) fn update_settings(&self, group: &Group) {
        let map = self.map();
        if let Some(partition) = map.partition(group.group) {
            let table = partition.table;
            group.configure_first(map.settings_version(table), || map.unwatched_settings(table));
        }
    }
}
