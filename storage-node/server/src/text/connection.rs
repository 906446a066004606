//! One client connection.
//!
//! ```text
//!   bytes ─▶ LineReader ─▶ Command ─▶ Pipeline ─▶ responses ─▶ bytes
//!      ▲                                 │
//!      └── not read while the pipeline is full or the client does not read its responses
//! ```

use std::time::Duration;

use bytes::BufMut;
use futures::future::OptionFuture;
use runtime::seams::clock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::command::{Command, CommandError};
use super::line::{Event, Line, LineError, LineReader};
use super::pipeline::{CommandPipeline, PendingCommand, Response, SHORT_RESPONSE_BYTES};
use super::response::{self, Code};
use super::store::Store;
use crate::connection_memory::{ConnectionMemory, MemoryReservation};
use crate::connections::{ALLOWANCE_BYTES, ConnectionPermit, MemoryLimitReached, write_or_flush};
use crate::operations::PendingTurn;

/// The read size for a connection with little input. It is small, so that ten thousand idle
/// connections take little memory.
const SMALL_READ_BYTES: usize = 1 << 10;
/// The read size for a connection with much input.
const LARGE_READ_BYTES: usize = 16 << 10;
/// The most memory for a line of a client that has not authenticated.
const MAX_UNAUTHENTICATED_LINE_BYTES: usize = 16 << 10;
/// No command is started while at least this many response bytes are unsent.
const MAX_UNSENT_BYTES: usize = 64 << 10;
/// During a long line or a long response, every transfer of this many bytes counts as activity.
const ACTIVITY_BYTES: usize = 64 << 10;
/// How long input is read and dropped after the last response. Closing a socket with unread input
/// resets the connection, and the client might not receive the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// The most input that is dropped meanwhile.
const MAX_LINGER_BYTES: usize = 16 << 20;
/// How long a client may take to read its last responses when the node shuts down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The longest line, decoded.
    pub line_bytes: usize,
    /// The most fields of a line.
    pub line_fields: usize,
    /// A connection is closed after this time without input and without reading its responses.
    /// `None` for no limit.
    pub idle_timeout: Option<Duration>,
}

/// A connection and its state.
pub(crate) struct Connection<S, T> {
    limits: Limits,
    input: ReadHalf<T>,
    output: WriteHalf<T>,
    reader: LineReader,
    pipeline: CommandPipeline<S>,
    /// Received bytes, parsed up to `parsed`.
    input_buffer: Vec<u8>,
    parsed: usize,
    read_size: usize,
    /// Present while a long line waits for its turn. `input_memory` then holds the turn.
    pending_turn: Option<PendingTurn>,
    /// A command that cannot start yet.
    blocked: Option<PendingCommand>,
    /// Response bytes, sent up to `sent`.
    output_buffer: Vec<u8>,
    sent: usize,
    /// Whether sent bytes may still be in a buffer of the stream.
    must_flush: bool,
    input_memory: MemoryReservation,
    output_memory: MemoryReservation,
    /// No more input is read.
    closing: bool,
    /// An error to send as the last response.
    final_response: Option<Vec<u8>>,
    last_activity: Instant,
    bytes_since_activity: usize,
    /// When the connection is closed, even if responses are unsent.
    close_deadline: Option<Instant>,
}

impl<S: Store, T: AsyncRead + AsyncWrite + Send> Connection<S, T> {
    /// Creates the state of an accepted connection.
    pub(crate) fn new(stream: T, permit: ConnectionPermit, limits: Limits, store: S) -> Self {
        let held = ConnectionMemory::new(permit);
        let (input, output) = tokio::io::split(stream);
        Self {
            limits,
            input,
            output,
            reader: LineReader::new(limits.line_bytes, limits.line_fields),
            input_buffer: Vec::new(),
            parsed: 0,
            read_size: SMALL_READ_BYTES,
            pending_turn: None,
            blocked: None,
            output_buffer: Vec::new(),
            sent: 0,
            must_flush: false,
            input_memory: held.empty_reservation(),
            output_memory: held.empty_reservation(),
            pipeline: CommandPipeline::new(store, held),
            closing: false,
            final_response: None,
            last_activity: clock::now(),
            bytes_since_activity: 0,
            close_deadline: None,
        }
    }

