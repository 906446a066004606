//! Buffered writing of replies. They are sent whenever the buffer is large enough, so the replies
//! of a long pipeline are never all held at once.

use std::io;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt as _;
use proto::v1::Failure;
use router::ClientPresence;
use runtime::seams::clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};

use crate::connection_memory::MemoryReservation;
use crate::connections::{Duplex, MemoryLimitReached, write_or_flush};

/// Replies are sent when the buffer has this many bytes.
const FLUSH_THRESHOLD_BYTES: usize = 256 << 10;
/// The size of a read.
pub(crate) const READ_BUFFER_BYTES: usize = 16 << 10;
/// The most input that is read while the client has not read its replies.
const MAX_READ_AHEAD_BYTES: usize = 8 << 20;
/// A client that has closed only its side, as `nc -N` does, cannot be told from one that has left. So a command
/// that does not block has this time to find its leader.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_millis(250);
/// Replies wait this long for those of later commands. A client that gets nothing may time out, and repeat them all.
const MAX_REPLY_DELAY: Duration = Duration::from_millis(100);

/// A buffered writer of replies to a client.
pub(crate) struct ReplyWriter<'a> {
    /// Encoded replies that were not sent yet.
    pub bytes: &'a mut BytesMut,
    client: ReplyTarget<'a>,
    /// From this time on, replies are sent whenever a command waits.
    send_at: Option<Instant>,
}

/// The connection that replies are sent to.
pub(crate) struct ReplyTarget<'a> {
    pub stream: &'a mut Box<dyn Duplex>,
    /// Accounts for the memory of the connection.
    pub reservation: &'a mut MemoryReservation,
    /// Input that was received and not executed yet.
    pub input: &'a mut BytesMut,
    /// Other memory that the connection uses, in bytes.
    pub held_bytes: usize,
    /// Tells the router that the client has left.
    pub presence: &'a ClientPresence,
}

/// Why a connection runs no further command.
#[derive(Debug)]
pub(crate) enum ConnectionError {
    /// The stream failed.
    Broken,
    /// The node's connections exceed their memory limit.
    MemoryLimit,
    /// A command has a failure for which Redis has no reply.
    CommandFailed(Box<Failure>),
}

impl From<MemoryLimitReached> for ConnectionError {
    fn from(_: MemoryLimitReached) -> Self {
        Self::MemoryLimit
    }
}

impl From<Box<Failure>> for ConnectionError {
    fn from(failure: Box<Failure>) -> Self {
        Self::CommandFailed(failure)
    }
}

impl From<std::io::Error> for ConnectionError {
    fn from(_: std::io::Error) -> Self {
        Self::Broken
    }
}

impl<'a> ReplyWriter<'a> {
    /// A writer that sends replies to a client.
    pub(crate) fn new(bytes: &'a mut BytesMut, client: ReplyTarget<'a>) -> Self {
        Self { bytes, client, send_at: None }
    }

    /// Sends the buffered replies if there are many. `waiting` is the size of results that will
    /// still become replies.
    pub(crate) async fn flush_if_large(&mut self, waiting: usize) -> Result<(), ConnectionError> {
        if self.bytes.len() >= FLUSH_THRESHOLD_BYTES { self.flush(waiting).await } else { Ok(()) }
    }

    /// Reserves memory for results that will become replies.
    pub(crate) fn hold(&mut self, waiting: usize) -> Result<(), MemoryLimitReached> {
        self.client.hold(self.bytes.len() + waiting)
    }

    /// Runs a command, and prevents its further attempts once the client has left.
    pub(crate) fn run_command<F: Future + Unpin>(&mut self, command: F) -> impl Future<Output = F::Output> {
        self.client.presence.set_left(false);
        self.watch_client(command, Some(HALF_CLOSE_TIMEOUT))
    }

    /// The same for a blocking command, which would pop an element that is pushed after the client has left.
    pub(crate) fn run_blocking_command<F: Future + Unpin>(
        &mut self,
        command: F,
    ) -> impl Future<Output = F::Output> {
        let has_left = self.has_client_left();
        self.client.presence.set_left(has_left);
        self.watch_client(command, None)
    }

    /// Whether the client has closed the connection.
    pub(crate) fn has_client_left(&mut self) -> bool {
        tokio::task::unconstrained(self.client.end_of_input(self.bytes.len())).now_or_never().is_some()
    }

    /// The running attempt is still awaited: a client that has closed only its side gets the reply.
    async fn watch_client<F: Future + Unpin>(
        &mut self,
        mut command: F,
        delay: Option<Duration>,
    ) -> F::Output {
        if let Poll::Ready(output) = futures::poll!(&mut command) {
            return output;
        }
        let end_of_input = async {
            if !self.bytes.is_empty() && self.send_delayed_replies().await.is_err() {
                return;
            }
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            self.client.end_of_input(self.bytes.len()).await;
        };
        tokio::select! {
            biased;
            () = end_of_input => {}
            output = &mut command => return output,
        }
        self.client.presence.set_left(true);
        command.await
    }

    /// Cancel safe: the buffer keeps what was not sent.
    async fn send_delayed_replies(&mut self) -> io::Result<()> {
        sleep_until(*self.send_at.get_or_insert_with(|| clock::now() + MAX_REPLY_DELAY)).await;
        self.client.stream.write_all_buf(self.bytes).await?;
        self.client.stream.flush().await
    }

