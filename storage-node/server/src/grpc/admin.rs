//! The service `trilith.v1.Admin`. Most calls are forwarded to the metadata leader.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use placement::ClusterId;
use prost::Message;
use proto::v1::admin_server::Admin;
use proto::v1::{
    AlterTableRequest, AlterTableResponse, CanRestartResponse, CancelMoveRequest, CancelMoveResponse,
    ChangeSettingsRequest, ChangeSettingsResponse, CheckBackupStoreRequest, CheckBackupStoreResponse,
    CompactNodeRequest, CompactNodeResponse, CreateTableRequest, CreateTableResponse, CurrentUserRequest,
    CurrentUserResponse, DeleteBackupRequest, DeleteBackupResponse, DescribeTableRequest,
    DescribeTableResponse, DropTableRequest, DropTableResponse, DropUserRequest, DropUserResponse, Failure,
    InitRequest, InitResponse, JoinRequest, JoinResponse, ListBackupsRequest, ListBackupsResponse,
    ListEventsRequest, ListEventsResponse, ListMovesRequest, ListMovesResponse, ListNodesRequest,
    ListNodesResponse, ListPartitionsRequest, ListPartitionsResponse, ListSettingsRequest,
    ListSettingsResponse, ListSlowOperationsRequest, ListSlowOperationsResponse, ListTablesRequest,
    ListTablesResponse, ListUsersRequest, ListUsersResponse, MapRequest, MapResponse, MarkBackupRequest,
    MarkBackupResponse, NodeRequest, NodeResponse, PlanRebalanceRequest, PlanRebalanceResponse,
    PutTokenIssuerRequest, PutTokenIssuerResponse, PutUserRequest, PutUserResponse, RecoverMetadataRequest,
    RecoverMetadataResponse, RecoverRequest, RecoverResponse, RestoreRequest, RestoreResponse, ScrubRequest,
    ScrubResponse, SetClusterVersionRequest, SetClusterVersionResponse, SettingsHistoryRequest,
    SettingsHistoryResponse, StartBackupRequest, StartBackupResponse, StartMovesRequest, StartMovesResponse,
    StatusRequest, StatusResponse, TransferLeadersResponse, User, VerifyBackupRequest, VerifyBackupResponse,
};
use proto::{Code, failure};
use storage_node::node::Node;
use storage_node::router::Context;
use storage_node::security::access::{Action, Caller, audited};
use tonic::{Request, Response, Status};

use super::status;

/// The longest interval between two messages to a client that watches the partition map. It allows
/// the client to detect a dead node.
const MAX_MAP_INTERVAL: Duration = Duration::from_secs(5);
/// How often the map is checked for changes. Leaders can change without a new map revision.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for transferring all leaders of a node.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The service for cluster administration.
#[derive(Clone)]
pub struct AdminService {
    node: Arc<Node>,
}

impl AdminService {
    /// Creates the service of a node.
    pub fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// The context of a request, with the caller that the gate has authenticated.
    fn receive<Q>(request: Request<Q>) -> (Context, Q) {
        let (metadata, mut extensions, request) = request.into_parts();
        (Context::from_metadata(&metadata, extensions.remove().unwrap_or(Caller::Anonymous)), request)
    }

    /// As [`Self::receive`], and checks the caller's rights. For the methods that this node executes
    /// itself: all others are checked where they are forwarded.
    async fn receive_permitted<Q>(&self, method: &str, request: Request<Q>) -> Result<(Context, Q), Status> {
        let (context, request) = Self::receive(request);
        let action = Action::of_admin_method(method, "").unwrap_or(Action::Administer);
        let access = &self.node.access;
        let permitted = match self.node.member() {
            Ok(_) => context.authorize(access, action).await,
            // `Init` and `Join` work before the node has received anything of a cluster.
            Err(_) => access.check(context.protocol, &context.caller, action),
        };
        permitted.map_err(status)?;
        Ok((context, request))
    }

