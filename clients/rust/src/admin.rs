//! The admin API: one method for each call of `trilith.v1.Admin`.

use std::time::Duration;

use futures::{Stream, TryStreamExt as _};
use proto::v1::{self, MapRequest, MapResponse};

use crate::attempts::{Attempts, Target, unary};
use crate::client::Client;
use crate::core::admin_client;
use crate::error::Error;
use crate::retry::{AttemptFailure, Effect};

/// The admin API, through any node or through one specific node.
#[derive(Debug, Clone)]
pub struct Admin {
    client: Client,
    target: Target,
    deadline: Duration,
}

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident, $effect:expr;)*) => {
        impl Admin {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, Error> {
                    let effect: fn(&v1::$request) -> Effect = $effect;
                    unary(self.attempts(effect(&request)), |attempt| {
                        let message = request.clone();
                        async move {
                            admin_client(attempt.channel.clone()).$name(attempt.request(message)).await
                        }
                    })
                    .await
                }
            )*
        }
    };
}

calls! {
    /// Creates the cluster, with the called node as its first node. Can be done only once.
    init(InitRequest) -> InitResponse, |request| {
        // Repeating it with the same id has no effect. Without an id, each call creates another
        // cluster.
        if request.cluster.is_empty() { Effect::NotIdempotent } else { Effect::Idempotent }
    };
    /// Makes the called node join a cluster.
    join(JoinRequest) -> JoinResponse, |_| Effect::Idempotent;
    /// The status of the cluster.
    status(StatusRequest) -> StatusResponse, |_| Effect::ReadOnly;
    /// Lists the nodes.
    list_nodes(ListNodesRequest) -> ListNodesResponse, |_| Effect::ReadOnly;
    /// Lists what happened to the cluster.
    list_events(ListEventsRequest) -> ListEventsResponse, |_| Effect::ReadOnly;
    /// Lists the last slow operations of all nodes.
    list_slow_operations(ListSlowOperationsRequest) -> ListSlowOperationsResponse, |_| Effect::ReadOnly;
    /// Creates a table.
    create_table(CreateTableRequest) -> CreateTableResponse, |_| Effect::NotIdempotent;
    /// Changes a table.
    alter_table(AlterTableRequest) -> AlterTableResponse, |request| {
        // Indexes are dropped by name. A repeated call could drop a new index with the same name.
        if request.drop_indexes.is_empty() { Effect::Idempotent } else { Effect::NotIdempotent }
    };
    /// Drops a table with all its items.
    drop_table(DropTableRequest) -> DropTableResponse, |_| Effect::NotIdempotent;
    /// Lists the tables.
    list_tables(ListTablesRequest) -> ListTablesResponse, |_| Effect::ReadOnly;
    /// Describes a table and its partitions.
    describe_table(DescribeTableRequest) -> DescribeTableResponse, |_| Effect::ReadOnly;
    /// Lists the partitions of a table, or of all tables.
    list_partitions(ListPartitionsRequest) -> ListPartitionsResponse, |_| Effect::ReadOnly;
    /// Plans the moves that would balance the cluster.
    plan_rebalance(PlanRebalanceRequest) -> PlanRebalanceResponse, |_| Effect::ReadOnly;
    /// Starts moves.
    start_moves(StartMovesRequest) -> StartMovesResponse, |_| Effect::NotIdempotent;
    /// Lists active moves and the latest completed ones.
    list_moves(ListMovesRequest) -> ListMovesResponse, |_| Effect::ReadOnly;
    /// Cancels a move.
    cancel_move(CancelMoveRequest) -> CancelMoveResponse, |_| Effect::Idempotent;
    /// Starts draining a node. A repeated call returns the progress.
    drain_node(NodeRequest) -> NodeResponse, |_| Effect::Idempotent;
    /// Cancels the draining of a node.
    undrain_node(NodeRequest) -> NodeResponse, |_| Effect::Idempotent;
    /// Removes a node without replicas from the cluster.
    remove_node(NodeRequest) -> NodeResponse, |_| Effect::Idempotent;
    /// Checks whether a node can restart without a group losing its quorum.
    can_restart(NodeRequest) -> CanRestartResponse, |_| Effect::ReadOnly;
    /// Transfers the leaderships of a node to other nodes.
    transfer_leaders(NodeRequest) -> TransferLeadersResponse, |_| Effect::Idempotent;
    /// Compacts the next range of a node's data.
    compact_node(CompactNodeRequest) -> CompactNodeResponse, |_| Effect::Idempotent;
    /// Starts a scrub, or returns its progress.
    scrub(ScrubRequest) -> ScrubResponse, |request| {
        if request.start { Effect::Idempotent } else { Effect::ReadOnly }
    };
    /// Raises the active cluster version.
    set_cluster_version(SetClusterVersionRequest) -> SetClusterVersionResponse, |_| Effect::Idempotent;
    /// Lists the cluster-wide settings and their values.
    list_settings(ListSettingsRequest) -> ListSettingsResponse, |_| Effect::ReadOnly;
    /// Changes cluster-wide settings.
    change_settings(ChangeSettingsRequest) -> ChangeSettingsResponse, |request| {
        // A repeated call would find another version of the settings.
        if request.expected_version.is_some() { Effect::NotIdempotent } else { Effect::Idempotent }
    };
    /// The history of changes of the settings.
    settings_history(SettingsHistoryRequest) -> SettingsHistoryResponse, |_| Effect::ReadOnly;
    /// Lists the users, without their credentials.
    list_users(ListUsersRequest) -> ListUsersResponse, |_| Effect::ReadOnly;
    /// Creates or changes a user. [`crate::secret`] creates credentials.
    put_user(PutUserRequest) -> PutUserResponse, |_| Effect::Idempotent;
    /// Drops a user.
    drop_user(DropUserRequest) -> DropUserResponse, |_| Effect::NotIdempotent;
    /// Changes whose tokens authenticate Kubernetes ServiceAccounts.
    put_token_issuer(PutTokenIssuerRequest) -> PutTokenIssuerResponse, |_| Effect::Idempotent;
    /// The user of this client.
    current_user(CurrentUserRequest) -> CurrentUserResponse, |_| Effect::ReadOnly;
    /// Starts a backup, or returns the progress of a job.
    start_backup(StartBackupRequest) -> StartBackupResponse, |_| Effect::Idempotent;
    /// Lists the backups in a store.
    list_backups(ListBackupsRequest) -> ListBackupsResponse, |_| Effect::ReadOnly;
    /// Checks some files of a backup.
    verify_backup(VerifyBackupRequest) -> VerifyBackupResponse, |_| Effect::ReadOnly;
    /// Deletes a backup.
    delete_backup(DeleteBackupRequest) -> DeleteBackupResponse, |_| Effect::NotIdempotent;
    /// Names the present moment of the tables with continuous backup.
    mark_backup(MarkBackupRequest) -> MarkBackupResponse, |_| Effect::NotIdempotent;
    /// Checks whether every node can use a store.
    check_backup_store(CheckBackupStoreRequest) -> CheckBackupStoreResponse, |_| Effect::Idempotent;
    /// Starts to restore a table or a cluster.
    restore(RestoreRequest) -> RestoreResponse, |_| Effect::NotIdempotent;
    /// Plans or starts the recovery of partitions without a majority.
    recover(RecoverRequest) -> RecoverResponse, |_| Effect::Idempotent;
    /// Recovers the meta group from its replica on the called node.
    recover_metadata(RecoverMetadataRequest) -> RecoverMetadataResponse, |_| Effect::NotIdempotent;
}

