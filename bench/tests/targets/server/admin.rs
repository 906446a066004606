//! The admin service of the test server. It implements only `Map`.

use std::sync::Arc;

use futures::{StreamExt as _, stream::BoxStream};
use proto::v1::{
    self, AlterTableRequest, AlterTableResponse, CanRestartResponse, CancelMoveRequest, CancelMoveResponse,
    ChangeSettingsRequest, ChangeSettingsResponse, CreateTableRequest, CreateTableResponse,
    CurrentUserRequest, CurrentUserResponse, DescribeTableRequest, DescribeTableResponse, DropTableRequest,
    DropTableResponse, DropUserRequest, DropUserResponse, InitRequest, InitResponse, JoinRequest,
    JoinResponse, ListMovesRequest, ListMovesResponse, ListNodesRequest, ListNodesResponse,
    ListPartitionsRequest, ListPartitionsResponse, ListSettingsRequest, ListSettingsResponse,
    ListTablesRequest, ListTablesResponse, ListUsersRequest, ListUsersResponse, MapRequest, MapResponse,
    NodeRequest, NodeResponse, PlanRebalanceRequest, PlanRebalanceResponse, PutTokenIssuerRequest,
    PutTokenIssuerResponse, PutUserRequest, PutUserResponse, SetClusterVersionRequest,
    SetClusterVersionResponse, SettingsHistoryRequest, SettingsHistoryResponse, StartMovesRequest,
    StartMovesResponse, StatusRequest, StatusResponse, TransferLeadersResponse, admin_server,
};
use tonic::{Request, Response, Status};

use super::State;

/// The service.
pub struct Admin(pub Arc<State>);

macro_rules! implement_only_map {
    ($($method:ident: $request:ty => $response:ty,)*) => {
        #[tonic::async_trait]
        impl admin_server::Admin for Admin {
            type MapStream = BoxStream<'static, Result<MapResponse, Status>>;

            async fn map(&self, _: Request<MapRequest>) -> Result<Response<Self::MapStream>, Status> {
                let map = self.0.map.clone();
                Ok(Response::new(futures::stream::once(async { Ok(map) }).boxed()))
            }

            $(async fn $method(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::unimplemented(stringify!($method)))
            })*
        }
    };
}

implement_only_map! {
    init: InitRequest => InitResponse,
    join: JoinRequest => JoinResponse,
    status: StatusRequest => StatusResponse,
    list_nodes: ListNodesRequest => ListNodesResponse,
    create_table: CreateTableRequest => CreateTableResponse,
    alter_table: AlterTableRequest => AlterTableResponse,
    drop_table: DropTableRequest => DropTableResponse,
    list_tables: ListTablesRequest => ListTablesResponse,
    describe_table: DescribeTableRequest => DescribeTableResponse,
    list_partitions: ListPartitionsRequest => ListPartitionsResponse,
    plan_rebalance: PlanRebalanceRequest => PlanRebalanceResponse,
    start_moves: StartMovesRequest => StartMovesResponse,
    list_moves: ListMovesRequest => ListMovesResponse,
    cancel_move: CancelMoveRequest => CancelMoveResponse,
    drain_node: NodeRequest => NodeResponse,
    undrain_node: NodeRequest => NodeResponse,
    remove_node: NodeRequest => NodeResponse,
    can_restart: NodeRequest => CanRestartResponse,
    transfer_leaders: NodeRequest => TransferLeadersResponse,
    compact_node: v1::CompactNodeRequest => v1::CompactNodeResponse,
    scrub: v1::ScrubRequest => v1::ScrubResponse,
    set_cluster_version: SetClusterVersionRequest => SetClusterVersionResponse,
    list_settings: ListSettingsRequest => ListSettingsResponse,
    change_settings: ChangeSettingsRequest => ChangeSettingsResponse,
    settings_history: SettingsHistoryRequest => SettingsHistoryResponse,
    list_events: v1::ListEventsRequest => v1::ListEventsResponse,
    list_slow_operations: v1::ListSlowOperationsRequest => v1::ListSlowOperationsResponse,
    list_users: ListUsersRequest => ListUsersResponse,
    put_user: PutUserRequest => PutUserResponse,
    drop_user: DropUserRequest => DropUserResponse,
    put_token_issuer: PutTokenIssuerRequest => PutTokenIssuerResponse,
    current_user: CurrentUserRequest => CurrentUserResponse,
    start_backup: v1::StartBackupRequest => v1::StartBackupResponse,
    list_backups: v1::ListBackupsRequest => v1::ListBackupsResponse,
    verify_backup: v1::VerifyBackupRequest => v1::VerifyBackupResponse,
    delete_backup: v1::DeleteBackupRequest => v1::DeleteBackupResponse,
    mark_backup: v1::MarkBackupRequest => v1::MarkBackupResponse,
    check_backup_store: v1::CheckBackupStoreRequest => v1::CheckBackupStoreResponse,
    restore: v1::RestoreRequest => v1::RestoreResponse,
    recover: v1::RecoverRequest => v1::RecoverResponse,
    recover_metadata: v1::RecoverMetadataRequest => v1::RecoverMetadataResponse,
}