    async fn transfer_leaders_of(&self, name: &str) -> Result<TransferLeadersResponse, Failure> {
        let member = self.node.member()?;
        let (node, address) = member.find_node(name).ok_or_else(|| failure::unknown_node(name))?;
        if node == member.node {
            let (transferred, left) =
                member.groups.hand_over_all(&HashSet::new(), LEADER_TRANSFER_TIMEOUT).await;
            return Ok(TransferLeadersResponse { transferred: transferred as u64, left: left as u64 });
        }
        let request = NodeRequest { node: name.to_owned() }.encode_to_vec().into();
        let call =
            member.meta_client.call_at(&address, "TransferLeaders", request, LEADER_TRANSFER_TIMEOUT * 2);
        let response = call.await.map_err(|error| {
            Failure::new(Code::Unavailable, format!("node {name} does not respond: {error:?}"), None)
        })?;
        match response.failure {
            Some(failure) => Err(failure),
            None => TransferLeadersResponse::decode(response.response)
                .map_err(|error| failure::internal(error.to_string())),
        }
    }

    /// Forwards a request to the metadata leader.
    async fn call_meta_leader<Q: Message, A: Message + Default>(
        &self,
        method: &'static str,
        request: Request<Q>,
    ) -> Result<Response<A>, Status> {
        let (context, request) = Self::receive(request);
        let member = self.node.member().map_err(status)?;
        member.service.call(&context, method, &request).await.map(Response::new).map_err(status)
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        let (context, InitRequest { cluster: id }) = self.receive_permitted("Init", request).await?;
        let cluster = match id.is_empty() {
            true => None,
            false => Some(
                ClusterId::from_bytes(&id)
                    .ok_or_else(|| status(failure::invalid("the cluster id must be a UUID of 16 bytes")))?,
            ),
        };
        audited(&context.caller, context.protocol, "Init", "", self.node.init(cluster))
            .await
            .map(Response::new)
            .map_err(status)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (context, request) = self.receive_permitted("Join", request).await?;
        let join = self.node.join(&request.address, context.remaining());
        audited(&context.caller, context.protocol, "Join", &request.address, join)
            .await
            .map(Response::new)
            .map_err(status)
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let (context, request) = self.receive_permitted("Status", request).await?;
        self.node.check_data().map_err(status)?;
        // A node outside of a cluster responds too, so that callers can detect this state.
        let Ok(member) = self.node.member() else {
            return Ok(Response::new(StatusResponse {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                summary: "this node belongs to no cluster yet".to_owned(),
                ..StatusResponse::default()
            }));
        };
        member.status(&context, &request).await.map(Response::new).map_err(status)
    }

    type MapStream = Pin<Box<dyn Stream<Item = Result<MapResponse, Status>> + Send>>;

    async fn map(&self, request: Request<MapRequest>) -> Result<Response<Self::MapStream>, Status> {
        let (context, request) = self.receive_permitted("Map", request).await?;
        self.node.check_data().map_err(status)?;
        let Ok(member) = self.node.member() else {
            let empty = stream::once(std::future::ready(Ok(MapResponse::default())));
            return Ok(Response::new(empty.boxed()));
        };
        let current = member.map_response();
        let first = stream::once(std::future::ready(Ok(current.clone())));
        if !request.watch {
            return Ok(Response::new(first.boxed()));
        }
        let stop = member.closing();
        let (access, caller) = (Arc::clone(&self.node.access), context.caller);
        let changes = stream::unfold(Some(current), move |previous| {
            let (member, access, caller) = (Arc::clone(&member), Arc::clone(&access), caller.clone());
            async move {
                let previous = previous?;
                let last_sent = storage_node::seams::clock::now();
                loop {
                    tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                    // The user may have been dropped meanwhile.
                    if let Err(failure) = access.policy().check(&caller, Action::Inspect) {
                        return Some((Err(status(failure)), None));
                    }
                    let current = member.map_response();
                    if current != previous || last_sent.elapsed() > MAX_MAP_INTERVAL {
                        return Some((Ok(current.clone()), Some(current)));
                    }
                }
            }
        });
        Ok(Response::new(first.chain(changes).take_until(stop.cancelled_owned()).boxed()))
    }

    async fn list_nodes(
        &self,
        request: Request<ListNodesRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        self.call_meta_leader("ListNodes", request).await
    }

    async fn create_table(
        &self,
        request: Request<CreateTableRequest>,
    ) -> Result<Response<CreateTableResponse>, Status> {
        let response: Response<CreateTableResponse> = self.call_meta_leader("CreateTable", request).await?;
        if let (Ok(member), Some(table)) = (self.node.member(), &response.get_ref().table) {
            // The caller can then use the table on this node at once.
            member.wait_for_table(placement::TableId(table.table)).await;
        }
        Ok(response)
    }

