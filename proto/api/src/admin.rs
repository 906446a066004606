//! The table of admin calls. The Rust client, the gRPC service, the check of rights, the audit log and the
//! dispatch on the metadata leader are all derived from it.

use keys::NodeId;
use prost::Message;

use self::Effect::{Continuation, Idempotent, NotIdempotent, ReadOnly};
use self::Permission::{Administer, AlterTable, Inspect};
use crate::v1;

/// The request of an admin call.
pub trait AdminCall: Message + Default + Clone + 'static {
    type Response: Message + Default + 'static;
    /// The name in `admin.proto`.
    const NAME: &'static str;

    /// What the caller needs, and what the call changes.
    fn rule(&self) -> (Permission<'_>, Effect);
}

/// What the caller must be allowed to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission<'a> {
    /// Read the state of the cluster. All users may.
    Inspect,
    /// Create, change or drop this table.
    AlterTable(&'a str),
    Administer,
}

/// What a call changes. Each change names its object for the audit log, which must never be a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    ReadOnly,
    /// Repeating it has no additional effect.
    Idempotent(String),
    /// A later, idempotent step of a change whose first step was audited.
    Continuation,
    /// It is not repeated if its outcome is unknown.
    NotIdempotent(String),
}

/// Passes all calls but the stream `Map` to a macro, in groups by the part of a node that executes them.
/// The metadata leader executes all groups but the first.
#[macro_export]
macro_rules! admin_calls {
    ($consumer:ident) => { $consumer! {
        called_node {
            // Without an id, each call creates another cluster.
            init(InitRequest) -> InitResponse:
                |call| (Administer, idempotent_if(!call.cluster.is_empty(), cluster()));
            join(JoinRequest) -> JoinResponse: |call| (Administer, Idempotent(call.address.clone()));
            status(StatusRequest) -> StatusResponse: |_| (Inspect, ReadOnly);
            list_events(ListEventsRequest) -> ListEventsResponse: |_| (Inspect, ReadOnly);
            current_user(CurrentUserRequest) -> CurrentUserResponse: |_| (Inspect, ReadOnly);
            list_slow_operations(ListSlowOperationsRequest) -> ListSlowOperationsResponse:
                |_| (Inspect, ReadOnly);
            top(TopRequest) -> TopResponse: |_| (Inspect, ReadOnly);
            create_table(CreateTableRequest) -> CreateTableResponse:
                |call| (AlterTable(&call.name), NotIdempotent(call.name.clone()));
            describe_table(DescribeTableRequest) -> DescribeTableResponse: |_| (Inspect, ReadOnly);
            transfer_leaders(TransferLeadersRequest) -> TransferLeadersResponse:
                |call| (Administer, Idempotent(call.node.clone()));
            recover_metadata(RecoverMetadataRequest) -> RecoverMetadataResponse:
                |call| (Administer, NotIdempotent(list(call.lost.iter().filter_map(|id| NodeId::from_bytes(id)))));
        }
        cluster {
            set_cluster_version(SetClusterVersionRequest) -> SetClusterVersionResponse:
                |call| (Administer, Idempotent(call.version.to_string()));
        }
        nodes {
            list_nodes(ListNodesRequest) -> ListNodesResponse: |_| (Inspect, ReadOnly);
            can_restart(CanRestartRequest) -> CanRestartResponse: |_| (Inspect, ReadOnly);
            drain_node(DrainNodeRequest) -> DrainNodeResponse: |call| (Administer, Idempotent(call.node.clone()));
            undrain_node(UndrainNodeRequest) -> UndrainNodeResponse:
                |call| (Administer, Idempotent(call.node.clone()));
            remove_node(RemoveNodeRequest) -> RemoveNodeResponse: |call| (Administer, Idempotent(call.node.clone()));
        }
        compactions {
            compact_node(CompactNodeRequest) -> CompactNodeResponse: |call| {
                (Administer, if call.position.is_empty() { Idempotent(call.node.clone()) } else { Continuation })
            };
        }
        tables {
            list_tables(ListTablesRequest) -> ListTablesResponse: |_| (Inspect, ReadOnly);
            list_partitions(ListPartitionsRequest) -> ListPartitionsResponse: |_| (Inspect, ReadOnly);
            // A repeated call could drop a new index with the same name.
            alter_table(AlterTableRequest) -> AlterTableResponse:
                |call| (AlterTable(&call.name), idempotent_if(call.drop_indexes.is_empty(), call.name.clone()));
            drop_table(DropTableRequest) -> DropTableResponse:
                |call| (AlterTable(&call.name), NotIdempotent(call.name.clone()));
        }
        moves {
            plan_rebalance(PlanRebalanceRequest) -> PlanRebalanceResponse: |_| (Inspect, ReadOnly);
            list_moves(ListMovesRequest) -> ListMovesResponse: |_| (Inspect, ReadOnly);
            start_moves(StartMovesRequest) -> StartMovesResponse:
                |call| (Administer, NotIdempotent(list(call.moves.iter().map(|order| order.partition))));
            cancel_move(CancelMoveRequest) -> CancelMoveResponse:
                |call| (Administer, Idempotent(call.id.to_string()));
        }
        settings {
            list_settings(ListSettingsRequest) -> ListSettingsResponse: |_| (Inspect, ReadOnly);
            settings_history(SettingsHistoryRequest) -> SettingsHistoryResponse: |_| (Inspect, ReadOnly);
            // A repeated call would find another version of the settings.
            change_settings(ChangeSettingsRequest) -> ChangeSettingsResponse: |call| {
                let names = list(call.settings.iter().map(|setting| &setting.name));
                (Administer, idempotent_if(call.expected_version.is_none(), names))
            };
        }
        users {
            list_users(ListUsersRequest) -> ListUsersResponse: |_| (Administer, ReadOnly);
            put_user(PutUserRequest) -> PutUserResponse: |call| (Administer, Idempotent(call.name.clone()));
            drop_user(DropUserRequest) -> DropUserResponse:
                |call| (Administer, NotIdempotent(call.name.clone()));
            put_token_issuer(PutTokenIssuerRequest) -> PutTokenIssuerResponse:
                |_| (Administer, Idempotent(cluster()));
        }
        backups {
            start_backup(StartBackupRequest) -> StartBackupResponse: |_| (Administer, Idempotent(cluster()));
            get_job(GetJobRequest) -> GetJobResponse: |_| (Administer, ReadOnly);
            list_backups(ListBackupsRequest) -> ListBackupsResponse: |_| (Administer, ReadOnly);
            verify_backup(VerifyBackupRequest) -> VerifyBackupResponse: |_| (Administer, ReadOnly);
            check_backup_store(CheckBackupStoreRequest) -> CheckBackupStoreResponse: |_| (Administer, ReadOnly);
            // Work in the backup store can take longer than the interval of repetitions.
            delete_backup(DeleteBackupRequest) -> DeleteBackupResponse:
                |call| (Administer, NotIdempotent(call.id.clone()));
            mark_backup(MarkBackupRequest) -> MarkBackupResponse:
                |call| (Administer, NotIdempotent(call.name.clone()));
            test_backup(TestBackupRequest) -> TestBackupResponse:
                |call| (Administer, NotIdempotent(call.source.clone().unwrap_or_default().backup));
            restore_table(RestoreTableRequest) -> RestoreTableResponse:
                |call| (Administer, NotIdempotent(call.name.clone()));
            restore_cluster(RestoreClusterRequest) -> RestoreClusterResponse: |_| (Administer, NotIdempotent(cluster()));
        }
        scrubber {
            scrub(ScrubRequest) -> ScrubResponse:
                |call| (Administer, if call.start { Idempotent(cluster()) } else { ReadOnly });
        }
        recovery {
            recover(RecoverRequest) -> RecoverResponse: |call| (Administer, Idempotent(list(call.lost.iter())));
        }
    } };
}

macro_rules! implement {
    ($($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*) => {$($(
        impl AdminCall for v1::$request {
            type Response = v1::$response;
            const NAME: &'static str = without_suffix(stringify!($request));

            fn rule(&self) -> (Permission<'_>, Effect) {
                let rule: fn(&Self) -> (Permission<'_>, Effect) = $rule;
                rule(self)
            }
        }
    )*)*};
}

admin_calls!(implement);

const fn without_suffix(request: &str) -> &str {
    request.split_at(request.len() - "Request".len()).0
}

fn idempotent_if(condition: bool, object: String) -> Effect {
    if condition { Idempotent(object) } else { NotIdempotent(object) }
}

fn cluster() -> String {
    "cluster".to_owned()
}

/// The first names. The request can be large, and its caller may have no rights.
fn list(names: impl Iterator<Item = impl ToString>) -> String {
    names.take(100).map(|name| name.to_string()).collect::<Vec<_>>().join(" ")
}
