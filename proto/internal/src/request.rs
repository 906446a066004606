//! The requests to the leader of a partition, and its responses.
//!
//! ```text
//!   PutRequest ───▶ OperationKind ───▶ PartitionRequest ───▶ the leader of the partition
//!                                                                      │
//!   PutResponse ◀── TypedOperation::response ◀── PartitionResponse ◀───┘
//! ```
//!
//! A request wraps the operation of a client, and has beside it what nodes add. No value is copied for that.

use bytes::Bytes;
use proto::v1::{self, Failure, Result as OperationResult};
use proto::{OperationKind, ResultKind, failure};

use crate::{
    ClearRequest, ClearResponse, ExecuteRequest, ExecuteResponse, PartitionRequest, PartitionResponse, Retry,
};

/// The content of a [`PartitionRequest`].
pub use crate::partition_request::Content as RequestKind;
/// The content of a [`PartitionResponse`].
pub(crate) use crate::partition_response::Content as ResponseKind;

/// A request for an operation, with the type of its response.
pub trait TypedOperation: Into<PartitionRequest> {
    /// The response to this operation.
    type Response;

    /// Returns the response to this operation, or its failure.
    fn response(response: impl Into<PartitionResponse>) -> Result<Self::Response, Failure>;
}

macro_rules! internal_operations {
    ($($kind:ident($request:ident) -> $response:ident,)+) => {$(
        impl From<$request> for PartitionRequest {
            fn from(request: $request) -> Self {
                Self { content: Some(RequestKind::$kind(request.into())), ..Self::default() }
            }
        }

        impl From<$response> for PartitionResponse {
            fn from(response: $response) -> Self {
                Self { content: Some(ResponseKind::$kind(response)), execution_us: 0 }
            }
        }

        impl TypedOperation for $request {
            type Response = $response;

            fn response(response: impl Into<PartitionResponse>) -> Result<$response, Failure> {
                match response.into().into_outcome()?.content {
                    Some(ResponseKind::$kind(response)) => Ok(response),
                    _ => Err(failure::mismatched_result()),
                }
            }
        }
    )+};
}

macro_rules! public_operations {
    ($($kind:ident($request:ident) -> $response:ident,)+) => {$(
        impl TypedOperation for v1::$request {
            type Response = v1::$response;

            fn response(response: impl Into<PartitionResponse>) -> Result<v1::$response, Failure> {
                match response.into().into_result().result {
                    Some(ResultKind::$kind(response)) => Ok(response),
                    Some(ResultKind::Failure(failure)) => Err(failure),
                    _ => Err(failure::mismatched_result()),
                }
            }
        }
    )+};
}

public_operations! {
    Get(GetRequest) -> GetResponse,
    Put(PutRequest) -> PutResponse,
    Delete(DeleteRequest) -> DeleteResponse,
    Exists(ExistsRequest) -> ExistsResponse,
    Batch(BatchRequest) -> BatchResponse,
    Txn(TxnRequest) -> TxnResponse,
    Modify(ModifyRequest) -> ModifyResponse,
    Copy(CopyRequest) -> CopyResponse,
}

internal_operations! {
    Execute(ExecuteRequest) -> ExecuteResponse,
    Clear(ClearRequest) -> ClearResponse,
}

impl TypedOperation for OperationKind {
    type Response = OperationResult;

    fn response(response: impl Into<PartitionResponse>) -> Result<OperationResult, Failure> {
        Ok(response.into().into_outcome()?.into_result())
    }
}

impl PartitionRequest {
    /// The operation of the public API, if the request is one.
    pub fn operation(&self) -> Option<&OperationKind> {
        if let Some(RequestKind::Operation(operation)) = &self.content {
            operation.operation.as_ref()
        } else {
            None
        }
    }

    pub fn operation_mut(&mut self) -> Option<&mut OperationKind> {
        if let Some(RequestKind::Operation(operation)) = &mut self.content {
            operation.operation.as_mut()
        } else {
            None
        }
    }

    pub fn into_operation(self) -> Option<OperationKind> {
        if let Some(RequestKind::Operation(operation)) = self.content { operation.operation } else { None }
    }

    /// The Redis commands, if the request has any.
    pub fn execute(&self) -> Option<&ExecuteRequest> {
        if let Some(RequestKind::Execute(execute)) = &self.content { Some(execute) } else { None }
    }

    pub fn clear_request(&self) -> Option<&ClearRequest> {
        if let Some(RequestKind::Clear(clear)) = &self.content { Some(clear) } else { None }
    }

