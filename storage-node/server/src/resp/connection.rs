//! One client connection. Received requests are parsed and executed, and their replies are sent
//! before the next requests are executed. A client that does not read its replies is no longer read
//! from after a while.
//!
//! A connection yields after it has received requests, and before it sends replies. So the connections of a thread
//! take each step together. Its code stays in the caches of the processor, and clients are woken less often.
//!
//! A future is as large as its largest branch, and each `await` copies it. So the branches that a single command on
//! keys does not take are boxed.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{FuturesUnordered, StreamExt as _};
use proto::failure;
use proto::v1::Failure;
use redis_commands::reply::{Reply, Version};
use router::ClientPresence;
use runtime::admission::UNANNOUNCED_REQUEST_BYTES;
use runtime::admission::fair_share::MIN_SHARED_BYTES;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::yield_now;
use tokio_util::sync::CancellationToken;

use super::RespServer;
use super::parse::{Parser, Request};
use super::reply_writer::{ConnectionError, READ_BUFFER_BYTES, ReplyTarget, ReplyWriter};
use super::session::Session;
use crate::connection_memory::{ConnectionMemory, MemoryReservation, OPERATION_BYTES};
use crate::connections::{ALLOWANCE_BYTES, ConnectionPermit, Duplex, MemoryLimitReached};
use crate::operations::PendingTurn;