    /// Sends the buffered replies.
    pub(crate) async fn flush(&mut self, waiting: usize) -> Result<(), ConnectionError> {
        if !self.bytes.is_empty() {
            let replies = self.bytes.len() + waiting;
            self.client.hold(replies)?;
            self.client.send(self.bytes, replies).await?;
        }
        if self.bytes.len() > 2 * FLUSH_THRESHOLD_BYTES {
            *self.bytes = BytesMut::new();
        }
        self.bytes.clear();
        Ok(())
    }

    /// The same if they end with the length of a bulk string. Its text is not copied, and the caller counts it.
    pub(crate) async fn flush_with_bulk(&mut self, text: &[u8]) -> Result<(), ConnectionError> {
        self.flush(0).await?;
        self.client.send(text, 0).await?;
        Ok(self.client.send(b"\r\n", 0).await?)
    }

    /// Records that a command has changed the memory of the session. It counts from the next flush on.
    pub(crate) fn replace_held_bytes(&mut self, before: usize, after: usize) {
        self.client.held_bytes = (self.client.held_bytes + after).saturating_sub(before);
    }
}

impl ReplyTarget<'_> {
    fn hold(&mut self, replies: usize) -> Result<(), MemoryLimitReached> {
        self.reservation.resize(self.held_bytes + self.input.capacity() + replies)
    }

    /// Input is read ahead only while the user has less than half of its share of the memory.
    fn may_read_ahead(&mut self, replies: usize) -> bool {
        self.input.len() < MAX_READ_AHEAD_BYTES
            && self.reservation.connection().has_spare_share()
            && self.hold(replies).is_ok()
    }

    /// Completes when the client closes the connection. Its input is read meanwhile, up to a limit. Beyond it, a
    /// close is not noticed.
    async fn end_of_input(&mut self, replies: usize) {
        while self.input.len() < READ_BUFFER_BYTES / 2 || self.may_read_ahead(replies) {
            self.input.reserve(READ_BUFFER_BYTES / 4);
            if !self.stream.read_buf(self.input).await.is_ok_and(|more| more > 0) {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Sends `bytes` and reads input meanwhile. Many clients send a whole pipeline before they read
    /// the first reply. Without reading, both sides would block on their writes.
    async fn send(&mut self, bytes: &[u8], replies: usize) -> io::Result<()> {
        let mut reads = self.input.len() < MAX_READ_AHEAD_BYTES;
        let mut sent = 0;
        loop {
            let rest = bytes.get(sent..).unwrap_or_default();
            let (mut from, mut to) = tokio::io::split(&mut *self.stream);
            tokio::select! {
                biased;
                written = write_or_flush(&mut to, rest) => match written? {
                    None => return Ok(()),
                    Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Some(more) => sent += more,
                },
                read = from.read_buf(self.input), if reads => {
                    reads = read.is_ok_and(|more| more > 0) && self.may_read_ahead(replies);
                    if reads {
                        self.input.reserve(READ_BUFFER_BYTES);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use runtime::observability::Protocol;

    use super::*;
    use crate::connection_memory::ConnectionMemory;
    use crate::connections::{ClientConnection, Connections};

    #[tokio::test(start_paused = true)]
    async fn a_command_that_waits_holds_back_no_reply_and_notices_that_its_client_leaves() {
        let (ours, mut theirs) = tokio::io::duplex(4 << 10);
        let mut stream: Box<dyn Duplex> = Box::new(ours);
        let permit = Connections::new(1, 64 << 20).admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let mut reservation = ConnectionMemory::new(permit).empty_reservation();
        let presence = &ClientPresence::default();
        let input = &mut BytesMut::new();
        let target = ReplyTarget {
            stream: &mut stream,
            reservation: &mut reservation,
            input,
            held_bytes: 0,
            presence,
        };
        let mut replies = BytesMut::from("+OK\r\n");
        let mut out = ReplyWriter::new(&mut replies, target);
        let command = Box::pin(async move {
            theirs.read_exact(&mut [0; 5]).await.unwrap();
            assert!(!presence.has_left());
            drop(theirs);
            tokio::time::sleep(2 * HALF_CLOSE_TIMEOUT).await;
            assert!(presence.has_left());
        });
        tokio::time::timeout(Duration::from_mins(4), out.run_command(command)).await.unwrap();
    }

    #[tokio::test]
    async fn a_client_may_send_a_whole_pipeline_before_it_reads_replies() {
        const SENT_BYTES: usize = 1 << 20;
        let (ours, mut theirs) = tokio::io::duplex(4 << 10);
        let mut stream: Box<dyn Duplex> = Box::new(ours);
        let connections = Connections::new(1, 64 << 20);
        let permit = connections.admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let mut reservation = ConnectionMemory::new(permit).empty_reservation();
        let client = async move {
            theirs.write_all(&vec![b'q'; SENT_BYTES]).await.unwrap();
            let mut replies = vec![0; SENT_BYTES];
            theirs.read_exact(&mut replies).await.unwrap();
            replies
        };
        let mut replies = BytesMut::from(&vec![b'r'; SENT_BYTES][..]);
        let mut input = BytesMut::new();
        let target = ReplyTarget {
            stream: &mut stream,
            reservation: &mut reservation,
            input: &mut input,
            held_bytes: 0,
            presence: &ClientPresence::default(),
        };
        let mut out = ReplyWriter::new(&mut replies, target);
        let both = async { tokio::join!(out.flush(0), client) };
        let (sent, received) = tokio::time::timeout(Duration::from_mins(4), both).await.unwrap();
        assert!(sent.is_ok() && received.iter().all(|byte| *byte == b'r'));
        assert_eq!(input.len(), SENT_BYTES, "the input received meanwhile is kept");
    }
}
