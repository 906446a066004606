//! The Admin API. The metadata leader executes all calls. Other nodes forward a call as its method
//! name and the encoded request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::{
    BucketCount, Leaders, NodeId, NodeState, PartitionMap, TableName, describe, place_table, plan,
};
use prost::Message;
use proto::Code;
use proto::convert;
use proto::failure;
use proto::v1::meta_command::Command;
use proto::v1::meta_result::Outcome;
use proto::v1::{
    AlterTable, AlterTableRequest, AlterTableResponse, CanRestartResponse, CancelMove, CancelMoveRequest,
    CancelMoveResponse, ChangeSettingsRequest, CompactNodeRequest, CreateTable, CreateTableRequest,
    CreateTableResponse, DescribeTableRequest, DescribeTableResponse, DropTable, DropTableRequest,
    DropTableResponse, Failure, IndexStatus, ListMovesRequest, ListMovesResponse, ListNodesRequest,
    ListNodesResponse, ListPartitionsRequest, ListPartitionsResponse, ListTablesRequest, ListTablesResponse,
    MetaCommand, MetaResult, NodeList, NodeRequest, NodeResponse, PlanRebalanceRequest,
    PlanRebalanceResponse, RegisterNode, RegisterRequest, RegisterResponse, ScrubRequest, SetClusterVersion,
    SetClusterVersionRequest, SetClusterVersionResponse, SetNodeState, StartBackupRequest, StartMoves,
    StartMovesRequest, StartMovesResponse, StatusRequest, StatusResponse, TableEntry, ValueSettings,
    index_status,
};
use state_machine::json::schema::Schema;
use state_machine::meta::status::{self, Responder};
use state_machine::meta::{MetaState, drain, restores};
use tokio::time::Instant;

use self::compaction::CompactionTurn;
use crate::backup::Stores;
use crate::backup::increments::Increments;
use crate::backup::job_driver::JobProgress;
use crate::backup::monitor::BackupMonitor;
use crate::control::join::wrong_cluster;
use crate::control::meta_client::{Idempotence, MetaClient};
use crate::control::meta_leader::{MAX_LAG, MetaLeader, not_leader};
use crate::control::node_calls::{NodeCalls, handle};
use crate::control::node_clock::NodeClock;
use crate::observability::Protocol;
use crate::raft::network::transport::{PROTOCOL_VERSION, other_protocol_error};
use crate::repair::scrub::Scrubber;
use crate::router::Context;
use crate::seams::clock;
use crate::security::access::{AccessControl, Action, Caller, audited};

pub mod compaction;
mod events;
mod settings;
mod table_readiness;
mod users;

/// The cluster splits partitions by load: see docs/internals/decisions/0046.
const DEFAULT_PARTITIONS: u32 = 1;
const DEFAULT_REPLICAS: u32 = 3;
/// A node that was silent for this long can be removed without being drained.
const PRESUMED_DEAD_AFTER: Duration = Duration::from_secs(10);

/// Executes Admin calls, here or on the metadata leader.
pub struct ClusterAdmin {
    /// This node.
    pub node: NodeId,
    /// Connections to the metadata leader.
    pub meta_client: Arc<MetaClient>,
    /// This node's state as metadata leader.
    pub meta: Arc<MetaLeader>,
    /// The clock that timestamps changes.
    pub clocks: NodeClock,
    /// Checks the rights of callers.
    pub access: Arc<AccessControl>,
    /// Requests to single nodes.
    pub node_calls: Arc<NodeCalls>,
    /// The stores of backups.
    pub stores: Arc<Stores>,
    /// The progress of the running or last job.
    pub job_progress: Arc<JobProgress>,
    /// Continuous backups.
    pub increments: Arc<Increments>,
    /// Starts a backup if the newest one is damaged or incomplete.
    pub backup_monitor: Arc<BackupMonitor>,
    /// The node that is being compacted.
    pub compaction_turn: CompactionTurn,
    /// Scrubs.
    pub scrubber: Arc<Scrubber>,
    /// Locked while a node gets the permission for a new id.
    pub replacement_turn: tokio::sync::Mutex<()>,
    /// Whether the cluster was balanced at the last request for its status.
    pub balance: Mutex<status::BalanceCache>,
}

