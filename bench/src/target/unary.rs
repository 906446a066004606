//! A connection that makes one unary call per operation.

use std::{collections::VecDeque, future::Future};

use super::{Connection, Operation, Outcome, Request, Response, TargetError};

/// Makes unary calls to one system.
pub trait Caller: Send {
    /// Executes one operation.
    fn call(&mut self, operation: Operation) -> impl Future<Output = Result<Outcome, TargetError>> + Send;
}

/// A connection that makes one call at a time. A window of more than one operation only queues
/// them: use more clients instead.
#[derive(Debug)]
pub struct Unary<C> {
    caller: C,
    waiting: VecDeque<Request>,
}

impl<C: Caller> Unary<C> {
    /// A connection that calls through `caller`.
    pub fn new(caller: C) -> Self {
        Self { caller, waiting: VecDeque::with_capacity(1) }
    }
}

impl<C: Caller> Connection for Unary<C> {
    async fn send(&mut self, batch: &mut Vec<Request>) -> Result<(), TargetError> {
        self.waiting.extend(batch.drain(..));
        Ok(())
    }

    async fn receive(&mut self, responses: &mut Vec<Response>) -> Result<(), TargetError> {
        let Some(Request { operation, ticket }) = self.waiting.pop_front() else {
            return Ok(());
        };
        let calls = async {
            let Operation::ReadModifyWrite { key, value } = operation else {
                return self.caller.call(operation).await;
            };
            self.caller.call(Operation::Get { key: key.clone() }).await?;
            self.caller.call(Operation::Put { key, value }).await
        };
        let outcome = calls.await.unwrap_or_else(|error| Outcome::Failed(error.to_string()));
        responses.push(Response { ticket, outcome });
        Ok(())
    }
}
