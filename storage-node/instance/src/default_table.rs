//! The table `default` of a cluster that was created with `--create`.
//!
//! ```text
//!   Planned ──▶ SingleReplica ──▶ none
//!      created        three nodes serve: three replicas
//! ```
//!
//! The first node stores the stage in its identity, so it continues there after a restart. Only this
//! node can do it, because it has the only replica.

use std::sync::Arc;
use std::time::Duration;

use control::identity::{DefaultTable, FolderError};
use futures::future::BoxFuture;
use placement::{NodeState, PartitionId, PartitionMap, Revision, TableName};
use proto::failure;
use proto::v1::r#move::Kind;
use proto::v1::{
    AlterTableRequest, CreateTableRequest, Failure, PlanRebalanceRequest, Reason, StartMovesRequest,
};
use router::Context;
use runtime::observability::Protocol;
use runtime::security::access::Caller;

use super::{Member, Node, ReceivedCall};

const TABLE: &str = "default";
/// The number of replicas that survives the loss of a node.
const REPLICAS: u8 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The partition map does not change if a node returns, but replicas can then be added.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The next step towards three replicas.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// There are too few nodes.
    Wait,
    /// Change the number of replicas of the table.
    AlterTable,
    /// Add the missing replicas of these partitions.
    StartMoves(Vec<PartitionId>),
    /// Nothing is left to do.
    Done,
}