impl ClusterAdmin {
    /// Executes a call on the metadata leader, wherever it is, if the caller has the right to it.
    pub async fn call<Q: Message, A: Message + Default>(
        &self,
        context: &Context,
        method: &'static str,
        request: &Q,
    ) -> Result<A, Failure> {
        let bytes: Bytes = request.encode_to_vec().into();
        // All requests that change a table have its name in the same field.
        let table = DropTableRequest::decode(bytes.clone()).unwrap_or_default().name;
        let action = Action::of_admin_method(method, &table).unwrap_or(Action::Administer);
        context.authorize(&self.access, action).await?;
        let call = self.call_leader(method, &bytes, context.deadline);
        let result = match is_change(method, &bytes) {
            true => {
                audited(
                    &context.caller,
                    context.protocol,
                    method,
                    &changed_object(method, &bytes, table),
                    call,
                )
                .await
            }
            false => call.await,
        };
        let undecodable =
            |error| failure::internal(format!("cannot decode the response to {method}: {error}"));
        A::decode(result?).map_err(undecodable)
    }

    pub(crate) fn call_leader<'a>(
        &'a self,
        method: &'static str,
        bytes: &'a Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(async move {
            loop {
                let result = if self.meta_client.is_leader() {
                    self.execute(method, bytes.clone(), deadline).await
                } else {
                    self.meta_client.call(method, bytes.clone(), idempotence(method, bytes), deadline).await
                };
                match result {
                    // Leadership has moved to or from this node before anything was changed. Try again.
                    Err(failure) if is_not_leader(&failure) && clock::now() < deadline => {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    result => return result,
                }
            }
        })
    }

    /// Executes a call as the metadata leader. The node that received it has checked the rights.
    ///
    /// The future is boxed, so that it is compiled only once: see docs/internals/decisions/0002.
    pub fn execute<'a>(
        &'a self,
        method: &'a str,
        request: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(self.dispatch(method, request, deadline))
    }

    async fn dispatch(&self, method: &str, request: Bytes, deadline: Instant) -> Result<Bytes, Failure> {
        match method {
            "Status" => handle(request, |request: StatusRequest| self.status(request)).await,
            "ListNodes" => handle(request, |request: ListNodesRequest| self.list_nodes(request)).await,
            "ListEvents" => handle(request, |request| self.list_events(request)).await,
            "RecordEvents" => handle(request, |request| self.record_events(request)).await,
            "ListTables" => handle(request, |request: ListTablesRequest| self.list_tables(request)).await,
            "DescribeTable" => {
                handle(request, |request: DescribeTableRequest| self.describe_table(request)).await
            }
            "ListPartitions" => {
                handle(request, |request: ListPartitionsRequest| self.list_partitions(request)).await
            }
            "CreateTable" => {
                handle(request, |request: CreateTableRequest| self.create_table(request, deadline)).await
            }
            "AlterTable" => handle(request, |request: AlterTableRequest| self.alter_table(request)).await,
            "DropTable" => handle(request, |request: DropTableRequest| self.drop_table(request)).await,
            "PlanRebalance" => {
                handle(request, |request: PlanRebalanceRequest| self.plan_rebalance(request, deadline)).await
            }
            "StartMoves" => handle(request, |request: StartMovesRequest| self.start_moves(request)).await,
            "ListMoves" => handle(request, |request: ListMovesRequest| self.list_moves(request)).await,
            "CancelMove" => handle(request, |request: CancelMoveRequest| self.cancel_move(request)).await,
            "DrainNode" => {
                handle(request, |request: NodeRequest| self.set_node_state(request, NodeState::Draining))
                    .await
            }
            "UndrainNode" => {
                handle(request, |request: NodeRequest| self.set_node_state(request, NodeState::Serving)).await
            }
            "RemoveNode" => {
                handle(request, |request: NodeRequest| self.set_node_state(request, NodeState::Removed)).await
            }
            "CanRestart" => handle(request, |request: NodeRequest| self.can_restart(request)).await,
            "CompactNode" => handle(request, |request| self.compact_node(request)).await,
            "Scrub" => handle(request, |request| self.scrub(request)).await,
            "SetClusterVersion" => {
                handle(request, |request: SetClusterVersionRequest| self.set_cluster_version(request)).await
            }
            "ListSettings" => handle(request, |request| self.list_settings(request)).await,
            "ChangeSettings" => handle(request, |request| self.change_settings(request)).await,
            "SettingsHistory" => handle(request, |request| self.settings_history(request)).await,
            "ListUsers" => handle(request, |request| self.list_users(request)).await,
            "PutUser" => handle(request, |request| self.put_user(request)).await,
            "DropUser" => handle(request, |request| self.drop_user(request)).await,
            "PutTokenIssuer" => handle(request, |request| self.put_token_issuer(request)).await,
            "StartBackup" => handle(request, |request| self.start_backup(request)).await,
            "ListBackups" => handle(request, |request| self.list_backups(request)).await,
            "VerifyBackup" => handle(request, |request| self.verify_backup(request)).await,
            "DeleteBackup" => handle(request, |request| self.delete_backup(request)).await,
            "MarkBackup" => handle(request, |request| self.mark_backup(request)).await,
            "CheckBackupStore" => handle(request, |request| self.check_backup_store(request)).await,
            "Restore" => handle(request, |request| self.restore(request)).await,
            "Recover" => handle(request, |request| self.recover(request)).await,
            other => {
                let message =
                    format!("this node runs an older release that does not support the call {other}");
                Err(Failure::new(Code::Unimplemented, message, None))
            }
        }
    }

    /// Registers a node that joins the cluster, or updates its addresses.
    pub async fn register(&self, request: RegisterRequest) -> Result<RegisterResponse, Failure> {
        if request.protocol_version != u32::from(PROTOCOL_VERSION) {
            return Err(Failure::new(Code::FailedPrecondition, other_protocol_error(), None));
        }
        let state = match self.meta.state().await {
            Ok(state) => state,
            Err(failure) if is_not_leader(&failure) => {
                let meta_leader_address = self.meta_client.leader_address();
                return Ok(RegisterResponse {
                    not_leader: true,
                    meta_leader_address,
                    ..RegisterResponse::default()
                });
            }
            Err(failure) => return Err(failure),
        };
        let cluster = state.cluster().ok_or_else(not_leader)?;
        let entry = request.node.ok_or_else(|| failure::invalid("the request has no node"))?;
        let node = convert::node_id(&entry.node).map_err(|error| failure::invalid(error.to_string()))?;
        if let Some(other) =
            placement::ClusterId::from_bytes(&request.cluster).filter(|other| *other != cluster)
        {
            return Err(wrong_cluster(cluster, other, Some(node)));
        }
        let own = cluster.to_bytes().to_vec().into();
        let known = state.map().nodes.get(&node);
        if known.is_some_and(|known| known.state == NodeState::Removed) {
            return Ok(RegisterResponse { cluster: own, removed: true, ..RegisterResponse::default() });
        }
        if let Some(damage) = request.damage {
            self.handle_damaged_node(node, NodeId::from_bytes(&request.replaces), damage).await?;
        }
        let name = entry.name.clone();
        let registration = self.propose(Command::RegisterNode(RegisterNode { node: Some(entry) }));
        match known {
            Some(_) => registration.await?,
            None => audited(&Caller::System, Protocol::Grpc, "Register", &name, registration).await?,
        };
        let nodes = state.map().nodes.keys().filter_map(|node| state.node_entry(*node));
        let settings = Some(state.settings().clone());
        Ok(RegisterResponse { cluster: own, nodes: nodes.collect(), settings, ..RegisterResponse::default() })
    }

    async fn status(&self, _: StatusRequest) -> Result<StatusResponse, Failure> {
        let state = self.meta.state().await?;
        let answering = Responder { node: self.node, version: env!("CARGO_PKG_VERSION").to_owned() };
        let problems = self.meta.problems().ok_or_else(not_leader)?;
        let mut status = status::status(
            &state,
            &self.meta.view().observed(),
            problems,
            &answering,
            &mut self.balance.lock(),
        );
        status.meta_leader = convert::node_bytes(self.node);
        status.job = state.job().map(|job| self.job_progress.of(job.clone()));
        Ok(status)
    }

    async fn list_nodes(&self, _: ListNodesRequest) -> Result<ListNodesResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(ListNodesResponse { nodes: status::nodes(&state, &self.meta.view().observed()) })
    }

    async fn list_tables(&self, _: ListTablesRequest) -> Result<ListTablesResponse, Failure> {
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
        let (table, keys) = (Some(table), None);
        Ok(DescribeTableResponse { table, partitions, indexes, restore, keys, operations })
    }

    async fn list_partitions(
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

    async fn create_table(
        &self,
        request: CreateTableRequest,
        deadline: Instant,
    ) -> Result<CreateTableResponse, Failure> {
        let state = self.meta.state().await?;
        check_values(request.values.as_ref())?;
        let name = TableName::parse(&request.name).map_err(|error| failure::invalid(error.to_string()))?;
        let table = match state.map().table_named(&name) {
            Some(table) => {
                // Fields that are not set in the request match any existing value.
                let known = state.table_entry(table.id).ok_or_else(not_leader)?;
                let same = CreateTable {
                    name: name.to_string(),
                    buckets: if request.buckets == 0 { known.buckets } else { request.buckets },
                    replicas: if request.replicas == 0 { known.replicas } else { request.replicas },
                    default_ttl_ms: request.default_ttl_ms,
                    owner: request.owner.clone(),
                    history: request.history.or_else(|| known.settings.clone()?.history),
                    values: request.values.clone().or_else(|| known.settings.clone()?.values),
                    touch_on_read_ms: match request.touch_on_read_ms {
                        0 => known.settings.as_ref().map_or(0, |settings| settings.touch_on_read_ms),
                        touch_ms => touch_ms,
                    },
                    indexes: match request.indexes.is_empty() {
                        true => known.settings.clone().unwrap_or_default().indexes,
                        false => request.indexes.clone(),
                    },
                    max_partitions: match request.max_partitions {
                        0 => known.max_partitions,
                        max => max,
                    },
                    min_partitions: 0,
                    partitions: empty_lists(if request.partitions == 0 {
                        known.min_partitions
                    } else {
                        request.partitions
                    }),
                };
                self.propose(Command::CreateTable(same)).await?
            }
            None => {
                self.meta.wait_for_reports(&state, deadline).await;
                self.propose(Command::CreateTable(new_table(&self.meta, &state, &name, &request)?)).await?
            }
        };
        let Some(Outcome::Table(table)) = table.outcome else {
            return Err(failure::internal("the response to the creation of a table has no table"));
        };
        if request.wait {
            self.wait_until_ready(&table, deadline).await?;
        }
        Ok(CreateTableResponse { table: Some(table) })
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
        let index = status.index.as_ref().map(|index| index.name.as_str()).unwrap_or_default();
        let message = format!(
            "index {index} of table {name} is being built ({} %): wait until it is ready, or drop it",
            status.percent
        );
        Err(Failure::new(Code::FailedPrecondition, message, None))
    }

    async fn alter_table(&self, request: AlterTableRequest) -> Result<AlterTableResponse, Failure> {
        let state = self.meta.state().await?;
        check_values(request.values.as_ref())?;
        if !request.add_indexes.is_empty() {
            self.reject_while_building(&state, &request)?;
        }
        if request.history.is_some_and(|history| !history.backup) {
            self.increments.save_last_changes(&request.name).await;
        }
        let AlterTableRequest {
            name,
            default_ttl_ms,
            replicas,
            history,
            values,
            touch_on_read_ms,
            drop_indexes,
            add_indexes,
            partitions,
            max_partitions,
        } = request;
        let alter = AlterTable {
            name,
            default_ttl_ms,
            replicas,
            history,
            values,
            touch_on_read_ms,
            drop_indexes,
            add_indexes,
            partitions,
            max_partitions,
        };
        match self.propose(Command::AlterTable(alter)).await?.outcome {
            Some(Outcome::Table(table)) => Ok(AlterTableResponse { table: Some(table) }),
            _ => Err(failure::internal("the response to the change of a table has no table")),
        }
    }

    async fn drop_table(&self, request: DropTableRequest) -> Result<DropTableResponse, Failure> {
        self.increments.save_last_changes(&request.name).await;
        self.propose(Command::DropTable(DropTable { name: request.name })).await?;
        Ok(DropTableResponse {})
    }

    async fn plan_rebalance(
        &self,
        _: PlanRebalanceRequest,
        deadline: Instant,
    ) -> Result<PlanRebalanceResponse, Failure> {
        let state = self.meta.state().await?;
        self.meta.wait_for_reports(&state, deadline).await;
        self.meta.wait_for_leaders(&state, deadline).await;
        let view = self.meta.view();
        let alive = view.alive();
        let policy = view.observed().policy(state.map());
        let busy = state.busy_partitions();
        let mut moves = plan(&state.map_without_tests(), &view.reports().groups(&alive).leaders(), &policy);
        moves.retain(|order| !busy.contains(&order.partition()));
        Ok(PlanRebalanceResponse {
            map_revision: state.map().revision.0,
            lines: moves.iter().map(|order| describe(state.map(), order)).collect(),
            moves: moves.iter().map(Into::into).collect(),
        })
    }

    async fn start_moves(&self, request: StartMovesRequest) -> Result<StartMovesResponse, Failure> {
        let start = StartMoves { moves: request.moves, expected_revision: request.map_revision };
        match self.propose(Command::StartMoves(start)).await?.outcome {
            Some(Outcome::Started(started)) => Ok(StartMovesResponse { moves: started.moves }),
            _ => Err(failure::internal("the response to the start of moves has no moves")),
        }
    }

    async fn list_moves(&self, _: ListMovesRequest) -> Result<ListMovesResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(ListMovesResponse { moves: status::moves(&state, &self.meta.view().observed()) })
    }

    async fn cancel_move(&self, request: CancelMoveRequest) -> Result<CancelMoveResponse, Failure> {
        self.propose(Command::CancelMove(CancelMove { id: request.id })).await?;
        Ok(CancelMoveResponse {})
    }

    async fn set_node_state(&self, request: NodeRequest, to: NodeState) -> Result<NodeResponse, Failure> {
        let state = self.meta.state().await?;
        let node = find_node(&state, &request.node)?;
        let gone = self.meta.view().silent_for(&state, PRESUMED_DEAD_AFTER);
        let command = SetNodeState {
            node: convert::node_bytes(node),
            state: proto::v1::NodeState::from(to).into(),
            presumed_dead: gone.contains(&node),
        };
        let Some(Outcome::Node(entry)) = self.propose(Command::SetNodeState(command)).await?.outcome else {
            return Err(failure::internal("the response to the change of a node has no node"));
        };
        // If the metadata leader has changed, `not_leader` would repeat the change.
        let state = self.meta.applied_state().unwrap_or(state);
        let view = self.meta.view();
        let remaining = drain::remaining(&state, &view.reports().groups(&view.alive()), node);
        Ok(NodeResponse {
            node: Some(entry),
            replicas_left: remaining.replicas as u64 + u64::from(remaining.meta),
            leaders_left: remaining.leaders as u64,
        })
    }

    async fn can_restart(&self, request: NodeRequest) -> Result<CanRestartResponse, Failure> {
        let state = self.meta.state().await?;
        let node = find_node(&state, &request.node)?;
        let view = self.meta.view();
        let alive = view.alive();
        let result = drain::can_restart(&state, &view.reports().groups(&alive), &alive, node, MAX_LAG);
        Ok(CanRestartResponse {
            can_restart: result.yes,
            blocking: result.blocking.iter().map(|partition| partition.0).collect(),
            reason: result.reason,
        })
    }

    async fn set_cluster_version(
        &self,
        request: SetClusterVersionRequest,
    ) -> Result<SetClusterVersionResponse, Failure> {
        self.propose(Command::SetClusterVersion(SetClusterVersion { version: request.version })).await?;
        Ok(SetClusterVersionResponse { version: request.version })
    }

    /// Rejects a feature whose commands stop nodes of an older release.
    pub(crate) async fn check_cluster_version(&self, feature: &str, version: u32) -> Result<(), Failure> {
        let active = self.meta.state().await?.cluster_version();
        if active >= version {
            return Ok(());
        }
        let message = format!(
            "{feature} cluster version {version}, but version {active} is active: upgrade all nodes, and then run \
             `trilith cluster version --raise`"
        );
        Err(Failure::new(Code::FailedPrecondition, message, None))
    }

    pub(crate) async fn propose(&self, command: Command) -> Result<MetaResult, Failure> {
        self.meta.propose(MetaCommand { command: Some(command) }).await
    }
}

