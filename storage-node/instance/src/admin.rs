//! Receives the admin calls of all protocols: checks the right of the caller, writes the audit log, and passes
//! the call to the metadata leader. Some calls are executed by the called node.

use std::future::{Ready, ready};
use std::sync::Arc;

use futures::future::BoxFuture;
use placement::{ClusterId, TableId};
use proto::admin::{AdminCall, Effect, Permission};
use proto::failure;
use proto::v1::{self, Failure};
use repair::meta_recovery::MetaRecovery;
use router::Context;
use runtime::memory::{Purpose, Reservation, UserId};
use runtime::security::access::{Action, Caller, audited};

use super::{LEADER_TRANSFER_TIMEOUT, Member, Node};
use crate::cluster_admin::table_readiness::wait_until_ready;

/// The calls for the state of the cluster that wait for the metadata leader at a time.
pub(super) const MAX_INSPECTIONS: usize = 16;

/// An admin call that a node can receive.
pub trait ReceivedCall: AdminCall {
    /// The future is boxed, so that it is compiled only once: see docs/internals/decisions/0002.
    fn execute(self, node: CalledNode<'_>) -> BoxFuture<'_, Result<Self::Response, Failure>>;
}

/// A node that has checked the right of a caller.
pub struct CalledNode<'a> {
    node: &'a Arc<Node>,
    /// The membership at the time of the check.
    member: Result<Arc<Member>, Failure>,
    context: &'a Context,
}

impl Node {
    /// Executes an admin call, if the caller has the right to it.
    pub async fn admin<C: ReceivedCall>(
        self: &Arc<Self>,
        context: &Context,
        call: C,
    ) -> Result<C::Response, Failure> {
        let (permission, effect) = call.rule();
        let member = self.member();
        match member {
            Ok(_) => context.authorize(&self.access, permission.into()).await?,
            // `Init` and `Join` work before the node has received anything of a cluster.
            Err(_) => self.access.check(context.protocol, &context.caller, permission.into())?,
        }
        self.pacer.wait_for_turn().await;
        let running = call.execute(CalledNode { node: self, member, context });
        match effect {
            Effect::ReadOnly | Effect::Continuation => running.await,
            Effect::Idempotent(object) | Effect::NotIdempotent(object) => {
                audited(&context.caller, context.protocol, C::NAME, &object, running).await
            }
        }
    }

    /// Creates a table with the default options, for a caller who may only read or write it.
    pub async fn create_table_on_demand(
        self: &Arc<Self>,
        context: &Context,
        name: &str,
    ) -> Result<(), Failure> {
        context.authorize(&self.access, Action::UseTable(name)).await?;
        let call = v1::CreateTableRequest { name: name.to_owned(), wait: true, ..Default::default() };
        let running = call.execute(CalledNode { node: self, member: self.member(), context });
        audited(&context.caller, context.protocol, v1::CreateTableRequest::NAME, name, running)
            .await
            .map(drop)
    }
}

