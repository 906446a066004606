//! The connections of gRPC clients: their number, and the data that they make the HTTP/2 library buffer.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt as _};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use runtime::memory::Pool;
use runtime::observability::Protocol;
use runtime::seams::network::{Acceptor, incoming};
use runtime::security::tls::{ServerStream, Tls};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Sleep;

use super::requests::Inbox;
use crate::connection_memory::{ConnectionMemory, MemoryReservation};
use crate::connections::{ClientConnection, Connections};

/// After this many bytes, a connection lets its calls run, and counts the data that they have not read.
const SLICE_BYTES: usize = 64 << 10;
/// It also lets them run after this many new ones, without those that an overloaded node has rejected.
/// Ten bytes can open a call, which takes kilobytes even if it is refused.
const SLICE_CALLS: usize = 32;
/// The same if the client has not authenticated, or memory is scarce. So its calls stay near its allowance.
const CAUTIOUS_SLICE_CALLS: usize = 4;
/// After an overloaded node has rejected a call, the next ones are read after this time. They then share the
/// system calls.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(50);
/// A connection without a user pauses after this many reads, for this long for each open connection. So all of
/// them together get only a part of a thread. A login or a probe needs fewer reads.
const READS_BEFORE_LOGIN: usize = 32;
const PAUSE_BEFORE_LOGIN: Duration = Duration::from_micros(250);
/// How far a cautious read goes past the current frame. The HTTP/2 library opens all calls in a read before it
/// passes on the first.
const CAUTIOUS_READ_BYTES: usize = 32;
/// The memory of the calls that a full read can open.
const MAX_READ_CALL_BYTES: usize = 4 << 20;
/// The tables of the HTTP/2 library never shrink. They keep this much for each reservation that the calls
/// of a connection have had at one time.
const TABLE_BYTES: usize = 512;
/// The length of the HTTP/2 preface, the length of a frame's header, and the type of frame that opens a call.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS_FRAME: u8 = 1;

/// What the calls of a connection share.
#[derive(Clone)]
pub(crate) struct GrpcConnection {
    /// The memory of the calls.
    pub memory: ConnectionMemory,
    /// Notified when a large request must wait for its turn.
    pub(super) has_waiting_request: Arc<Notify>,
    /// The calls that were rejected because of an overload, since the last read.
    rejections: Arc<AtomicUsize>,
    /// Whether the HTTP/2 library may have opened calls that it has not passed on yet.
    has_unaccepted_calls: Arc<AtomicBool>,
    inboxes: Arc<Mutex<Vec<Weak<Mutex<Inbox>>>>>,
    logins: Arc<Logins>,
}

/// The calls that may authenticate a connection.
#[derive(Default)]
struct Logins {
    pending: AtomicUsize,
    reader: AtomicWaker,
}

/// A call has this until its credentials are checked.
pub(super) struct PendingLogin(Arc<Logins>);

impl Drop for PendingLogin {
    fn drop(&mut self) {
        self.0.pending.fetch_sub(1, Ordering::Release);
        self.0.reader.wake();
    }
}

/// A connection that counts towards the connection limit until it is dropped.
pub(crate) struct AdmittedStream {
    stream: ServerStream,
    pub(super) connection: GrpcConnection,
    has_written: bool,
    /// Since the last pause.
    has_rejected: bool,
    reads_before_login: usize,
    all: Arc<Connections>,
    frames: Frames,
    slice: TimeSlice,
    tables: MemoryReservation,
    pause: Option<Pin<Box<Sleep>>>,
}

/// What a connection has done since it last let its calls run.
#[derive(Default)]
struct TimeSlice {
    bytes: usize,
    calls: usize,
    has_sent: bool,
    /// Whether a write had to wait, and none has succeeded.
    is_blocked: bool,
    /// A task that runs after those of the calls. The library polls again at once after a plain yield.
    end: Option<JoinHandle<()>>,
}

/// The position in the received HTTP/2 frames.
struct Frames {
    /// The rest of the current frame.
    missing: usize,
    header: Vec<u8>,
}

impl Frames {
    /// Follows the frames in these bytes, and returns how many of them open a call.
    fn count_calls(&mut self, mut data: &[u8]) -> usize {
        let mut calls = 0;
        while !data.is_empty() {
            let mut take = |count: usize| data.split_off(..count.min(data.len())).unwrap_or_default();
            self.missing -= take(self.missing).len();
            self.header.extend_from_slice(take(FRAME_HEADER_BYTES - self.header.len()));
            if let [high, middle, low, kind, _, _, _, _, _] = self.header[..] {
                self.missing = u32::from_be_bytes([0, high, middle, low]) as usize;
                calls += usize::from(kind == HEADERS_FRAME);
                self.header.clear();
            }
        }
        calls
    }
}

