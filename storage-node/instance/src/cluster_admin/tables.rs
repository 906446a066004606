//! The admin calls for tables.

use std::sync::Arc;

use backup::Backups;
use control::meta_leader::{ALIVE_TIMEOUT, MetaLeader, not_leader};
use control::new_table::new_table;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{CreateTable, DropTable, NodeList};
use json::schema::Schema;
use meta::{MetaState, restores, status};
use placement::{BucketCount, TableName};
use proto::failure;
use proto::v1::{
    AlterTableRequest, AlterTableResponse, CreateTableRequest, CreateTableResponse, DescribeTableRequest,
    DescribeTableResponse, DropTableRequest, DropTableResponse, Failure, IndexSettings, IndexStatus,
    ListPartitionsRequest, ListPartitionsResponse, ListTablesRequest, ListTablesResponse, TableEntry,
    TableOptions, index_status,
};
use runtime::seams::{clock, threads};

pub(crate) struct Tables {
    pub meta: Arc<MetaLeader>,
    pub backups: Arc<Backups>,
    /// Locked while a new schema is compiled, which no pool counts.
    pub schema_lock: tokio::sync::Mutex<()>,
}

impl Tables {
    pub(crate) async fn list_tables(&self, _: ListTablesRequest) -> Result<ListTablesResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(ListTablesResponse { tables: state.table_statuses().collect() })
    }

    pub(crate) async fn describe_table(
        &self,
        request: DescribeTableRequest,
    ) -> Result<DescribeTableResponse, Failure> {
        let state = self.meta.state().await?;
        let (name, table) = find_table(&state, &request.name)?;
        let partitions = status::partitions(&state, &self.meta.view().observed(), Some(&name));
        let indexes = status::indexes(&state, &self.meta.view().observed(), &name);
        let restore = restores::restore_progress(&state, &self.meta.view().observed(), &name);
        let operations = status::operations(&state, &self.meta.view().observed(), &name);
        // The node that received the request counts the keys.
        let table = Some(table);
        let keys = None;
        Ok(DescribeTableResponse { table, partitions, indexes, restore, keys, operations })
    }

    pub(crate) async fn list_partitions(
        &self,
        request: ListPartitionsRequest,
    ) -> Result<ListPartitionsResponse, Failure> {
        let state = self.meta.state().await?;
        let name = match request.table.as_str() {
            "" => None,
            table => Some(find_table(&state, table)?.0),
        };
        Ok(ListPartitionsResponse {
            partitions: status::partitions(&state, &self.meta.view().observed(), name.as_ref()),
        })
    }

    pub(crate) async fn create_table(
        &self,
        request: CreateTableRequest,
    ) -> Result<CreateTableResponse, Failure> {
        reject_ids(&request.indexes, "indexes")?;
        self.check_values(request.options.as_ref()).await?;
        let state = self.meta.state().await?;
        let name = TableName::parse(&request.name).map_err(|error| failure::invalid(error.to_string()))?;
        let table = match state.map().table_named(&name) {
            Some(table) => {
                // Fields that are not set in the request match any existing value.
                let known = state.table_entry(table.id).ok_or_else(not_leader)?;
                let same = CreateTable {
                    name: name.to_string(),
                    buckets: if request.buckets == 0 { known.buckets } else { request.buckets },
                    replicas: if request.replicas == 0 { known.replicas } else { request.replicas },
                    options: request.options.clone(),
                    owner: request.owner.clone(),
                    indexes: match request.indexes.is_empty() {
                        true => known.settings.clone().unwrap_or_default().indexes,
                        false => request.indexes.clone(),
                    },
                    max_partitions: match request.max_partitions {
                        0 => known.max_partitions,
                        max => max,
                    },
                    min_partitions: 0,
                    identity: known.identity,
                    partitions: empty_lists(if request.partitions == 0 {
                        known.min_partitions
                    } else {
                        request.partitions
                    }),
                };
                self.meta.propose(Command::CreateTable(same)).await?
            }
            None if restores::awaits_cluster_restore(&state, &name) => {
                return Err(failure::not_ready(format!("table {name} is being restored with the cluster")));
            }
            None => {
                self.meta.wait_for_reports(&state, clock::now() + ALIVE_TIMEOUT).await;
                self.meta
                    .propose(Command::CreateTable(new_table(&self.meta, &state, &name, &request)?))
                    .await?
            }
        };
        let Some(Outcome::Table(table)) = table.outcome else {
            return Err(failure::internal("the response to the creation of a table has no table"));
        };
        Ok(CreateTableResponse { table: Some(table) })
    }

    pub(crate) async fn alter_table(
        &self,
        request: AlterTableRequest,
    ) -> Result<AlterTableResponse, Failure> {
        reject_ids(&request.add_indexes, "add_indexes")?;
        self.check_values(request.options.as_ref()).await?;
        let state = self.meta.state().await?;
        if !request.add_indexes.is_empty() {
            self.reject_while_building(&state, &request)?;
        }
        if request.options.as_ref().and_then(|options| options.history).is_some_and(|history| !history.backup)
        {
            self.backups.increments.save_last_changes(&request.name).await;
        } else {
            self.backups.increments.save_definition(&request.name).await;
        }
        match self.meta.propose(Command::AlterTable(request)).await?.outcome {
            Some(Outcome::Table(table)) => Ok(AlterTableResponse { table: Some(table) }),
            _ => Err(failure::internal("the response to the change of a table has no table")),
        }
    }

    pub(crate) async fn drop_table(&self, request: DropTableRequest) -> Result<DropTableResponse, Failure> {
        // Elsewhere an empty name means `default`. A forgotten field must not drop that table.
        if request.name.is_empty() {
            return Err(failure::invalid("`name` is required"));
        }
        self.backups.increments.save_last_changes(&request.name).await;
        self.meta.propose(Command::DropTable(DropTable { name: request.name })).await?;
        Ok(DropTableResponse {})
    }

    /// Rejects a new index while another one is being built: each build reads the whole table.
    fn reject_while_building(&self, state: &MetaState, request: &AlterTableRequest) -> Result<(), Failure> {
        let (name, _) = find_table(state, &request.name)?;
        let known = status::indexes(state, &self.meta.view().observed(), &name);
        let stays = |status: &&IndexStatus| {
            let index = status.index.as_ref();
            index.is_some_and(|index| !request.drop_indexes.contains(&index.name))
        };
        let is_requested = |status: &IndexStatus| {
            let index = status.index.as_ref();
            request.add_indexes.iter().all(|wanted| index.is_some_and(|index| index.name == wanted.name))
        };
        let building = known
            .iter()
            .filter(stays)
            .find(|status| status.state() == index_status::State::Building && !is_requested(status));
        let Some(status) = building else { return Ok(()) };
        let index = status.index.as_ref().map_or_default(|index| index.name.as_str());
        let message = format!(
            "index {index} of table {name} is being built ({} %): wait until it is ready, or drop it",
            status.percent
        );
        Err(failure::rejected(message))
    }

    /// Rejects an invalid schema before it is stored.
    async fn check_values(&self, options: Option<&TableOptions>) -> Result<(), Failure> {
        let values = options.and_then(|options| options.values.as_ref());
        let Some(values) = values.filter(|values| !values.schema.is_empty()) else { return Ok(()) };
        let _guard = self.schema_lock.lock().await;
        threads::block_in_place(|| Schema::parse(&values.schema).map(drop)).map_err(failure::invalid)
    }
}

pub(crate) fn find_table(state: &MetaState, name: &str) -> Result<(TableName, TableEntry), Failure> {
    let name = TableName::parse(name).map_err(|error| failure::invalid(error.to_string()))?;
    let table = state.map().table_named(&name).and_then(|table| state.table_status(table.id));
    let table = table.ok_or_else(|| failure::unknown_table(name.as_str()))?;
    Ok((name, table))
}

fn reject_ids(indexes: &[IndexSettings], field: &str) -> Result<(), Failure> {
    match indexes.iter().position(|index| index.id != 0) {
        Some(at) => {
            Err(failure::invalid(format!("`{field}[{at}].id` cannot be set: the cluster chooses it")))
        }
        None => Ok(()),
    }
}

/// An empty list for each partition. Only their number is compared with the existing table.
fn empty_lists(partitions: u32) -> Vec<NodeList> {
    vec![NodeList::default(); partitions.min(BucketCount::MAX + 1) as usize]
}