macro_rules! route {
    (
        called_node { $($own_method:ident($own:ident) -> $own_response:ident: $own_rule:expr;)* }
        $($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*
    ) => {
        $(impl ReceivedCall for v1::$own {
            fn execute(self, node: CalledNode<'_>) -> BoxFuture<'_, Result<Self::Response, Failure>> {
                Box::pin(node.$own_method(self))
            }
        })*
        $($(impl ReceivedCall for v1::$request {
            fn execute(self, node: CalledNode<'_>) -> BoxFuture<'_, Result<Self::Response, Failure>> {
                Box::pin(async move {
                    let _turn = node.take_turn(self.rule().0).await?;
                    node.member?.admin.call(&self, node.context.deadline).await
                })
            }
        })*)*
    };
}

proto::admin_calls!(route);

impl CalledNode<'_> {
    /// The response of the metadata leader counts as memory only once it has arrived. So only a few of the calls that
    /// every user may make run at a time.
    async fn take_turn(&self, permission: Permission<'_>) -> Result<Option<Reservation>, Failure> {
        if permission != Permission::Inspect {
            return Ok(None);
        }
        let holder = UserId::of(&self.context.caller).holder(Purpose::Connections(self.context.protocol));
        let turn =
            tokio::time::timeout_at(self.context.deadline, self.node.inspections.reserve(holder, 1)).await;
        turn.map(Some).map_err(|_| failure::not_ready("too many admin calls wait for the metadata leader"))
    }

    async fn init(self, call: v1::InitRequest) -> Result<v1::InitResponse, Failure> {
        let cluster = ClusterId::from_bytes(&call.cluster);
        if cluster.is_none() && !call.cluster.is_empty() {
            return Err(failure::invalid("the cluster id must be a UUID of 16 bytes"));
        }
        self.node.init(cluster).await
    }

    async fn join(self, call: v1::JoinRequest) -> Result<v1::JoinResponse, Failure> {
        self.node.join(&call.address, self.context.remaining()).await
    }

    async fn status(self, call: v1::StatusRequest) -> Result<v1::StatusResponse, Failure> {
        self.node.check_data()?;
        match self.member {
            Ok(member) => member.status(self.context, &call).await,
            // A node outside of a cluster responds too, so that callers can detect this state.
            Err(_) => Ok(v1::StatusResponse {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                summary: "this node belongs to no cluster yet".to_owned(),
                ..v1::StatusResponse::default()
            }),
        }
    }

    async fn list_events(self, call: v1::ListEventsRequest) -> Result<v1::ListEventsResponse, Failure> {
        self.member?.list_events(self.context, &call).await
    }

    fn current_user(self, _: v1::CurrentUserRequest) -> Ready<Result<v1::CurrentUserResponse, Failure>> {
        let user = match &self.context.caller {
            Caller::User(login) => self.node.access.policy().users.get(&login.name).cloned(),
            Caller::Anonymous | Caller::System => None,
        };
        let user = v1::User { credentials: Vec::new(), ..user.unwrap_or_default() };
        ready(Ok(v1::CurrentUserResponse { user: Some(user) }))
    }

    async fn list_slow_operations(
        self,
        call: v1::ListSlowOperationsRequest,
    ) -> Result<v1::ListSlowOperationsResponse, Failure> {
        self.member?.list_slow_operations(self.context, call).await
    }

    async fn top(self, call: v1::TopRequest) -> Result<v1::TopResponse, Failure> {
        let _turn = self.take_turn(Permission::Inspect).await?;
        self.member?.top(self.context, call).await
    }

    async fn create_table(self, call: v1::CreateTableRequest) -> Result<v1::CreateTableResponse, Failure> {
        let member = self.member?;
        let deadline = self.context.deadline;
        let created = member.admin.call(&call, deadline).await?;
        let v1::TableEntry { name, table, .. } = created.table.clone().unwrap_or_default();
        if call.wait {
            let describe = v1::DescribeTableRequest { name, ..v1::DescribeTableRequest::default() };
            wait_until_ready(&describe.name, deadline, || member.admin.call(&describe, deadline)).await?;
        }
        // The caller can then use the table on this node at once.
        member.wait_for_table(TableId(table)).await;
        Ok(created)
    }

    async fn describe_table(
        self,
        call: v1::DescribeTableRequest,
    ) -> Result<v1::DescribeTableResponse, Failure> {
        let _turn = self.take_turn(Permission::Inspect).await?;
        self.member?.describe_table(self.context, &call).await
    }

    async fn transfer_leaders(
        self,
        call: v1::TransferLeadersRequest,
    ) -> Result<v1::TransferLeadersResponse, Failure> {
        let member = self.member?;
        let node = member.find_node(&call.node).ok_or_else(|| failure::unknown_node(&call.node))?;
        member.node_calls.call(node, &call, LEADER_TRANSFER_TIMEOUT * 2).await
    }

    async fn recover_metadata(
        self,
        call: v1::RecoverMetadataRequest,
    ) -> Result<v1::RecoverMetadataResponse, Failure> {
        let Member { cluster, groups, node_calls, .. } = &*self.member?;
        MetaRecovery { cluster: *cluster, groups, node_calls, folder: &self.node.folder }.run(call).await
    }
}