/// The effect of repeating a call.
fn idempotence(method: &str, request: &Bytes) -> Idempotence {
    let drops_no_index =
        || AlterTableRequest::decode(&request[..]).is_ok_and(|request| request.drop_indexes.is_empty());
    let starts_scrub = || ScrubRequest::decode(&request[..]).is_ok_and(|request| request.start);
    match method {
        "Scrub" if starts_scrub() => Idempotence::Idempotent,
        "AlterTable" if drops_no_index() => Idempotence::Idempotent,
        "DrainNode" | "UndrainNode" | "RemoveNode" | "CancelMove" | "SetClusterVersion" | "PutUser"
        | "PutTokenIssuer" | "RecordEvents" | "StartBackup" | "Recover" | "CompactNode" => {
            Idempotence::Idempotent
        }
        // An index is dropped by name, so a repeated call could drop a new index with the same
        // name. Work in the backup store can take longer than the interval of repetitions.
        "AlterTable" | "StartMoves" | "CreateTable" | "DropTable" | "ChangeSettings" | "DropUser"
        | "MarkBackup" | "DeleteBackup" | "Restore" => Idempotence::NotIdempotent,
        _ => Idempotence::ReadOnly,
    }
}

/// Whether a call is logged as a change. A compaction or a backup takes many calls, and only the first is
/// logged.
fn is_change(method: &str, request: &Bytes) -> bool {
    let continues = match method {
        "CompactNode" => {
            CompactNodeRequest::decode(&request[..]).is_ok_and(|request| !request.position.is_empty())
        }
        "StartBackup" => StartBackupRequest::decode(&request[..]).is_ok_and(|request| !request.id.is_empty()),
        _ => false,
    };
    idempotence(method, request) != Idempotence::ReadOnly && !continues
}