/// The most requests that are parsed before they are executed.
const MAX_PARSED_REQUESTS: usize = 1000;
/// Larger buffers are freed after use.
const MAX_IDLE_BUFFER_BYTES: usize = 64 << 10;
/// The most bytes of a request, in addition to one value of the maximum size.
const REQUEST_OVERHEAD_BYTES: usize = 24 << 20;
/// The memory of a word without its text: its handle in each copy of the request.
const WORD_BYTES: usize = 4 * size_of::<Bytes>();
/// The further memory of a key that becomes a command of its own.
const SPLIT_KEY_BYTES: usize = 2 * WORD_BYTES;
/// With this many words, the difference is not worth a lookup of the command.
const FEW_WORDS: usize = 8;
/// How long a client may take to read its last replies when the node shuts down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves a client until it disconnects, is killed, or `stop` is cancelled. Commands that have
/// arrived before are still executed, and their replies sent.
pub(crate) async fn serve(
    mut server: RespServer,
    stream: Box<dyn Duplex>,
    permit: ConnectionPermit,
    stop: CancellationToken,
) {
    let presence = permit.client.presence.clone();
    server.operations = server.operations.with_client(presence.clone());
    let config = &server.operations.node().config;
    let idle = server.operations.node().config.connection_idle_timeout;
    let registration = server.shared.clients.register(
        permit.id,
        presence.clone(),
        server.listen_address.clone(),
        super::DEFAULT_TABLE,
    );
    let kill = registration.client.kill.clone();
    let memory = ConnectionMemory::new(permit);
    let mut connection = Connection {
        stream,
        presence,
        reservation: memory.empty_reservation(),
        request_memory: memory.empty_reservation(),
        deferred: None,
        parser: Parser::new(config.max_value_bytes, config.max_value_bytes + REQUEST_OVERHEAD_BYTES),
        input: BytesMut::with_capacity(READ_BUFFER_BYTES),
        output: BytesMut::new(),
        session: Session::new(server, registration, memory, stop.clone()),
        idle_timeout: (!idle.is_zero()).then_some(idle),
    };
    let shutdown_timeout = async {
        stop.cancelled().await;
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    // Do not wait for a killed client, not even to send it pending replies. The set polls its future only after a
    // wake-up, because each poll of a token takes locks.
    let mut ended = FuturesUnordered::from_iter([kill.run_until_cancelled(shutdown_timeout)]);
    tokio::select! {
        biased;
        _ = connection.run(&stop) => {}
        _ = ended.next() => {}
    }
}

struct Connection {
    stream: Box<dyn Duplex>,
    presence: ClientPresence,
    /// The memory of the buffers and the session.
    reservation: MemoryReservation,
    /// The memory of the requests that are executed.
    request_memory: MemoryReservation,
    /// A request that waits until the earlier ones have released their memory.
    deferred: Option<Request>,
    parser: Parser,
    input: BytesMut,
    output: BytesMut,
    session: Session,
    idle_timeout: Option<Duration>,
}

/// The memory of a request while it runs. A command such as MGET may become one for each key.
fn memory_of(request: &Request) -> usize {
    let command =
        request.first().filter(|_| request.len() > FEW_WORDS).and_then(|name| redis_commands::find(name));
    let parts = command
        .filter(|command| command.merge.is_some())
        .map_or(0, |command| command.keys.of(request).count());
    OPERATION_BYTES
        + parts * SPLIT_KEY_BYTES
        + request.iter().map(|word| word.len() + WORD_BYTES).sum::<usize>()
}

/// Executes requests until the session ends, and sends all replies.
async fn execute_requests(
    session: &mut Session,
    requests: Vec<Request>,
    out: &mut ReplyWriter<'_>,
) -> Result<(), ConnectionError> {
    session.write_invalidations(out.bytes);
    for request in requests {
        session.handle(request, out).await?;
        if session.must_end_caching() {
            Box::pin(session.end_caching(out)).await?;
        }
        if session.is_closing() {
            return out.flush(0).await;
        }
        out.flush_if_large(0).await?;
    }
    session.execute_batch(out).await?;
    session.write_invalidations(out.bytes);
    yield_now().await;
    out.flush(0).await
}

/// How a connection ended.
enum Disconnect {
    /// The client or the node closed it.
    Closed,
    /// The stream failed.
    Broken,
}

impl From<std::io::Error> for Disconnect {
    fn from(_: std::io::Error) -> Self {
        Self::Broken
    }
}

impl Connection {
    async fn run(&mut self, stop: &CancellationToken) -> Result<(), Disconnect> {
        // The turn of a large request. The inner value is absent after a timeout.
        let mut turn = None;
        loop {
            let requests = self.parse_requests().await?;
            if requests.is_empty() {
                if turn.is_none()
                    && let Some(waiting) = self.await_turn()
                {
                    turn = stop.run_until_cancelled(waiting).await;
                }
                self.wait_for_input(stop).await?;
                yield_now().await;
                continue;
            }
            // More requests may have arrived while the replies were sent, so parse again before
            // waiting for input.
            self.execute(requests).await?;
            turn = None;
        }
    }

    /// The wait of a large request that has arrived in part. Without a right on the table, it takes no turn.
    fn await_turn(&self) -> Option<PendingTurn> {
        let bytes = match self.parser.awaited_bytes() {
            announced if announced >= MIN_SHARED_BYTES => announced,
            _ if self.parser.held_bytes() > ALLOWANCE_BYTES => UNANNOUNCED_REQUEST_BYTES,
            _ => return None,
        };
        let waiting = self.session.server.operations.await_turn(self.session.table(), bytes);
        Some(waiting.unwrap_or_else(|_| Box::pin(std::future::ready(None))))
    }

    /// Waits for input. Also returns after messages or invalidations were sent. Closes
    /// the connection if `stop` is cancelled and no input has arrived.
    async fn wait_for_input(&mut self, stop: &CancellationToken) -> Result<(), Disconnect> {
        if !self.session.has_subscriptions() && !self.session.is_tracking() {
            return tokio::select! {
                biased;
                read = self.read() => read,
                () = stop.cancelled() => self.close().await,
            };
        }
        if self.report_memory().is_err() {
            return self.close_over_memory_limit().await;
        }
        let held = self.parser.held_bytes() + self.session.held_bytes();
        let Self { session, output, stream, reservation, input, presence, .. } = self;
        input.reserve(READ_BUFFER_BYTES);
        // Not biased: a client that sends requests all the time must get its messages too.
        let payload = tokio::select! {
            () = stop.cancelled() => return self.close().await,
            read = stream.read_buf(input) => return if read? == 0 { Err(Disconnect::Closed) } else { Ok(()) },
            payload = session.next_messages(output) => payload,
        };
        // Input is read while sending. Otherwise a client that sends many requests before it reads
        // would deadlock.
        let client = ReplyTarget { stream, reservation, input, held_bytes: held, presence };
        let mut out = ReplyWriter::new(output, client);
        let sent = match payload {
            Some(payload) => out.flush_with_bulk(&payload.bytes).await,
            None => out.flush(0).await,
        };
        if output.capacity() > MAX_IDLE_BUFFER_BYTES {
            *output = BytesMut::new();
        }
        self.close_unless_ok(sent).await
    }

    /// Parses the complete requests in the buffer. Their number is limited, because a parsed
    /// request takes more memory than its bytes in the buffer.
    async fn parse_requests(&mut self) -> Result<Vec<Request>, Disconnect> {
        let mut requests = Vec::new();
        let has_access = self.session.has_access();
        self.parser.restrict(!has_access);
        // The limits for the next request depend on the result of AUTH.
        let max_requests = if has_access { MAX_PARSED_REQUESTS } else { 1 };
        let all = self.session.server.shared.connections.as_ref();
        let max_bytes = all.spare_bytes(self.reservation.connection().client()).max(READ_BUFFER_BYTES);
        while requests.len() < max_requests {
            let next =
                self.deferred.take().map_or_else(|| self.parser.next(&mut self.input), |next| Ok(Some(next)));
            match next {
                Ok(Some(request)) => {
                    let bytes = memory_of(&request);
                    let is_large = bytes > MAX_IDLE_BUFFER_BYTES;
                    if is_large {
                        // The rest of the input must not keep the buffer of this request.
                        if self.input.len() < bytes {
                            self.input = BytesMut::from(&self.input[..]);
                        }
                        // The request is no longer part of the input. A failure shows below.
                        let _ = self.report_memory();
                    }
                    if self.request_memory.grow(bytes).is_ok() {
                        requests.push(request);
                    } else if is_large || requests.is_empty() {
                        drop(request);
                        Box::pin(self.execute(requests)).await?;
                        if bytes > self.session.server.shared.connections.max_bytes() {
                            let error =
                                Reply::err("the command exceeds the memory limit of the node's connections");
                            return self.close_with_error(&error).await;
                        }
                        return self.close_over_memory_limit().await;
                    } else {
                        self.deferred = Some(request);
                        break;
                    }
                    // A long pipeline runs in smaller parts, and leaves memory for the replies.
                    if self.request_memory.bytes() > max_bytes {
                        break;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    // Requests before the invalid one still get their replies.
                    Box::pin(self.execute(requests)).await?;
                    return self.close_with_error(&Reply::err(error.to_string())).await;
                }
            }
        }
        Ok(requests)
    }

    async fn execute(&mut self, requests: Vec<Request>) -> Result<(), Disconnect> {
        let held = self.parser.held_bytes() + self.session.held_bytes();
        let Self { session, stream, reservation, input, output, presence, .. } = self;
        let client = ReplyTarget { stream, reservation, input, held_bytes: held, presence };
        let mut out = ReplyWriter::new(output, client);
        let mut done = execute_requests(session, requests, &mut out).await;
        if let Err(ConnectionError::CommandFailed(_)) = done {
            // The commands before the failed one get their replies.
            done = out.flush(0).await.and(done);
        }
        if output.capacity() > MAX_IDLE_BUFFER_BYTES {
            *output = BytesMut::new();
        }
        // Releasing memory never fails.
        let _ = self.request_memory.resize(0);
        self.close_unless_ok(done).await
    }

    async fn close_unless_ok(&mut self, done: Result<(), ConnectionError>) -> Result<(), Disconnect> {
        match done {
            Ok(()) if self.session.is_closing() => self.close().await,
            Ok(()) => Ok(()),
            Err(ConnectionError::Broken) => Err(Disconnect::Broken),
            // Replies that were not sent yet are lost, including those of writes.
            Err(ConnectionError::MemoryLimit) => self.close_after(&failure::response_dropped()).await,
            Err(ConnectionError::CommandFailed(failure)) => self.close_after(&failure).await,
        }
    }

    async fn read(&mut self) -> Result<(), Disconnect> {
        if self.input.is_empty() && self.input.capacity() > MAX_IDLE_BUFFER_BYTES {
            self.input = BytesMut::new();
        }
        if self.report_memory().is_err() {
            return self.close_over_memory_limit().await;
        }
        self.input.reserve(READ_BUFFER_BYTES);
        let read = self.stream.read_buf(&mut self.input);
        let count = match self.idle_timeout {
            Some(idle) => tokio::time::timeout(idle, read).await.map_err(|_| Disconnect::Closed)??,
            None => read.await?,
        };
        if count == 0 { Err(Disconnect::Closed) } else { Ok(()) }
    }

    /// Reports the memory that this connection uses.
    fn report_memory(&mut self) -> Result<(), MemoryLimitReached> {
        let held = self.held_bytes() + self.output.len();
        self.reservation.resize(held)
    }

    /// The bytes that this connection holds, without replies.
    fn held_bytes(&self) -> usize {
        self.input.capacity() + self.parser.held_bytes() + self.session.held_bytes()
    }

    async fn close_over_memory_limit<T>(&mut self) -> Result<T, Disconnect> {
        self.close_after(&failure::memory_limit_reached()).await
    }

    /// Closes the connection without a reply. So only the log can name the cause.
    async fn close_after<T>(&mut self, failure: &Failure) -> Result<T, Disconnect> {
        if self.session.server.shared.may_log_failure() {
            let client = self.presence.address();
            tracing::warn!(client, cause = failure.message, "a Redis connection is closed");
        }
        self.release_memory();
        self.close().await
    }

    fn release_memory(&mut self) {
        self.input = BytesMut::new();
        self.output = BytesMut::new();
        self.parser = Parser::new(0, 0);
        self.session.reset();
        let _ = self.report_memory();
    }

    /// Sends an error and closes the connection.
    async fn close_with_error<T>(&mut self, reply: &Reply) -> Result<T, Disconnect> {
        // The client may never read the error.
        self.release_memory();
        let mut bytes = BytesMut::new();
        reply.write(Version::Resp2, &mut bytes);
        self.stream.write_all(&bytes).await?;
        self.close().await
    }

    /// Closes the connection in a way that the client receives the last reply.
    async fn close<T>(&mut self) -> Result<T, Disconnect> {
        self.stream.shutdown().await?;
        // Read and drop further input for a moment. Closing a socket with unread input resets the
        // connection, and the client might not receive the reply.
        let mut sink = tokio::io::sink();
        let drain = tokio::io::copy(&mut self.stream, &mut sink);
        let _ = tokio::time::timeout(Duration::from_millis(200), drain).await;
        Err(Disconnect::Closed)
    }
}

#[cfg(test)]
mod metering_tests;
#[cfg(test)]
mod session_tests;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use runtime::observability::Protocol;
    use tempfile::TempDir;
    use tokio::io::DuplexStream;

    use super::*;
    use crate::connections::{ClientConnection, Connections};
    use crate::node_for_tests::{self, SECRET, USER};
    use crate::resp::Shared;

    /// Sends commands, and then serves the connection of a node that shuts down.
    async fn serve_during_shutdown(
        mut client: DuplexStream,
        ours: DuplexStream,
        commands: &[u8],
    ) -> DuplexStream {
        let folder = TempDir::new().unwrap();
        let (server, permit) = start(&folder).await;
        client.write_all(commands).await.unwrap();
        let stop = CancellationToken::new();
        stop.cancel();
        let serving = serve(server, Box::new(ours), permit, stop);
        tokio::time::timeout(2 * SHUTDOWN_TIMEOUT, serving).await.expect("the connection does not end");
        client
    }

    /// Starts a node, and admits a connection.
    async fn start(folder: &TempDir) -> (RespServer, ConnectionPermit) {
        let connections = Connections::new(1, 64 << 20);
        let permit = connections.admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let shared = Shared::new(connections);
        (
            RespServer::new(node_for_tests::start_node(folder).await, Protocol::Redis, shared, String::new()),
            permit,
        )
    }

    /// Sends a command and returns the first line of the reply.
    async fn first_line(client: &mut DuplexStream, command: &str) -> String {
        client.write_all(format!("{command}\r\n").as_bytes()).await.unwrap();
        let mut line = Vec::new();
        while line.last() != Some(&b'\n') {
            line.push(client.read_u8().await.unwrap());
        }
        String::from_utf8(line).unwrap()
    }

    #[tokio::test]
    async fn a_client_has_access_from_its_authentication_until_its_user_is_dropped() {
        let folder = TempDir::new().unwrap();
        let (server, permit) = start(&folder).await;
        let access = Arc::clone(&server.operations.node().access);
        let (mut client, ours) = tokio::io::duplex(64 << 10);
        let serving = tokio::spawn(serve(server, Box::new(ours), permit, CancellationToken::new()));
        assert_eq!(first_line(&mut client, "PING").await, "+PONG\r\n");
        assert_eq!(first_line(&mut client, "AUTH default any").await, "+OK\r\n");

        node_for_tests::add_user(&access);
        for command in ["PING", "GET k", "SUBSCRIBE __keyspace@0__:k", "MULTI", "CLIENT LIST", "INFO"] {
            let reply = first_line(&mut client, command).await;
            assert!(reply.starts_with("-NOAUTH "), "{command}: {reply}");
        }
        let large = format!("AUTH {USER} {}", "x".repeat(2_000));
        for command in [&*format!("AUTH {USER} wrong"), "AUTH default any", "AUTH any", &*large] {
            let reply = first_line(&mut client, command).await;
            assert!(reply.starts_with("-WRONGPASS "), "{command}: {reply}");
        }
        // The next command arrives together with the authentication, and exceeds the limits before it.
        let command = format!("AUTH {USER} {SECRET}\r\n*2\r\n$4\r\nPING\r\n$20000\r\n{}", "x".repeat(20_000));
        assert_eq!(first_line(&mut client, &command).await, "+OK\r\n");
        let mut message = vec![0; "$20000\r\n\r\n".len() + 20_000];
        client.read_exact(&mut message).await.unwrap();
        assert!(message.starts_with(b"$20000\r\nx"));

        node_for_tests::drop_users(&access);
        assert!(first_line(&mut client, "PING").await.starts_with("-NOAUTH "));
        assert_eq!(first_line(&mut client, "QUIT").await, "+OK\r\n");
        serving.await.unwrap();
    }

    #[tokio::test]
    async fn a_shutdown_ends_a_connection_after_the_replies_to_all_commands() {
        let (client, ours) = tokio::io::duplex(64 << 10);
        let mut client = serve_during_shutdown(client, ours, &b"PING\r\n".repeat(5_000)).await;
        let mut replies = Vec::new();
        client.read_to_end(&mut replies).await.unwrap();
        assert_eq!(replies.len(), b"+PONG\r\n".len() * 5_000);
    }

    #[tokio::test]
    async fn a_client_that_reads_no_replies_does_not_delay_a_shutdown() {
        let commands = b"PING\r\n".repeat(100);
        // The replies are longer than the commands.
        let (client, ours) = tokio::io::duplex(commands.len());
        serve_during_shutdown(client, ours, &commands).await;
    }
}