    async fn alter_table(
        &self,
        request: Request<AlterTableRequest>,
    ) -> Result<Response<AlterTableResponse>, Status> {
        self.call_meta_leader("AlterTable", request).await
    }

    async fn drop_table(
        &self,
        request: Request<DropTableRequest>,
    ) -> Result<Response<DropTableResponse>, Status> {
        self.call_meta_leader("DropTable", request).await
    }

    async fn list_tables(
        &self,
        request: Request<ListTablesRequest>,
    ) -> Result<Response<ListTablesResponse>, Status> {
        self.call_meta_leader("ListTables", request).await
    }

    async fn describe_table(
        &self,
        request: Request<DescribeTableRequest>,
    ) -> Result<Response<DescribeTableResponse>, Status> {
        let (context, request) = Self::receive(request);
        let member = self.node.member().map_err(status)?;
        member.describe_table(&context, &request).await.map(Response::new).map_err(status)
    }

    async fn list_partitions(
        &self,
        request: Request<ListPartitionsRequest>,
    ) -> Result<Response<ListPartitionsResponse>, Status> {
        self.call_meta_leader("ListPartitions", request).await
    }

    async fn plan_rebalance(
        &self,
        request: Request<PlanRebalanceRequest>,
    ) -> Result<Response<PlanRebalanceResponse>, Status> {
        self.call_meta_leader("PlanRebalance", request).await
    }

    async fn start_moves(
        &self,
        request: Request<StartMovesRequest>,
    ) -> Result<Response<StartMovesResponse>, Status> {
        self.call_meta_leader("StartMoves", request).await
    }

    async fn list_moves(
        &self,
        request: Request<ListMovesRequest>,
    ) -> Result<Response<ListMovesResponse>, Status> {
        self.call_meta_leader("ListMoves", request).await
    }

    async fn cancel_move(
        &self,
        request: Request<CancelMoveRequest>,
    ) -> Result<Response<CancelMoveResponse>, Status> {
        self.call_meta_leader("CancelMove", request).await
    }

    async fn drain_node(&self, request: Request<NodeRequest>) -> Result<Response<NodeResponse>, Status> {
        self.call_meta_leader("DrainNode", request).await
    }

    async fn undrain_node(&self, request: Request<NodeRequest>) -> Result<Response<NodeResponse>, Status> {
        self.call_meta_leader("UndrainNode", request).await
    }

    async fn remove_node(&self, request: Request<NodeRequest>) -> Result<Response<NodeResponse>, Status> {
        self.call_meta_leader("RemoveNode", request).await
    }

    async fn can_restart(
        &self,
        request: Request<NodeRequest>,
    ) -> Result<Response<CanRestartResponse>, Status> {
        self.call_meta_leader("CanRestart", request).await
    }

    async fn transfer_leaders(
        &self,
        request: Request<NodeRequest>,
    ) -> Result<Response<TransferLeadersResponse>, Status> {
        let (context, NodeRequest { node: name }) =
            self.receive_permitted("TransferLeaders", request).await?;
        let transfer = self.transfer_leaders_of(&name);
        audited(&context.caller, context.protocol, "TransferLeaders", &name, transfer)
            .await
            .map(Response::new)
            .map_err(status)
    }

    async fn compact_node(
        &self,
        request: Request<CompactNodeRequest>,
    ) -> Result<Response<CompactNodeResponse>, Status> {
        self.call_meta_leader("CompactNode", request).await
    }

    async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubResponse>, Status> {
        self.call_meta_leader("Scrub", request).await
    }

    async fn set_cluster_version(
        &self,
        request: Request<SetClusterVersionRequest>,
    ) -> Result<Response<SetClusterVersionResponse>, Status> {
        self.call_meta_leader("SetClusterVersion", request).await
    }

    async fn list_settings(
        &self,
        request: Request<ListSettingsRequest>,
    ) -> Result<Response<ListSettingsResponse>, Status> {
        self.call_meta_leader("ListSettings", request).await
    }

    async fn change_settings(
        &self,
        request: Request<ChangeSettingsRequest>,
    ) -> Result<Response<ChangeSettingsResponse>, Status> {
        self.call_meta_leader("ChangeSettings", request).await
    }

