//! Redis clients. Their requests go to the router of a node as those of its Redis listener do, but not over the
//! simulated network. A crash of the node ends them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::{mpsc, oneshot};
use parking_lot::Mutex;
use proto::v1::{CommandLine, ExecuteRequest, ExecuteResponse, Failure};
use storage_node::node::Node;
use storage_node::observability::Protocol;
use storage_node::router::Context;
use storage_node::security::access::Caller;
use trilith_client::Error;

/// It outlasts most faults, so that nodes complete the writes whose first attempt had an unknown outcome.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

type Call = (ExecuteRequest, oneshot::Sender<Result<ExecuteResponse, Failure>>);

/// The way to a node. The number of clients limits its queue.
#[derive(Clone, Default)]
pub struct RedisPort(Arc<Mutex<Option<mpsc::UnboundedSender<Call>>>>);

/// A client that uses one node until a request fails, and then the next.
#[derive(Clone)]
pub struct RedisClient {
    ports: Vec<RedisPort>,
    node: Arc<AtomicUsize>,
}

impl RedisPort {
    /// Runs requests until the process of the node ends.
    pub async fn serve(&self, node: &Node) {
        let (sender, calls) = mpsc::unbounded::<Call>();
        *self.0.lock() = Some(sender);
        let run = |(request, response): Call| async move {
            let context = Context::with_timeout(Protocol::Redis, REQUEST_TIMEOUT, Caller::Anonymous);
            let _ = response.send(match node.member() {
                Ok(member) => member.router.execute(&context, request).await,
                Err(failure) => Err(failure),
            });
        };
        calls.for_each_concurrent(None, run).await;
    }

    async fn call(&self, request: ExecuteRequest) -> Result<ExecuteResponse, Error> {
        let (sender, response) = oneshot::channel();
        let is_sent =
            self.0.lock().as_ref().is_some_and(|calls| calls.unbounded_send((request, sender)).is_ok());
        if !is_sent {
            return Err(Error::Unavailable("the node is down".into()));
        }
        match response.await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(failure)) if failure.is_unknown() => Err(Error::OutcomeUnknown(failure.message)),
            Ok(Err(failure)) => Err(Error::Unavailable(failure.message.into())),
            Err(oneshot::Canceled) => Err(Error::OutcomeUnknown("the node has stopped".to_owned())),
        }
    }
}

impl RedisClient {
    /// Any number selects the first node.
    pub fn new(ports: &[RedisPort], number: u64) -> Self {
        Self { ports: ports.to_vec(), node: Arc::new(AtomicUsize::new(number as usize % ports.len())) }
    }

    /// Sends a request once. No command of the simulation may have an error as its reply.
    pub async fn execute(&self, request: ExecuteRequest) -> Result<ExecuteResponse, Error> {
        let node = self.node.load(Ordering::Relaxed);
        let result = self.ports[node].call(request).await;
        let response =
            result.inspect_err(|_| self.node.store((node + 1) % self.ports.len(), Ordering::Relaxed))?;
        let error = response.replies.iter().chain([&response.aborted]).find(|reply| reply.starts_with(b"-"));
        assert!(error.is_none(), "a Redis command has failed: {error:?}");
        Ok(response)
    }
}

/// A request with one command, or a transaction with several.
pub fn request(table: &str, commands: &[&[&str]]) -> ExecuteRequest {
    let line = |words: &&[&str]| CommandLine {
        words: words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect(),
    };
    ExecuteRequest {
        table: table.to_owned(),
        commands: commands.iter().map(line).collect(),
        atomic: commands.len() > 1,
        must_advance: true,
        ..ExecuteRequest::default()
    }
}

/// The strings and numbers in the reply of a command, without their types. A null has none. No value of the
/// simulation has a line break, or begins like a type.
pub fn values(response: &ExecuteResponse, command: usize) -> Vec<String> {
    let reply = response.replies.get(command).map(|reply| String::from_utf8_lossy(reply)).unwrap_or_default();
    let lines = reply.lines().filter(|line| !line.starts_with(['$', '*']));
    lines.map(|line| line.trim_start_matches(['+', ':']).to_owned()).collect()
}