/// The name of the table, user or node that a call changes, or the names of the settings. `name` is
/// the first field of the request, if it is a text.
fn changed_object(method: &str, request: &Bytes, name: String) -> String {
    match method {
        "ChangeSettings" => {
            let settings = ChangeSettingsRequest::decode(&request[..]).unwrap_or_default().settings;
            settings.into_iter().map(|setting| setting.name).collect::<Vec<_>>().join(" ")
        }
        // The first field is a message, not a name.
        "StartMoves" | "PutTokenIssuer" => String::new(),
        _ => name,
    }
}

/// Whether a failure only means that another node is the metadata leader.
pub fn is_not_leader(failure: &Failure) -> bool {
    matches!(failure.reason(), Some(proto::v1::error_detail::Detail::NotLeader(_)))
}

pub(crate) fn find_table(state: &MetaState, name: &str) -> Result<(TableName, TableEntry), Failure> {
    let name = TableName::parse(name).map_err(|error| failure::invalid(error.to_string()))?;
    let table = state.map().table_named(&name).and_then(|table| state.table_status(table.id));
    let table = table.ok_or_else(|| failure::unknown_table(name.as_str()))?;
    Ok((name, table))
}

/// The node with this UUID or name.
pub(crate) fn find_node(state: &MetaState, text: &str) -> Result<NodeId, Failure> {
    state.find_node(text).ok_or_else(|| failure::unknown_node(text))
}