impl Node {
    /// Creates a cluster with the table `default`, and returns when the table is ready. Returns false if
    /// the data folder belongs to a node already, which is not changed.
    pub fn create(self: &Arc<Self>) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(async move {
            if self.folder.identity().map_err(folder_failed)?.is_some() {
                return Ok(false);
            }
            self.init_with(None, Some(DefaultTable::Planned)).await?;
            let member = self.member()?;
            self.create_default_table().await?;
            self.continue_default_table(member);
            Ok(true)
        })
    }

    /// Continues with the stored stage in the background.
    pub(super) fn continue_default_table(self: &Arc<Self>, member: Arc<Member>) {
        let node = Arc::clone(self);
        self.tasks.spawn_finite("default table", async move {
            let mut last = String::new();
            while let Err(error) = node.finish_default_table(&member).await {
                if error.message != last {
                    tracing::warn!(why = error.message, "the table `default` cannot be changed yet");
                    last = error.message;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
    }

    async fn finish_default_table(self: &Arc<Self>, member: &Member) -> Result<(), Failure> {
        let identity = self.folder.identity().map_err(folder_failed)?;
        if identity.is_some_and(|identity| identity.default_table == Some(DefaultTable::Planned)) {
            self.create_default_table().await?;
        }
        let mut map = member.router.watch_map();
        loop {
            let step = next_step(map.borrow_and_update().map());
            match step {
                Step::Wait => {}
                Step::AlterTable => {
                    let replicas = Some(REPLICAS.into());
                    let request = AlterTableRequest {
                        name: TABLE.to_owned(),
                        replicas,
                        ..AlterTableRequest::default()
                    };
                    call(self, request).await?;
                    tracing::info!("three nodes serve: the table `default` gets three replicas");
                }
                Step::StartMoves(partitions) => add_replicas(self, &partitions).await?,
                Step::Done => return self.store_default_table(None),
            }
            let changed = tokio::time::timeout(CHECK_INTERVAL, map.changed()).await;
            if changed.is_ok_and(|changed| changed.is_err()) {
                // The node shuts down.
                return Ok(());
            }
        }
    }

    async fn create_default_table(self: &Arc<Self>) -> Result<(), Failure> {
        // One partition has the largest batches. More of them only help with more processors or nodes.
        let request = CreateTableRequest {
            name: TABLE.to_owned(),
            partitions: 1,
            replicas: 1,
            wait: true,
            ..CreateTableRequest::default()
        };
        match call(self, request).await {
            Err(failure) if failure.reason() != Reason::AlreadyExists => return Err(failure),
            _ => {}
        }
        self.store_default_table(Some(DefaultTable::SingleReplica))
    }

    fn store_default_table(&self, stage: Option<DefaultTable>) -> Result<(), Failure> {
        self.folder.change_identity(|identity| identity.default_table = stage).map_err(folder_failed)
    }
}

fn next_step(map: &PartitionMap) -> Step {
    if map.revision == Revision(0) {
        // The node has not received the map yet.
        return Step::Wait;
    }
    let table = TableName::parse(TABLE).ok().and_then(|name| map.table_named(&name));
    let Some(table) = table else { return Step::Done };
    if table.replicas == 1 {
        let serving = map.nodes.values().filter(|node| node.state == NodeState::Serving).count();
        return if serving < usize::from(REPLICAS) { Step::Wait } else { Step::AlterTable };
    }
    let mut partitions = map.partitions_of(table.id);
    partitions.retain(|partition| partition.voters().count() < usize::from(table.replicas));
    match partitions.is_empty() {
        true => Step::Done,
        false => Step::StartMoves(partitions.into_iter().map(|partition| partition.id).collect()),
    }
}

/// Starts the moves that add replicas to these partitions. Other moves are left to `trilith rebalance`.
async fn add_replicas(node: &Arc<Node>, partitions: &[PartitionId]) -> Result<(), Failure> {
    let plan = call(node, PlanRebalanceRequest {}).await?;
    let mut moves = plan.moves;
    moves.retain(|order| {
        matches!(order.kind, Some(Kind::Add(_))) && partitions.contains(&PartitionId(order.partition))
    });
    if moves.is_empty() {
        // They have been started already.
        return Ok(());
    }
    let request = StartMovesRequest { moves, map_revision: plan.map_revision };
    call(node, request).await?;
    Ok(())
}

async fn call<C: ReceivedCall>(node: &Arc<Node>, call: C) -> Result<C::Response, Failure> {
    node.admin(&Context::with_timeout(Protocol::Grpc, REQUEST_TIMEOUT, Caller::System), call).await
}

fn folder_failed(error: FolderError) -> Failure {
    failure::internal(error.to_string())
}

#[cfg(test)]
mod tests {
    use placement::{
        BucketCount, Epoch, Node as MapNode, NodeId, Partition, Replica, ReplicaId, Role, Table, TableId,
    };
    use uuid::Uuid;

    use super::*;

    fn map(nodes: u8, replicas: u8, voters: u8) -> PartitionMap {
        let node = |number: u8| NodeId(Uuid::from_u128(number.into()));
        let nodes = (1..=nodes).map(|number| MapNode {
            id: node(number),
            name: format!("node-{number}"),
            state: NodeState::Serving,
            zone: String::new(),
            host: String::new(),
            max_replicas: 0,
        });
        let table = Table {
            id: TableId(1),
            name: TableName::parse(TABLE).unwrap(),
            buckets: BucketCount::DEFAULT,
            replicas,
            default_ttl_ms: 0,
            transactions: placement::Transactions::AnyKeys,
        };
        let voters = (1..=voters).map(|number| Replica {
            id: ReplicaId(number.into()),
            node: node(number),
            role: Role::Voter,
        });
        let partition = Partition {
            id: PartitionId(1),
            table: table.id,
            buckets: BucketCount::DEFAULT.split(1)[0],
            epoch: Epoch(1),
            replicas: voters.collect(),
        };
        PartitionMap {
            revision: Revision(1),
            nodes: nodes.map(|node| (node.id, node)).collect(),
            tables: [(table.id, table)].into(),
            partitions: [(partition.id, partition)].into(),
        }
    }

    #[test]
    fn the_table_gets_three_replicas_once_three_nodes_serve() {
        assert_eq!(next_step(&PartitionMap::default()), Step::Wait);
        assert_eq!(next_step(&map(2, 1, 1)), Step::Wait);
        assert_eq!(next_step(&map(3, 1, 1)), Step::AlterTable);
        assert_eq!(next_step(&map(3, 3, 1)), Step::StartMoves(vec![PartitionId(1)]));
        assert_eq!(next_step(&map(3, 3, 3)), Step::Done);
        let dropped = PartitionMap { revision: Revision(2), ..PartitionMap::default() };
        assert_eq!(next_step(&dropped), Step::Done);
    }
}