    async fn list_events(
        &self,
        request: Request<ListEventsRequest>,
    ) -> Result<Response<ListEventsResponse>, Status> {
        self.call_meta_leader("ListEvents", request).await
    }

    async fn list_slow_operations(
        &self,
        request: Request<ListSlowOperationsRequest>,
    ) -> Result<Response<ListSlowOperationsResponse>, Status> {
        let (context, request) = Self::receive(request);
        let member = self.node.member().map_err(status)?;
        member.list_slow_operations(&context, request).await.map(Response::new).map_err(status)
    }

    async fn settings_history(
        &self,
        request: Request<SettingsHistoryRequest>,
    ) -> Result<Response<SettingsHistoryResponse>, Status> {
        self.call_meta_leader("SettingsHistory", request).await
    }

    async fn list_users(
        &self,
        request: Request<ListUsersRequest>,
    ) -> Result<Response<ListUsersResponse>, Status> {
        self.call_meta_leader("ListUsers", request).await
    }

    async fn put_user(&self, request: Request<PutUserRequest>) -> Result<Response<PutUserResponse>, Status> {
        self.call_meta_leader("PutUser", request).await
    }

    async fn drop_user(
        &self,
        request: Request<DropUserRequest>,
    ) -> Result<Response<DropUserResponse>, Status> {
        self.call_meta_leader("DropUser", request).await
    }

    async fn put_token_issuer(
        &self,
        request: Request<PutTokenIssuerRequest>,
    ) -> Result<Response<PutTokenIssuerResponse>, Status> {
        self.call_meta_leader("PutTokenIssuer", request).await
    }

    async fn start_backup(
        &self,
        request: Request<StartBackupRequest>,
    ) -> Result<Response<StartBackupResponse>, Status> {
        self.call_meta_leader("StartBackup", request).await
    }

    async fn list_backups(
        &self,
        request: Request<ListBackupsRequest>,
    ) -> Result<Response<ListBackupsResponse>, Status> {
        self.call_meta_leader("ListBackups", request).await
    }

    async fn verify_backup(
        &self,
        request: Request<VerifyBackupRequest>,
    ) -> Result<Response<VerifyBackupResponse>, Status> {
        self.call_meta_leader("VerifyBackup", request).await
    }

    async fn delete_backup(
        &self,
        request: Request<DeleteBackupRequest>,
    ) -> Result<Response<DeleteBackupResponse>, Status> {
        self.call_meta_leader("DeleteBackup", request).await
    }

    async fn mark_backup(
        &self,
        request: Request<MarkBackupRequest>,
    ) -> Result<Response<MarkBackupResponse>, Status> {
        self.call_meta_leader("MarkBackup", request).await
    }

    async fn check_backup_store(
        &self,
        request: Request<CheckBackupStoreRequest>,
    ) -> Result<Response<CheckBackupStoreResponse>, Status> {
        self.call_meta_leader("CheckBackupStore", request).await
    }

    async fn restore(&self, request: Request<RestoreRequest>) -> Result<Response<RestoreResponse>, Status> {
        self.call_meta_leader("Restore", request).await
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverResponse>, Status> {
        self.call_meta_leader("Recover", request).await
    }

    async fn recover_metadata(
        &self,
        request: Request<RecoverMetadataRequest>,
    ) -> Result<Response<RecoverMetadataResponse>, Status> {
        let (context, request) = self.receive_permitted("RecoverMetadata", request).await?;
        let recovery = self.node.recover_metadata(request);
        audited(&context.caller, context.protocol, "RecoverMetadata", "", recovery)
            .await
            .map(Response::new)
            .map_err(status)
    }

    async fn current_user(
        &self,
        request: Request<CurrentUserRequest>,
    ) -> Result<Response<CurrentUserResponse>, Status> {
        let (context, _) = self.receive_permitted("CurrentUser", request).await?;
        let user = match &context.caller {
            Caller::User(login) => self.node.access.policy().users.get(&login.name).cloned(),
            Caller::Anonymous | Caller::System => None,
        };
        let user = User { credentials: Vec::new(), ..user.unwrap_or_default() };
        Ok(Response::new(CurrentUserResponse { user: Some(user) }))
    }
}