    /// Serves the connection until the client closes it, violates the protocol or times out, or
    /// until `stop` is cancelled. Lines that have arrived before still get a response.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            self.start_received();
            if self.is_finished() {
                break;
            }
            // A client without a user gets no memory from a busy node, so further input would fail a valid line.
            let awaits_login =
                !self.pipeline.is_empty() && self.input_memory.connection().client().is_unauthenticated();
            let can_read = !self.closing
                && !awaits_login
                && self.parsed == self.input_buffer.len()
                && self.blocked.is_none()
                && self.pending_turn.is_none();
            let closes_at = self.closes_at();
            tokio::select! {
                biased;
                () = stop.cancelled(), if self.close_deadline.is_none() => {
                    self.close_deadline = Some(clock::now() + SHUTDOWN_TIMEOUT);
                }
                // Also polled while the client reads nothing: started commands must make progress,
                // and their number is bounded.
                Some(answer) = self.pipeline.next(), if !self.pipeline.is_empty() => {
                    if self.handle_response(answer).is_err() {
                        return;
                    }
                }
                Some(turn) = OptionFuture::from(self.pending_turn.as_mut()) => {
                    self.pending_turn = None;
                    self.input_memory.turn = turn;
                    self.record_activity();
                }
                written = write_or_flush(
                    &mut self.output,
                    self.output_buffer.get(self.sent..).unwrap_or_default(),
                ), if self.unsent_bytes() > 0 || self.must_flush => {
                    match written {
                        Ok(None) => self.must_flush = false,
                        Ok(Some(0)) | Err(_) => return,
                        Ok(Some(count)) => self.handle_sent(count),
                    }
                }
                read = read_some(&mut self.input, &mut self.input_buffer, self.read_size), if can_read => {
                    match read {
                        Ok(0) => self.handle_end_of_input(),
                        Ok(count) => self.handle_input(count),
                        Err(_) => return,
                    }
                }
                // The node shuts down, and no further input has arrived.
                () = std::future::ready(()), if can_read && self.close_deadline.is_some() => {
                    self.start_closing(None);
                }
                () = sleep_until(closes_at) => return,
            }
        }
        self.close().await;
    }

    /// When the connection must be closed. A client that waits for a response is not idle.
    fn closes_at(&self) -> Option<Instant> {
        let is_waiting =
            (!self.pipeline.is_empty() || self.pending_turn.is_some()) && self.unsent_bytes() == 0;
        let idle_at =
            self.limits.idle_timeout.filter(|_| !is_waiting).map(|timeout| self.last_activity + timeout);
        [idle_at, self.close_deadline].into_iter().flatten().min()
    }

    /// Starts received commands while the pipeline accepts them.
    fn start_received(&mut self) {
        while !self.closing && self.unsent_bytes() < MAX_UNSENT_BYTES && self.pipeline.has_room() {
            if self.pipeline.must_close() {
                return self.start_closing(None);
            }
            if let Some(arrived) = self.blocked.take()
                && let Err(arrived) = self.pipeline.start(arrived)
            {
                self.blocked = Some(arrived);
                return;
            }
            let rest = self.input_buffer.get(self.parsed..).unwrap_or_default();
            if rest.is_empty() {
                self.input_buffer.clear();
                self.parsed = 0;
                return;
            }
            let was_short = self.reader.held_bytes() <= ALLOWANCE_BYTES;
            let (taken, event) = self.reader.feed(rest);
            self.parsed += taken;
            match event {
                None if was_short && self.reader.held_bytes() > ALLOWANCE_BYTES => {
                    self.pending_turn = self.pipeline.await_turn();
                }
                None => {}
                Some(Event::Line(line)) => {
                    self.record_activity();
                    self.handle_line(line);
                }
                Some(Event::InvalidByte(byte)) => {
                    let message = format!("invalid byte 0x{byte:02x}: control characters must be escaped");
                    self.start_closing(Some(response::error(Code::BadBytes, &message)));
                }
            }
            // While a command runs, the client may be authenticating.
            if self.reader.held_bytes() > MAX_UNAUTHENTICATED_LINE_BYTES
                && self.pipeline.is_empty()
                && let Err(failure) = self.pipeline.check_access()
            {
                self.start_closing(Some(response::from_failure(&failure)));
            }
            if self.input_memory.resize(self.reader.held_bytes() + self.input_buffer.capacity()).is_err() {
                let message = "the node's connections exceed their memory limit: the line was not executed";
                self.start_closing(Some(response::error(Code::Busy, message)));
            }
        }
    }

    fn handle_line(&mut self, line: Result<Line, LineError>) {
        let turn = self.input_memory.turn.take();
        let line = match line {
            Ok(line) => line,
            Err(fault) => {
                let code = match fault {
                    LineError::TooLong(_) | LineError::TooManyFields(_) => Code::TooLarge,
                    LineError::Escape => Code::BadRequest,
                };
                return self.pipeline.push_response(response::error(code, &fault.to_string()));
            }
        };
        let bytes = line.bytes.capacity();
        match Command::parse(line) {
            Ok(command) => self.blocked = Some(self.pipeline.pending(command, bytes, turn)),
            // Close the connection on an HTTP request. A malicious web page can make a browser send
            // one, and its body would be executed as commands.
            Err(http @ CommandError::Http) => {
                self.start_closing(Some(response::error(Code::BadRequest, &http.to_string())));
            }
            Err(error) => self.pipeline.push_response(response::error(Code::BadRequest, &error.to_string())),
        }
    }

    fn handle_input(&mut self, count: usize) {
        // Input is read only after all previous input was parsed.
        self.parsed = 0;
        self.read_size = if count == self.read_size { LARGE_READ_BYTES } else { SMALL_READ_BYTES };
        self.count_transfer(count);
    }

    fn handle_response(&mut self, answer: Response) -> Result<(), MemoryLimitReached> {
        if self.unsent_bytes() == 0 {
            // The client was waiting for this response, so the idle time starts now.
            self.last_activity = clock::now();
            self.sent = 0;
            self.output_buffer = answer.into_bytes();
        } else {
            self.output_buffer.extend_from_slice(&answer.into_bytes());
        }
        // A short response is sent even over the memory limit: it may be the outcome of a write.
        let held = self.output_memory.resize(self.output_buffer.capacity());
        if self.unsent_bytes() <= SHORT_RESPONSE_BYTES { Ok(()) } else { held }
    }

    fn handle_sent(&mut self, count: usize) {
        self.sent += count;
        self.must_flush = true;
        self.count_transfer(count);
        if self.unsent_bytes() == 0 {
            self.record_activity();
            // An idle connection must not keep a buffer.
            self.output_buffer = Vec::new();
            self.sent = 0;
        } else if self.sent > MAX_UNSENT_BYTES && self.sent > self.unsent_bytes() {
            self.output_buffer.drain(..self.sent);
            self.output_buffer.shrink_to_fit();
            self.sent = 0;
        }
        // Cannot fail: the buffer did not grow.
        let _ = self.output_memory.resize(self.output_buffer.capacity());
    }

    fn count_transfer(&mut self, count: usize) {
        self.bytes_since_activity += count;
        if self.bytes_since_activity >= ACTIVITY_BYTES {
            self.record_activity();
        }
    }

    fn record_activity(&mut self) {
        self.last_activity = clock::now();
        self.bytes_since_activity = 0;
    }

    /// Handles the end of input. An unterminated last line may be truncated, so it is not executed.
    fn handle_end_of_input(&mut self) {
        let incomplete = self.reader.is_incomplete();
        let message = "the last line does not end with a newline and was not executed";
        self.start_closing(incomplete.then(|| response::error(Code::BadRequest, message)));
    }

    fn start_closing(&mut self, final_response: Option<Vec<u8>>) {
        self.closing = true;
        self.blocked = None;
        self.final_response = final_response;
        self.reader = LineReader::new(self.limits.line_bytes, self.limits.line_fields);
        self.input_buffer = Vec::new();
        self.parsed = 0;
    }

    fn is_finished(&mut self) -> bool {
        if !self.closing {
            return false;
        }
        if let Some(final_response) = self.final_response.take() {
            self.pipeline.push_response(final_response);
        }
        self.pipeline.is_empty() && self.unsent_bytes() == 0
    }

    fn unsent_bytes(&self) -> usize {
        self.output_buffer.len().saturating_sub(self.sent)
    }

    /// Closes the connection in a way that the client receives the last response.
    async fn close(mut self) {
        let linger = async {
            if self.output.shutdown().await.is_err() {
                return;
            }
            let mut piece = vec![0; SMALL_READ_BYTES];
            let mut read = 0;
            while let Ok(count) = self.input.read(&mut piece).await {
                read += count;
                if count == 0 || read > MAX_LINGER_BYTES {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(LINGER_TIMEOUT, linger).await;
    }
}

/// Reads at most `size` bytes into an empty buffer of that size.
async fn read_some<T: AsyncRead>(
    input: &mut ReadHalf<T>,
    buffer: &mut Vec<u8>,
    size: usize,
) -> std::io::Result<usize> {
    buffer.clear();
    buffer.shrink_to(size);
    buffer.reserve_exact(size);
    let mut limited = buffer.limit(size);
    input.read_buf(&mut limited).await
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
