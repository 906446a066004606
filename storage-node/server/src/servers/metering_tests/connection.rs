//! A client that sends one request, keeps its connection open, and holds almost no memory itself.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use runtime::observability::Protocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::writes::{FOREIGN, OWN};
use super::{cluster, network};
use crate::node_for_tests::{SECRET, USER};

/// A client remembers only the beginning of what it receives.
const MAX_RECORDED_BYTES: usize = 16 << 10;
/// The unread data of a gRPC call.
const WINDOW_BYTES: u32 = 16 << 10;

#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// The bytes of one or more requests.
    Plain(Protocol, Bytes),
    /// A call with these messages. If the client streams, it does not end its side.
    Grpc { path: String, messages: Bytes, is_complete: bool },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Always,
    /// A Redis client still reads until [`Connection::end_opening`], because its commands would not run otherwise.
    Never,
}

/// Dropping it closes the connection.
pub(crate) struct Connection {
    protocol: Protocol,
    reading: Reading,
    transcript: Arc<Mutex<Transcript>>,
    stop_reading: CancellationToken,
    _task: JoinSet<()>,
}

/// What a client has seen.
#[derive(Debug)]
pub(crate) struct Observation {
    /// The lines of Redis. For other protocols the keys, because events also have versions and tokens.
    pub messages: Vec<String>,
    /// What has arrived since the opening.
    pub later_bytes: usize,
    pub error: Option<String>,
    pub is_closed: bool,
}

#[derive(Default)]
struct Transcript {
    beginning: Vec<u8>,
    bytes: usize,
    failed_status: Option<String>,
    is_closed: bool,
}

impl Connection {
    pub(crate) fn open(node: usize, request: &Request, reading: Reading) -> Self {
        let protocol = match request {
            Request::Plain(protocol, _) => *protocol,
            Request::Grpc { .. } => Protocol::Grpc,
        };
        let stop_reading = CancellationToken::new();
        if reading == Reading::Never && protocol != Protocol::Redis {
            stop_reading.cancel();
        }
        let transcript = Arc::<Mutex<Transcript>>::default();
        let client = Client { transcript: Arc::clone(&transcript), stop_reading: stop_reading.clone() };
        let mut task = JoinSet::new();
        task.spawn(client.run(network::connect(&cluster::address(node, protocol)), request.clone()));
        Self { protocol, reading, transcript, stop_reading, _task: task }
    }

    pub(crate) fn end_opening(&self) {
        self.transcript.lock().bytes = 0;
        if self.reading == Reading::Never {
            self.stop_reading.cancel();
        }
    }

    pub(crate) fn clear_transcript(&self) {
        self.transcript.lock().beginning.clear();
    }

    pub(crate) fn observation(&self) -> Observation {
        let transcript = self.transcript.lock();
        let text = String::from_utf8_lossy(&transcript.beginning);
        let mut messages: Vec<String> = match self.protocol {
            Protocol::Redis => text.lines().map(str::to_owned).collect(),
            _ => keys_in(&text),
        };
        // Different partitions have no common order.
        messages.sort();
        let error_markers = ["\n-", "HTTP/1.1 4", "HTTP/1.1 5", "event: problem", "ERROR"];
        let start_of = |marker| text.find(marker);
        let error = match self.protocol {
            Protocol::Grpc => transcript.failed_status.clone(),
            _ => error_markers.iter().find_map(start_of).map(|start| format!("{:.500}", &text[start..])),
        };
        Observation { messages, later_bytes: transcript.bytes, error, is_closed: transcript.is_closed }
    }
}

struct Client {
    transcript: Arc<Mutex<Transcript>>,
    stop_reading: CancellationToken,
}

impl Client {
    async fn run(self, stream: DuplexStream, request: Request) {
        // An error is a closed connection too.
        match request {
            Request::Plain(_, bytes) => drop(self.exchange(stream, bytes).await),
            Request::Grpc { path, messages, is_complete } => {
                drop(self.call(stream, &path, messages, is_complete).await);
            }
        }
        self.transcript.lock().is_closed = true;
    }

    async fn exchange(&self, stream: DuplexStream, request: Bytes) -> io::Result<()> {
        let (mut from, mut to) = tokio::io::split(stream);
        let receiving = self.while_reading(async {
            let mut buffer = vec![0; MAX_RECORDED_BYTES];
            while let length @ 1.. = from.read(&mut buffer).await? {
                self.record(&buffer[..length]);
            }
            Ok(())
        });
        tokio::try_join!(to.write_all(&request), receiving).map(drop)
    }

    async fn call(
        &self,
        stream: DuplexStream,
        path: &str,
        messages: Bytes,
        is_complete: bool,
    ) -> Result<(), h2::Error> {
        let (mut calls, connection) =
            h2::client::Builder::new().initial_window_size(WINDOW_BYTES).handshake(stream).await?;
        let request = axum::http::Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc")
            .header("authorization", authorization());
        let (response, mut sender) = calls.send_request(request.body(()).unwrap(), false)?;
        sender.send_data(messages, is_complete)?;
        let receiving = async {
            let (head, mut body) = response.await?.into_parts();
            self.record_status(&head.headers);
            let reading = async {
                while let Some(data) = body.data().await.transpose()? {
                    self.record(&data);
                    body.flow_control().release_capacity(data.len())?;
                }
                if let Some(trailers) = body.trailers().await? {
                    self.record_status(&trailers);
                }
                Ok(())
            };
            self.while_reading(reading).await
        };
        tokio::select! {
            biased;
            ended = receiving => ended,
            ended = connection => ended,
        }
    }

    async fn while_reading<T>(&self, reading: impl Future<Output = T>) -> T {
        match self.stop_reading.run_until_cancelled(reading).await {
            Some(output) => output,
            None => std::future::pending().await,
        }
    }

    fn record(&self, bytes: &[u8]) {
        let mut transcript = self.transcript.lock();
        let room = MAX_RECORDED_BYTES - transcript.beginning.len();
        transcript.beginning.extend_from_slice(&bytes[..bytes.len().min(room)]);
        transcript.bytes += bytes.len();
    }

    fn record_status(&self, headers: &axum::http::HeaderMap) {
        let failed = Status::from_header_map(headers).filter(|status| status.code() != tonic::Code::Ok);
        self.transcript.lock().failed_status = failed.map(|status| status.message().to_owned());
    }
}

/// The header of HTTP and gRPC for the user.
pub(crate) fn authorization() -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{USER}:{SECRET}")))
}

fn keys_in(text: &str) -> Vec<String> {
    let is_part = |character: char| character.is_ascii_lowercase() || "/{}".contains(character);
    let starts = [OWN, FOREIGN].into_iter().flat_map(|prefix| text.match_indices(prefix));
    starts
        .map(|(start, _)| text[start..].chars().take_while(|character| is_part(*character)).collect())
        .collect()
}
