//! A Trilith client that uses `KV.Stream`: many operations in flight, with responses in the order
//! of the requests.

use std::collections::VecDeque;

use futures::{StreamExt, stream::SelectAll};
use proto::TypedOperation;
use proto::v1::{GetRequest, PutRequest, StreamRequest, StreamResponse, kv_client::KvClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, transport::Channel};

use super::{
    Connection, Operation, Outcome, Request, Response, Target, TargetError, Ticket, Trilith,
    routes::{Routes, Routing},
};

/// Length of the queue of frames for the transport. When it is full, `send` waits. The client's
/// window limits the operations in the frames.
const FRAME_QUEUE_LEN: usize = 64;

/// A table of a Trilith cluster.
#[derive(Debug, Clone)]
pub struct TrilithStream(Trilith);

impl TrilithStream {
    /// Connects to the nodes at `endpoints`. An empty table name means `default`.
    pub async fn open(
        endpoints: &[String],
        connections: usize,
        table: &str,
        routing: Routing,
    ) -> Result<Self, TargetError> {
        Ok(Self(Trilith::open(endpoints, connections, table, routing).await?))
    }
}

impl Target for TrilithStream {
    type Connection = StreamConnection;

    async fn connect(&self, client: usize) -> Result<StreamConnection, TargetError> {
        let Trilith { pool, routes, table } = &self.0;
        let own = pool.endpoint_of(client);
        // Without routing, a client needs only one stream.
        let nodes: Vec<usize> = match routes {
            Some(_) => (0..pool.endpoints()).collect(),
            None => vec![own],
        };
        let mut streams = Vec::with_capacity(nodes.len());
        let mut responses = SelectAll::new();
        for (number, endpoint) in nodes.iter().enumerate() {
            let channel = pool.channel(*endpoint, client)?;
            let (stream, incoming) = open_stream(channel, number).await?;
            streams.push(stream);
            responses.push(incoming);
        }
        let own = if routes.is_some() { own } else { 0 };
        Ok(StreamConnection {
            streams,
            responses,
            default_stream: own,
            routes: routes.clone(),
            table: table.clone(),
        })
    }
}

type ResponseStream = futures::stream::BoxStream<'static, (usize, Result<StreamResponse, Status>)>;

/// A stream to one node.
#[derive(Debug)]
struct NodeStream {
    frames: mpsc::Sender<StreamRequest>,
    next_frame: StreamRequest,
    in_flight: VecDeque<PendingRequest>,
}

#[derive(Debug)]
struct PendingRequest {
    ticket: Ticket,
    is_read: bool,
}

async fn open_stream(channel: Channel, number: usize) -> Result<(NodeStream, ResponseStream), TargetError> {
    let (frames, outgoing) = mpsc::channel(FRAME_QUEUE_LEN);
    // tonic returns the response stream when the response headers arrive. A server may send them
    // only with its first response, so send an empty frame first. The server ignores it, or returns
    // an empty frame.
    frames.try_send(StreamRequest::default()).map_err(|_| TargetError::StreamEnded)?;
    let responses = KvClient::new(channel).stream(ReceiverStream::new(outgoing)).await?.into_inner();
    // `SelectAll` silently drops a stream that ends, and the operations in flight on it would wait
    // forever. So report the end as an error.
    let end = futures::stream::once(async { Err(Status::unavailable("the stream ended")) });
    let incoming = responses.chain(end).map(move |response| (number, response)).boxed();
    Ok((NodeStream { frames, next_frame: StreamRequest::default(), in_flight: VecDeque::new() }, incoming))
}

/// The streams of one client: one to each node with routing, else one.
pub struct StreamConnection {
    streams: Vec<NodeStream>,
    responses: SelectAll<ResponseStream>,
    default_stream: usize,
    routes: Option<Routes>,
    table: String,
}

impl Connection for StreamConnection {
    async fn send(&mut self, batch: &mut Vec<Request>) -> Result<(), TargetError> {
        for Request { operation, ticket } in batch.drain(..) {
            let routed = self.routes.as_ref().and_then(|routes| routes.endpoint_of(&operation));
            let stream =
                self.streams.get_mut(routed.unwrap_or(self.default_stream)).ok_or(TargetError::NoEndpoint)?;
            let is_read = matches!(operation, Operation::Get { .. });
            stream.in_flight.push_back(PendingRequest { ticket, is_read });
            stream.next_frame.operations.push(to_proto(operation, &self.table)?);
        }
        for stream in self.streams.iter_mut().filter(|stream| !stream.next_frame.operations.is_empty()) {
            let frame = std::mem::take(&mut stream.next_frame);
            stream.frames.send(frame).await.map_err(|_| TargetError::StreamEnded)?;
        }
        Ok(())
    }

    async fn receive(&mut self, responses: &mut Vec<Response>) -> Result<(), TargetError> {
        loop {
            let (number, response) = self.responses.next().await.ok_or(TargetError::StreamEnded)?;
            let stream = self.streams.get_mut(number).ok_or(TargetError::StreamEnded)?;
            let before = responses.len();
            for result in response?.results {
                let expected =
                    stream.in_flight.pop_front().ok_or(TargetError::Unexpected("no request is in flight"))?;
                responses
                    .push(Response { ticket: expected.ticket, outcome: outcome(result, expected.is_read) });
            }
            if responses.len() > before {
                return Ok(());
            }
        }
    }
}

fn to_proto(operation: Operation, table: &str) -> Result<proto::v1::Operation, TargetError> {
    let table = table.to_owned();
    Ok(match operation.into_put_or_get()? {
        (key, Some(value)) => PutRequest { table, key, value, ..PutRequest::default() }.into(),
        (key, None) => GetRequest { table, key, ..GetRequest::default() }.into(),
    })
}

fn outcome(result: proto::v1::Result, is_read: bool) -> Outcome {
    let done = if is_read {
        GetRequest::response(result).map(|get| get.item.is_some())
    } else {
        PutRequest::response(result).map(|put| put.applied)
    };
    match done {
        Ok(true) => Outcome::Done,
        Ok(false) => Outcome::Missing,
        Err(failure) => Outcome::Failed(failure.message),
    }
}