/// Rejects an invalid schema before it is stored.
fn check_values(values: Option<&ValueSettings>) -> Result<(), Failure> {
    match values.filter(|values| !values.schema.is_empty()) {
        Some(values) => Schema::parse(&values.schema).map(drop).map_err(failure::invalid),
        None => Ok(()),
    }
}

/// Places the partitions of a new table on the nodes.
pub(crate) fn new_table(
    meta: &MetaLeader,
    state: &MetaState,
    name: &TableName,
    request: &CreateTableRequest,
) -> Result<CreateTable, Failure> {
    let partitions = if request.partitions == 0 { DEFAULT_PARTITIONS } else { request.partitions };
    let buckets = match request.buckets {
        0 => partitions.next_power_of_two().max(BucketCount::DEFAULT.get().into()),
        buckets => buckets,
    };
    let count = BucketCount::new(buckets).map_err(|error| failure::invalid(error.to_string()))?;
    if partitions > u32::from(count.get()) {
        return Err(failure::invalid(format!(
            "a table of {buckets} buckets has at most {buckets} partitions, not {partitions}"
        )));
    }
    let alive = meta.view().alive();
    let map = without_unreachable(state.map(), &alive);
    let serving = map.nodes.values().filter(|node| node.state == NodeState::Serving).count() as u32;
    let replicas = match request.replicas {
        0 => DEFAULT_REPLICAS
            .min(if serving.is_multiple_of(2) { serving.saturating_sub(1) } else { serving })
            .max(1),
        replicas => replicas,
    };
    let full = meta.view().observed().policy(&map).full;
    let with_room = without_unreachable(&map, &(&alive - &full));
    let count = with_room.nodes.values().filter(|node| node.state == NodeState::Serving).count() as u32;
    let map = if count >= replicas { with_room } else { map };
    let places = u8::try_from(replicas)
        .map_err(|_| failure::invalid(format!("{replicas} replicas are not supported: use 1, 3, 5 or 7")))
        .and_then(|replicas| {
            place_table(&map, partitions as u16, replicas)
                .map_err(|error| Failure::new(Code::FailedPrecondition, error.to_string(), None))
        })?;
    let places = balance_leaders(places, &meta.leaders());
    let list = |nodes: Vec<NodeId>| NodeList { nodes: nodes.into_iter().map(convert::node_bytes).collect() };
    Ok(CreateTable {
        name: name.to_string(),
        buckets,
        replicas,
        default_ttl_ms: request.default_ttl_ms,
        owner: request.owner.clone(),
        history: request.history,
        values: request.values.clone(),
        touch_on_read_ms: request.touch_on_read_ms,
        indexes: request.indexes.clone(),
        max_partitions: request.max_partitions,
        min_partitions: 0,
        partitions: places.into_iter().map(list).collect(),
    })
}

