//! The node operations that the commands use.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::TableName;
use proto::v1::{
    Failure, Result as OperationResult, ScanRequest, ScanResponse, StatusRequest, StatusResponse,
};
use proto::{OperationKind, failure};
use runtime::admission::UNANNOUNCED_REQUEST_BYTES;
use runtime::security::access::Caller;

use super::command::Secret;
use crate::Operations;
use crate::connections::ClientConnection;
use crate::operations::PendingTurn;

/// Timeout of a command, and of each page of a range.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The node operations that the commands use. Tests implement it without a node.
pub(crate) trait Store: Clone + Send + Sync + 'static {
    /// Starts an operation.
    fn begin(&self, kind: OperationKind) -> BoxFuture<'static, OperationResult>;
    /// Reads one page of a scan.
    fn scan(&self, request: ScanRequest) -> BoxFuture<'static, Result<ScanResponse, Failure>>;
    /// The status of the cluster.
    fn status(&self) -> BoxFuture<'static, Result<StatusResponse, Failure>>;
    /// The wait until a long line may be read. None: the client has no right on the table.
    fn await_turn(&self) -> Option<PendingTurn>;
    /// Checks whether the client may use this node.
    fn check_access(&self) -> Result<(), Failure>;
    /// Authenticates the client, for all commands that start later.
    fn log_in(&self, name: Bytes, secret: Secret) -> BoxFuture<'static, Result<(), Failure>>;
}

/// The operations of a node for one client.
#[derive(Clone)]
pub(crate) struct ClientStore {
    operations: Arc<Mutex<Operations>>,
    connection: Arc<ClientConnection>,
}

impl ClientStore {
    /// Creates the store for the client of a new connection.
    pub(crate) fn new(operations: Operations, connection: Arc<ClientConnection>) -> Self {
        Self { operations: Arc::new(Mutex::new(operations)), connection }
    }

    fn operations(&self) -> Operations {
        self.operations.lock().clone()
    }
}

impl Store for ClientStore {
    fn begin(&self, kind: OperationKind) -> BoxFuture<'static, OperationResult> {
        let operations = self.operations();
        operations.begin(&operations.context(REQUEST_TIMEOUT), kind)
    }

    fn scan(&self, request: ScanRequest) -> BoxFuture<'static, Result<ScanResponse, Failure>> {
        let operations = self.operations();
        async move { operations.scan(&operations.context(REQUEST_TIMEOUT), &request).await }.boxed()
    }

    fn status(&self) -> BoxFuture<'static, Result<StatusResponse, Failure>> {
        let operations = self.operations();
        async move { operations.admin(&operations.context(REQUEST_TIMEOUT), StatusRequest::default()).await }
            .boxed()
    }

    fn await_turn(&self) -> Option<PendingTurn> {
        self.operations().await_turn(TableName::DEFAULT, UNANNOUNCED_REQUEST_BYTES).ok()
    }

    fn check_access(&self) -> Result<(), Failure> {
        let operations = {
            let mut operations = self.operations.lock();
            let transport = &self.connection.transport;
            if transport.has_certificate() && matches!(operations.caller(), Caller::Anonymous) {
                let caller = operations.node().access.caller_without_secret(transport)?;
                *operations = operations.with_caller(caller);
            }
            operations.clone()
        };
        let access = &operations.node().access;
        let caller = operations.caller();
        self.connection.check_access(access, &access.policy(), caller)?;
        self.connection.record_request(access, caller)
    }

    fn log_in(&self, name: Bytes, Secret(secret): Secret) -> BoxFuture<'static, Result<(), Failure>> {
        let Self { operations, connection } = self.clone();
        async move {
            let (Ok(name), Ok(secret)) = (std::str::from_utf8(&name), std::str::from_utf8(&secret)) else {
                return Err(failure::wrong_credentials());
            };
            let node = Arc::clone(operations.lock().node());
            let access = &node.access;
            let caller =
                access.authenticate(connection.protocol, &connection.transport, name, secret).await?;
            connection.record_request(access, &caller)?;
            let mut operations = operations.lock();
            *operations = operations.with_caller(caller);
            Ok(())
        }
        .boxed()
    }
}