    /// The name of the table.
    pub fn table(&self) -> &str {
        match &self.content {
            Some(RequestKind::Execute(execute)) => &execute.table,
            Some(RequestKind::Clear(clear)) => &clear.table,
            _ => self.operation().map_or("", OperationKind::table),
        }
    }

    /// The key that selects the partition. A clear has none.
    pub fn first_key(&self) -> Option<&Bytes> {
        match self.execute() {
            Some(execute) => execute.environment.as_ref().map(|environment| &environment.key),
            None => self.operation()?.first_key(),
        }
    }

    /// Whether the request goes through the Raft log.
    pub fn is_write(&self) -> bool {
        match self.execute() {
            Some(execute) => execute.environment.as_ref().is_none_or(|environment| environment.writes),
            None => self.operation().is_none_or(OperationKind::is_write),
        }
    }

    /// Whether the request may increase the size of the stored data.
    pub fn may_grow(&self) -> bool {
        match self.execute() {
            Some(execute) => execute.environment.as_ref().is_none_or(|environment| environment.may_grow),
            None => self.operation().is_some_and(OperationKind::may_grow),
        }
    }

    /// See [`OperationKind::may_span_partitions`].
    pub fn may_span_partitions(&self) -> bool {
        self.non_atomic_batch().is_some()
    }

    /// The operation, if it is a batch whose parts may be in several partitions.
    pub fn non_atomic_batch(&self) -> Option<&OperationKind> {
        self.operation().filter(|operation| operation.may_span_partitions())
    }

    /// Whether the request is a Redis command that may wait for a change of its keys.
    pub fn may_block(&self) -> bool {
        self.execute().is_some_and(|execute| execute.blocked_since_ms > 0)
    }

    /// Adds this time to the age of a retried write. The age of a first attempt does not matter.
    pub fn add_retry_age(&mut self, by_ms: u64) {
        if let Some(retry) = self.retry.as_mut().filter(|retry| retry.attempt > 0) {
            retry.age_ms = retry.age_ms.saturating_add(by_ms);
        }
    }

    /// The retry information of an operation, by its position in this part of a batch.
    pub fn retry_at(&self, position: usize) -> Option<Retry> {
        let position = self.positions.get(position)?;
        Some(Retry { batch_index: position.index, fingerprint: position.fingerprint, ..self.retry.clone()? })
    }
}

impl PartitionResponse {
    /// The result of an operation of the public API, or the failure of any request.
    pub fn result(&self) -> Option<&ResultKind> {
        if let Some(ResponseKind::Result(result)) = &self.content { result.result.as_ref() } else { None }
    }

    pub fn result_mut(&mut self) -> Option<&mut ResultKind> {
        if let Some(ResponseKind::Result(result)) = &mut self.content { result.result.as_mut() } else { None }
    }

    /// The same for a client. Any other response is a bug, and becomes a failure.
    pub fn into_result(self) -> OperationResult {
        match self.content {
            Some(ResponseKind::Result(result)) => result,
            _ => failure::mismatched_result().into(),
        }
    }

    /// Separates a failure from all other responses.
    pub fn into_outcome(self) -> Result<Self, Failure> {
        match self.content {
            Some(ResponseKind::Result(OperationResult { result: Some(ResultKind::Failure(failure)) })) => {
                Err(failure)
            }
            content => Ok(Self { content, ..self }),
        }
    }

    /// The replies of Redis commands, if the response has any.
    pub fn execute(&self) -> Option<&ExecuteResponse> {
        if let Some(ResponseKind::Execute(response)) = &self.content { Some(response) } else { None }
    }
}

impl<O: Into<OperationKind>> From<O> for PartitionRequest {
    fn from(operation: O) -> Self {
        Self { content: Some(RequestKind::Operation(operation.into().into())), ..Self::default() }
    }
}

impl<R: Into<OperationResult>> From<R> for PartitionResponse {
    fn from(result: R) -> Self {
        Self { content: Some(ResponseKind::Result(result.into())), execution_us: 0 }
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::{GetRequest, PutRequest, PutResponse};

    use super::*;

    #[test]
    fn a_result_of_another_type_is_an_internal_failure() {
        let put = || PutResponse { version: 7 };
        assert_eq!(PutRequest::response(ResultKind::from(put())), Ok(put()));
        assert_eq!(GetRequest::response(put()), Err(failure::mismatched_result()));
        assert_eq!(GetRequest::response(PartitionResponse::default()), Err(failure::mismatched_result()));
        let full = failure::write_queue_full();
        assert_eq!(GetRequest::response(full.clone()), Err(full));
    }
}