impl GrpcConnection {
    /// Stands for all connections of a listener without a connection limit.
    pub(crate) fn shared(pool: Arc<Pool>) -> Self {
        Self::new(ConnectionMemory::new(Connections::for_system(Protocol::Grpc, pool)))
    }

    fn new(memory: ConnectionMemory) -> Self {
        Self {
            memory,
            has_waiting_request: Arc::default(),
            rejections: Arc::default(),
            has_unaccepted_calls: Arc::default(),
            inboxes: Arc::default(),
            logins: Arc::default(),
        }
    }

    /// Returns `None` if the connection needs no login.
    pub(super) fn begin_login(&self) -> Option<PendingLogin> {
        self.memory.client().is_unauthenticated().then(|| {
            self.logins.pending.fetch_add(1, Ordering::Relaxed);
            PendingLogin(Arc::clone(&self.logins))
        })
    }

    /// Ready once it is known for whom the memory of the connection counts.
    fn poll_logins(&self, context: &Context<'_>) -> Poll<()> {
        self.logins.reader.register(context.waker());
        if self.logins.pending.load(Ordering::Acquire) == 0 { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Makes the connection pause once it has read all that has arrived.
    pub(super) fn record_rejection(&self) {
        self.rejections.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn record_all_calls_accepted(&self) {
        self.has_unaccepted_calls.store(false, Ordering::Relaxed);
    }

    /// A smaller window may leave a stream without room for data. h2 checks that only when data is acknowledged.
    pub(super) fn update_windows(&self) {
        self.inboxes.lock().iter().filter_map(Weak::upgrade).for_each(|inbox| inbox.lock().acknowledge(0));
    }

    pub(super) fn add_inbox(&self, inbox: &Arc<Mutex<Inbox>>) {
        let mut inboxes = self.inboxes.lock();
        if inboxes.len() == inboxes.capacity() {
            inboxes.retain(|inbox| inbox.strong_count() > 0);
        }
        inboxes.push(Arc::downgrade(inbox));
    }

    fn count_unread(&self) {
        self.inboxes
            .lock()
            .retain(|inbox| inbox.upgrade().inspect(|inbox| inbox.lock().count_unread()).is_some());
    }
}

/// Applies the connection limit to accepted connections, and serves them with TLS if they use it. A
/// connection over the limit is closed, so that its client tries another node.
pub(crate) fn limit_connections(
    port: Box<dyn Acceptor>,
    connections: Arc<Connections>,
    tls: Arc<Tls>,
) -> BoxStream<'static, io::Result<AdmittedStream>> {
    incoming(port)
        .filter_map(move |accepted| {
            let admit = |stream| {
                let (stream, client) = ClientConnection::accept(Protocol::Grpc, stream, &tls);
                let memory = ConnectionMemory::new(connections.admit(client)?);
                let connection = GrpcConnection::new(memory);
                let all = Arc::clone(&connections);
                let tables = connection.memory.empty_reservation();
                let frames = Frames { missing: PREFACE_BYTES, header: Vec::new() };
                Some(AdmittedStream {
                    stream,
                    connection,
                    has_written: false,
                    has_rejected: false,
                    reads_before_login: 0,
                    all,
                    frames,
                    slice: TimeSlice::default(),
                    tables,
                    pause: None,
                })
            };
            ready(accepted.map(admit).transpose())
        })
        .boxed()
}

impl AdmittedStream {
    fn poll_next_slice(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let tables = self.connection.memory.reservations() * TABLE_BYTES;
        if self.slice.calls > 0 && tables > self.tables.bytes() {
            self.tables = self.connection.memory.reserve_anyway(tables);
        }
        // Responses would pile up for a client that reads none. The next write wakes this task.
        if self.slice.is_blocked {
            return Poll::Pending;
        }
        // The library reads before it passes on each call. It would open calls faster than they are counted.
        if self.connection.has_unaccepted_calls.load(Ordering::Relaxed) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        // A client without a user gets no memory from a busy node, so further data would fail a valid call.
        ready!(self.connection.poll_logins(context));
        let end = || tokio::spawn(async {});
        let ended = ready!(Pin::new(self.slice.end.get_or_insert_with(end)).poll(context));
        if self.slice.bytes >= SLICE_BYTES {
            self.connection.count_unread();
        }
        self.slice = TimeSlice { bytes: self.slice.bytes % SLICE_BYTES, ..TimeSlice::default() };
        Poll::Ready(Ok(ended?))
    }

    fn record_write<T>(&mut self, context: &Context<'_>, written: Poll<T>) -> Poll<T> {
        if self.slice.is_blocked && written.is_ready() {
            context.waker().wake_by_ref();
        }
        self.slice.has_sent |= written.is_ready();
        self.slice.is_blocked = !self.slice.has_sent;
        written
    }
}

impl AsyncRead for AdmittedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let client = this.connection.memory.client();
        let needs_login = client.is_unauthenticated();
        let is_cautious = needs_login || this.all.spare_bytes(client) < MAX_READ_CALL_BYTES;
        let max_calls = if is_cautious { CAUTIOUS_SLICE_CALLS } else { SLICE_CALLS };
        // A node that rejects more slowly than calls arrive would read each of them after its deadline.
        let rejections = this.connection.rejections.swap(0, Ordering::Relaxed);
        this.slice.calls = this.slice.calls.saturating_sub(rejections);
        this.has_rejected |= rejections > 0;
        if this.slice.bytes >= SLICE_BYTES || this.slice.calls >= max_calls {
            ready!(this.poll_next_slice(context))?;
        }
        if let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.pause = None;
        }
        let before = into.filled().len();
        let polled = if is_cautious {
            let limit = this.frames.missing + CAUTIOUS_READ_BYTES;
            Pin::new(&mut (&mut this.stream).take(limit as u64)).poll_read(context, into)
        } else {
            Pin::new(&mut this.stream).poll_read(context, into)
        };
        if polled.is_pending() && std::mem::take(&mut this.has_rejected) {
            this.pause = Some(Box::pin(tokio::time::sleep(OVERLOAD_PAUSE)));
        }
        ready!(polled)?;
        this.reads_before_login += usize::from(needs_login);
        if needs_login && this.reads_before_login.is_multiple_of(READS_BEFORE_LOGIN) {
            this.pause = Some(Box::pin(tokio::time::sleep(PAUSE_BEFORE_LOGIN * this.all.open() as u32)));
        }
        let read = into.filled().get(before..).unwrap_or_default();
        this.slice.bytes += read.len();
        if let calls @ 1.. = this.frames.count_calls(read) {
            this.slice.calls += calls;
            this.connection.has_unaccepted_calls.store(true, Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AdmittedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.record_write(context, written)
    }

    /// h2 asks before its first write. With vectored writes, it would then send each response of 256 bytes or
    /// more with its own system call and TLS record. Without them, it combines responses of up to 1 KiB. It
    /// asks again for each write, so a larger response still needs only one.
    fn is_write_vectored(&self) -> bool {
        self.has_written && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::node_for_tests::tls_without_certificates;

    #[test]
    fn new_calls_are_found_in_any_fragmentation() {
        let frame =
            |kind, length: u8| [&[0, 0, length, kind, 0, 0, 0, 0, 1][..], &vec![1; length.into()]].concat();
        let whole = [vec![1; PREFACE_BYTES], frame(1, 4), frame(0, 200), frame(4, 0), frame(1, 0)].concat();
        for size in 1..=whole.len() {
            let mut frames = Frames { missing: PREFACE_BYTES, header: Vec::new() };
            assert_eq!(whole.chunks(size).map(|data| frames.count_calls(data)).sum::<usize>(), 2);
        }
    }

    #[tokio::test]
    async fn a_connection_over_the_limit_is_closed() {
        let connections = Connections::new(1, 0);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming =
            limit_connections(Box::new(listener), Arc::clone(&connections), tls_without_certificates());
        let _first = TcpStream::connect(address).await.unwrap();
        let admitted = incoming.next().await;
        let mut another = TcpStream::connect(address).await.unwrap();
        tokio::select! {
            _ = incoming.next() => panic!("the connection is served"),
            is_closed = another.read_u8().map(|read| read.is_err()) => assert!(is_closed),
        }
        assert_eq!((connections.open(), connections.rejected()), (1, 1));
        drop(admitted);
        assert_eq!(connections.open(), 0);
    }
}
