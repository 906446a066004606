//! The operations that all protocols share.
//!
//! A protocol parses requests into these calls and encodes their results. Only the router defines
//! what an operation does.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use instance::{Member, Node, ReceivedCall};
use internal::TypedOperation;
use proto::OperationKind;
use proto::v1::{Failure, QueryRequest, QueryResponse, Result as OperationResult, ScanRequest, ScanResponse};
use router::{ClientPresence, Context};
use runtime::admission::{Permit, RequestTurn};
use runtime::observability::Protocol;
use runtime::security::access::{Action, Caller};

/// The wait of a large request until it may be read.
pub(crate) type PendingTurn = BoxFuture<'static, Option<RequestTurn>>;

/// The operations of a node, for the requests of one protocol and one caller.
#[derive(Clone)]
pub struct Operations {
    node: Arc<Node>,
    protocol: Protocol,
    caller: Caller,
    client: Option<ClientPresence>,
}

impl Operations {
    /// Creates the operations of `node` for the anonymous requests of one protocol.
    pub fn new(node: Arc<Node>, protocol: Protocol) -> Self {
        Self { node, protocol, caller: Caller::Anonymous, client: None }
    }

    /// The same operations for another caller.
    #[must_use]
    pub fn with_caller(&self, caller: Caller) -> Self {
        Self { node: Arc::clone(&self.node), protocol: self.protocol, caller, client: self.client.clone() }
    }

    /// The same operations for the client of a connection.
    #[must_use]
    pub(crate) fn with_client(self, client: ClientPresence) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Whether no further attempt may begin: the client has left, or this node accepts no more requests.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.client.as_ref().is_some_and(ClientPresence::has_left)
            || self.member().is_ok_and(|member| member.router.in_flight.is_closed())
    }

    /// The caller of the requests.
    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The protocol of the requests.
    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// The node as a member of its cluster. Fails while the node belongs to no cluster.
    pub(crate) fn member(&self) -> Result<Arc<Member>, Failure> {
        self.node.member()
    }

    /// Fails if the node belongs to a cluster, but cannot use its data.
    pub(crate) fn check_data(&self) -> Result<(), Failure> {
        self.node.check_data()
    }

    /// The context of a request that times out after this duration.
    pub fn context(&self, timeout: Duration) -> Context {
        let context = Context::with_timeout(self.protocol, timeout, self.caller.clone());
        Context { client: self.client.clone(), ..context }
    }

    /// Admits a request that reads no keys.
    pub(crate) fn admit(&self, action: Action<'_>) -> Result<Permit, Failure> {
        self.node.admission.authorize(self.protocol, &self.caller, action)?.admit_without_quota()
    }

    /// The wait until a large request for a table may be read. Fails if the caller has no right on the table.
    pub(crate) fn await_turn(&self, table: &str, bytes: usize) -> Result<PendingTurn, Failure> {
        let authorized =
            self.node.admission.authorize(self.protocol, &self.caller, Action::UseTable(table))?;
        Ok(authorized.await_turn(table, bytes).boxed())
    }

    /// Starts an operation: see [`router::Router::begin`].
    pub(crate) fn begin(
        &self,
        context: &Context,
        kind: OperationKind,
    ) -> BoxFuture<'static, OperationResult> {
        match self.member() {
            Ok(member) => member.router.begin(context, kind),
            Err(failure) => std::future::ready(failure.into()).boxed(),
        }
    }

    /// Executes an operation: a read, a write, a batch or a transaction.
    pub(crate) async fn run<O: TypedOperation>(
        &self,
        context: &Context,
        operation: O,
    ) -> Result<O::Response, Failure> {
        self.member()?.router.run(context, operation).await
    }

    /// Returns one page of a scan.
    pub(crate) async fn scan(
        &self,
        context: &Context,
        request: &ScanRequest,
    ) -> Result<ScanResponse, Failure> {
        Ok(self.member()?.router.read_page(context, request).await?.into())
    }

    /// Returns one page of an index query.
    pub(crate) async fn query(
        &self,
        context: &Context,
        request: &QueryRequest,
    ) -> Result<QueryResponse, Failure> {
        self.member()?.router.read_page(context, request).await
    }

    /// Executes an admin call. Fails while the node belongs to no cluster.
    pub async fn admin<C: ReceivedCall>(&self, context: &Context, call: C) -> Result<C::Response, Failure> {
        self.member()?;
        self.node.admin(context, call).await
    }
}