impl Client {
    /// The admin API of the cluster, through any node.
    pub fn admin(&self) -> Admin {
        Admin { client: self.clone(), target: Target::Any, deadline: self.shared().options.deadline }
    }

    /// The admin API of the node at this address, for calls that concern only this node: creating
    /// or joining a cluster.
    pub fn admin_at(&self, address: &str) -> Admin {
        Admin { target: Target::Node(address.into()), ..self.admin() }
    }
}

impl Admin {
    /// The same API with another deadline for each call.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The current partition map.
    pub async fn map(&self) -> Result<MapResponse, Error> {
        unary(self.attempts(Effect::ReadOnly), |attempt| async move {
            let request = attempt.request(MapRequest { watch: false });
            let mut maps = admin_client(attempt.channel.clone()).map(request).await?.into_inner();
            let map = maps.message().await?;
            let map = map.ok_or_else(|| tonic::Status::unavailable("the node sent no map"))?;
            Ok(tonic::Response::new(map))
        })
        .await
    }

    /// The partition map, now and after each change. The stream ends when its connection fails.
    /// Call this again then.
    pub async fn watch_map(
        &self,
    ) -> Result<impl Stream<Item = Result<MapResponse, Error>> + Send + use<>, Error> {
        let maps = unary(self.attempts(Effect::ReadOnly), |attempt| async move {
            admin_client(attempt.channel).map(MapRequest { watch: true }).await
        })
        .await?;
        Ok(maps.map_err(|status| AttemptFailure::of(&status).error()))
    }

    fn attempts(&self, effect: Effect) -> Attempts {
        Attempts::new(&self.client, self.target.clone(), effect, self.deadline)
    }
}