/// An empty list for each partition. Only their number is compared with the existing table.
fn empty_lists(partitions: u32) -> Vec<NodeList> {
    vec![NodeList::default(); partitions.min(BucketCount::MAX + 1) as usize]
}

/// Moves the preferred first leader of each partition to the front: the node with the fewest
/// leaders.
fn balance_leaders(mut places: Vec<Vec<NodeId>>, leaders: &Leaders) -> Vec<Vec<NodeId>> {
    let mut leads: BTreeMap<NodeId, usize> = BTreeMap::new();
    leaders.values().for_each(|node| *leads.entry(*node).or_default() += 1);
    for nodes in &mut places {
        let least =
            nodes.iter().enumerate().min_by_key(|(at, node)| (leads.get(node).copied().unwrap_or(0), *at));
        if let Some((at, first)) = least.map(|(at, node)| (at, *node)) {
            nodes.swap(0, at);
            *leads.entry(first).or_default() += 1;
        }
    }
    places
}

/// The map with unreachable nodes marked as draining, so that they get no replicas if there are
/// enough others.
fn without_unreachable(map: &PartitionMap, alive: &BTreeSet<NodeId>) -> PartitionMap {
    let mut map = map.clone();
    for node in map.nodes.values_mut().filter(|node| !alive.contains(&node.id)) {
        if node.state == NodeState::Serving {
            node.state = NodeState::Draining;
        }
    }
    map
}
