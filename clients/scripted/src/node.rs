//! A scripted node. Each request takes the next step of the script. After the end of the script the
//! node works normally.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use internal::TypedOperation;
use parking_lot::Mutex;
use proto::OperationKind;
use proto::v1::error_detail::Detail;
use proto::v1::kv_server::{Kv, KvServer};
use proto::v1::{self, Failure, NotLeader, Reason, ScanResponse, StreamResponse};
use tokio::net::TcpListener;
use tokio_stream::wrappers::{TcpListenerStream, WatchStream};
use tonic::{Request, Response, Status, Streaming};

use crate::admin::{MapStream, PartialAdmin};
use crate::cut::{Disconnector, start_proxy};
use crate::store::Store;

/// How a node handles a request.
#[derive(Debug, Clone)]
pub enum Step {
    Run,
    /// Runs it after this time.
    RunAfter(Duration),
    Reject(Failure),
    /// Closes its connections without running it.
    DisconnectBefore,
    /// Runs it and closes its connections before responding.
    DisconnectAfter,
    /// Neither runs it nor responds.
    Hang,
}

impl Step {
    /// Rejects the request for this reason.
    pub fn refuse(reason: Reason) -> Self {
        Self::Reject(Failure::new(reason, "scripted"))
    }

    /// Rejects the request, and asks for a retry after this time.
    pub fn refuse_for(reason: Reason, delay: Duration) -> Self {
        Self::Reject(Failure::new(reason, "scripted").with_retry_delay(delay))
    }

    /// Rejects the request because another node, if it is known, is the leader.
    pub fn not_leader(leader: Option<&Node>) -> Self {
        let leader_address = leader.map_or_default(Node::address);
        let detail = Detail::NotLeader(NotLeader { leader_address, ..NotLeader::default() });
        Self::Reject(Failure::new(Reason::NotLeader, "scripted").with_detail(detail))
    }
}

/// A running node.
pub struct Node {
    address: SocketAddr,
    state: Arc<State>,
}

struct State {
    store: Arc<Store>,
    script: Mutex<VecDeque<Step>>,
    default_step: Mutex<Option<Step>>,
    received: Mutex<Vec<OperationKind>>,
    frames: Mutex<Vec<usize>>,
    stale_flags: Mutex<Vec<bool>>,
    timeouts: Mutex<Vec<Option<Duration>>>,
    disconnector: Disconnector,
}

impl Node {
    pub async fn start(store: Arc<Store>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, scissors) = start_proxy(listener.local_addr().unwrap()).await;
        let state = Arc::new(State {
            store,
            script: Mutex::default(),
            default_step: Mutex::default(),
            received: Mutex::default(),
            frames: Mutex::default(),
            stale_flags: Mutex::default(),
            timeouts: Mutex::default(),
            disconnector: scissors,
        });
        let served = tonic::transport::Server::builder()
            .add_service(KvServer::new(Service(Arc::clone(&state))))
            .add_service(Service(Arc::clone(&state)).into_server())
            .serve_with_incoming(TcpListenerStream::new(listener));
        tokio::spawn(served);
        Self { address, state }
    }

    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Adds steps for the next requests.
    pub fn script(&self, steps: impl IntoIterator<Item = Step>) {
        self.state.script.lock().extend(steps);
    }

    /// Sets the step for all requests after the script.
    pub fn always(&self, step: Step) {
        *self.state.default_step.lock() = Some(step);
    }

    /// The received operations, in order.
    pub fn received(&self) -> Vec<OperationKind> {
        self.state.received.lock().clone()
    }

    /// The sequence numbers of the received writes, in order.
    pub fn sequences(&self) -> Vec<v1::Sequence> {
        self.received().iter_mut().filter_map(|operation| operation.take_identity().1).collect()
    }

    /// The number of operations in each frame of a stream.
    pub fn frames(&self) -> Vec<usize> {
        self.state.frames.lock().clone()
    }

    /// Whether each scan and query since the last call was stale.
    pub fn take_stale_flags(&self) -> Vec<bool> {
        std::mem::take(&mut *self.state.stale_flags.lock())
    }

    /// The timeout of each unary call.
    pub fn timeouts(&self) -> Vec<Option<Duration>> {
        self.state.timeouts.lock().clone()
    }

    pub fn cut(&self) {
        self.state.disconnector.cut();
    }
}

impl State {
    async fn act(&self, operation: OperationKind) -> v1::Result {
        self.received.lock().push(operation.clone());
        let scripted = self.script.lock().pop_front();
        let step = scripted.or_else(|| self.default_step.lock().clone()).unwrap_or(Step::Run);
        match step {
            Step::Run => self.store.apply(operation),
            Step::RunAfter(delay) => {
                tokio::time::sleep(delay).await;
                self.store.apply(operation)
            }
            Step::Reject(failure) => failure.into(),
            Step::DisconnectBefore => {
                self.disconnector.cut();
                std::future::pending().await
            }
            Step::DisconnectAfter => {
                self.store.apply(operation);
                self.disconnector.cut();
                std::future::pending().await
            }
            Step::Hang => std::future::pending().await,
        }
    }
}

struct Service(Arc<State>);

impl Service {
    async fn unary<O: TypedOperation + Into<OperationKind>>(
        &self,
        timeout: Option<Duration>,
        operation: O,
    ) -> Result<Response<O::Response>, Status> {
        self.0.timeouts.lock().push(timeout);
        O::response(self.0.act(operation.into()).await).map(Response::new).map_err(Failure::into_status)
    }

    /// Runs a command like any other write, with its arguments as the key. Every reply is null.
    async fn run_command(
        &self,
        timeout: Option<Duration>,
        request: v1::CommandRequest,
    ) -> Result<Response<v1::CommandResponse>, Status> {
        let v1::CommandRequest { table, arguments, sequence, .. } = request;
        let key = format!("{arguments:?}").into();
        self.unary(timeout, v1::ModifyRequest { table, key, sequence, ..v1::ModifyRequest::default() })
            .await?;
        Ok(Response::new(v1::CommandResponse::default()))
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Service {
    /// Returns pages of two keys, with the last key as the cursor. Each page takes a step of the
    /// script.
    fn pages(&self, request: v1::ScanRequest) -> ResponseStream<ScanResponse> {
        self.0.stale_flags.lock().push(request.stale);
        let after = |key: &bytes::Bytes| request.cursor.is_empty() || *key > request.cursor;
        let keys: Vec<_> = self.0.store.keys().into_iter().filter(after).collect();
        let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
        let more = keys.len() > limit;
        let keys: Vec<_> = keys.into_iter().take(limit).collect();
        let pages: Vec<Vec<_>> = keys.chunks(2).map(<[_]>::to_vec).collect();
        let last = pages.len().saturating_sub(1);
        let state = Arc::clone(&self.0);
        let responses = futures::stream::iter(pages.into_iter().enumerate()).then(move |(index, page)| {
            let state = Arc::clone(&state);
            async move {
                let get = v1::GetRequest { key: page[0].clone(), ..v1::GetRequest::default() };
                v1::GetRequest::response(state.act(get.into()).await).map_err(Failure::into_status)?;
                let ended = index == last && !more;
                let cursor = if ended { bytes::Bytes::new() } else { page.last().unwrap().clone() };
                let items = page.into_iter().map(|key| v1::Item { key, ..v1::Item::default() }).collect();
                Ok(ScanResponse { items, cursor })
            }
        });
        Box::pin(responses)
    }

    fn frames(&self, frames: Streaming<v1::StreamRequest>) -> ResponseStream<StreamResponse> {
        let state = Arc::clone(&self.0);
        let responses = frames.then(move |frame| {
            let state = Arc::clone(&state);
            async move {
                let frame = frame?;
                state.frames.lock().push(frame.operations.len());
                let mut results = Vec::new();
                for operation in frame.operations {
                    results.push(state.act(operation.operation.unwrap()).await);
                }
                Ok(StreamResponse { results })
            }
        });
        Box::pin(responses)
    }
}

macro_rules! kv {
    ($($name:ident, $request:ident, $response:ident;)*) => {
        #[tonic::async_trait]
        impl Kv for Service {
            type ScanStream = ResponseStream<ScanResponse>;
            type StreamStream = ResponseStream<StreamResponse>;
            type WatchStream = ResponseStream<v1::WatchResponse>;
            type QueryStream = ResponseStream<v1::QueryResponse>;

            async fn query(
                &self,
                request: Request<v1::QueryRequest>,
            ) -> Result<Response<Self::QueryStream>, Status> {
                self.0.stale_flags.lock().push(request.get_ref().stale);
                Err(Status::unimplemented("queries are not scripted"))
            }

            async fn watch(
                &self,
                _: Request<Streaming<v1::WatchRequest>>,
            ) -> Result<Response<Self::WatchStream>, Status> {
                Err(Status::unimplemented("watches are not scripted"))
            }

            $(async fn $name(&self, request: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                self.unary(timeout_of(request.metadata()), request.into_inner()).await
            })*

            async fn command(
                &self,
                request: Request<v1::CommandRequest>,
            ) -> Result<Response<v1::CommandResponse>, Status> {
                self.run_command(timeout_of(request.metadata()), request.into_inner()).await
            }

            async fn scan(
                &self,
                request: Request<v1::ScanRequest>,
            ) -> Result<Response<Self::ScanStream>, Status> {
                Ok(Response::new(self.pages(request.into_inner())))
            }

            async fn stream(
                &self,
                request: Request<Streaming<v1::StreamRequest>>,
            ) -> Result<Response<Self::StreamStream>, Status> {
                Ok(Response::new(self.frames(request.into_inner())))
            }
        }
    };
}

kv! {
    get, GetRequest, GetResponse;
    put, PutRequest, PutResponse;
    delete, DeleteRequest, DeleteResponse;
    exists, ExistsRequest, ExistsResponse;
    batch, BatchRequest, BatchResponse;
    txn, TxnRequest, TxnResponse;
    modify, ModifyRequest, ModifyResponse;
    copy, CopyRequest, CopyResponse;
}

#[tonic::async_trait]
impl PartialAdmin for Service {
    fn map(&self, request: v1::MapRequest) -> MapStream {
        let maps = WatchStream::new(self.0.store.map.subscribe()).map(Ok);
        if request.watch { Box::pin(maps) } else { Box::pin(maps.take(1)) }
    }

    async fn create_table(
        &self,
        request: Request<v1::CreateTableRequest>,
    ) -> Result<Response<v1::CreateTableResponse>, Status> {
        let table = v1::TableEntry { name: request.into_inner().name, ..v1::TableEntry::default() };
        self.unary(None, v1::GetRequest::default()).await?;
        Ok(Response::new(v1::CreateTableResponse { table: Some(table) }))
    }
}

fn timeout_of(metadata: &tonic::metadata::MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let in_unit = match unit {
        "H" => Duration::from_hours,
        "M" => Duration::from_mins,
        "S" => Duration::from_secs,
        "m" => Duration::from_millis,
        "u" => Duration::from_micros,
        "n" => Duration::from_nanos,
        _ => return None,
    };
    number.parse().ok().map(in_unit)
}
