//! The path of the connections to each other node: direct, or through a [`relay`].
//!
//! ```text
//!   a ping or a connection fails ─▶ probe ─┬─ the node accepts a connection ─▶ direct
//!                                     ▲    ├─ only through another node ─────▶ relayed ─┐
//!                                     │    └─ not at all ────────────────────▶ down ────┤
//!                                     └───────────────── each second ───────────────────┘
//! ```
//!
//! Members open all their connections to each other here, so no kind of request knows about relays. A change
//! of the path breaks the connections on the old one. Direct ones survive a few probes while pings succeed:
//! the port may only be too busy for new connections.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use placement::ClusterId;
use runtime::seams::network::{self, ByteStream, ConnectFuture, ConnectResult};
use runtime::seams::random;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::Channel;

use super::{probe, relay, rpc};

/// The pause after each probe of a link.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probe tries this many random relays, beside the current one.
const RELAYS_PER_PROBE: usize = 2;
/// A relay that works is left after this many direct connections in a row, so that a bad link does not break
/// the connections each second.
const PROBES_TO_RETURN: u32 = 3;
/// Direct connections are broken after this many failed ones in a row. With a wrong MTU, pings still succeed.
const PROBES_TO_LEAVE: u32 = 3;

/// The links from this node to the others, by peer address.
pub struct Links {
    cluster: ClusterId,
    connect_timeout: Duration,
    by_address: Mutex<BTreeMap<String, Arc<Mutex<Link>>>>,
}

/// The result of the last probe of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LinkState {
    #[default]
    Direct,
    Relayed,
    /// No new connection can be opened. Existing ones may still work.
    Down,
}

#[derive(Default)]
struct Link {
    state: LinkState,
    /// The address of the node through which new connections are opened.
    relay: Option<String>,
    /// Cancelled to break the direct connections.
    direct_end: CancellationToken,
    /// Cancelled when the relay changes.
    relay_end: CancellationToken,
    /// Whether pings fail, in one of the directions.
    is_suspect: bool,
    /// The number of probes in a row with a direct connection.
    direct_probes: u32,
    /// The same without one.
    failed_probes: u32,
    /// Whether a connection has ended or could not be opened since the last probe.
    has_lost_connection: bool,
    is_probing: bool,
}

/// Requests a probe when a connection or an attempt ends. Their owners just drop them at a timeout.
struct ProbeGuard(Option<Arc<Mutex<Link>>>);

/// A connection that fails when its link takes another path.
struct LinkStream {
    stream: Box<dyn ByteStream>,
    path_change: Pin<Box<WaitForCancellationFutureOwned>>,
    _guard: ProbeGuard,
}

impl Links {
    pub(crate) fn new(cluster: ClusterId, connect_timeout: Duration) -> Arc<Self> {
        Arc::new(Self { cluster, connect_timeout, by_address: Mutex::default() })
    }

    /// Opens a connection to a peer address. The caller limits the time.
    pub(crate) fn open(&self, address: String) -> ConnectFuture {
        let link = self.link(&address);
        let cluster = self.cluster;
        Box::pin(async move {
            let (relay, path_change) = link.lock().path();
            let guard = ProbeGuard(Some(link));
            let opening = open_on(cluster, relay.as_deref(), &address);
            let stream = path_change.run_until_cancelled(opening).await.ok_or_else(path_changed)??;
            let path_change = Box::pin(path_change.cancelled_owned());
            Ok(Box::new(LinkStream { stream, path_change, _guard: guard }) as _)
        })
    }

    /// Opens the second hop of a relayed connection. Only a failure to do so causes a probe. Otherwise each probe
    /// through this node would cause another one.
    pub(super) fn open_directly(&self, address: String) -> ConnectFuture {
        let mut guard = ProbeGuard(Some(self.link(&address)));
        Box::pin(async move { network::open(&address).await.inspect(|_| guard.disarm()) })
    }

    /// Opens a gRPC connection to a peer address.
    pub async fn connect(self: &Arc<Self>, address: &str) -> Result<Channel, tonic::transport::Error> {
        self.connect_with_window(address, rpc::STREAM_WINDOW).await
    }

    /// The same with a limit on the data that each stream receives before it is read.
    pub(super) async fn connect_with_window(
        self: &Arc<Self>,
        address: &str,
        window_bytes: u32,
    ) -> Result<Channel, tonic::transport::Error> {
        let links = Arc::clone(self);
        rpc::connect_with(
            address,
            self.connect_timeout,
            window_bytes,
            Box::new(move |address| links.open(address)),
        )
        .await
    }

    pub(super) fn state(&self, address: &str) -> LinkState {
        self.link(address).lock().state
    }

    /// Forgets the unused links to other addresses than those of peers.
    pub(super) fn retain(&self, is_peer: impl Fn(&str) -> bool) {
        self.by_address.lock().retain(|address, link| Arc::strong_count(link) > 1 || is_peer(address));
    }

    /// The probe of a link, if one is due. `relays` are the addresses of the nodes that respond directly.
    pub(super) fn due_probe(
        self: &Arc<Self>,
        address: &str,
        is_suspect: bool,
        relays: &[&str],
    ) -> Option<BoxFuture<'static, ()>> {
        let link = self.link(address);
        if !link.lock().begin_probe(is_suspect) {
            return None;
        }
        let relays = relays_to_try(address, link.lock().relay.clone(), relays);
        let links = Arc::clone(self);
        let address = address.to_owned();
        Some(Box::pin(async move {
            let results = join_all(relays.iter().map(|relay| links.accepts(Some(relay), &address))).await;
            let relay = relays.into_iter().zip(results).find_map(|(relay, works)| works.then_some(relay));
            // This comes last. Otherwise a node that starts during the probe would seem to need a relay.
            let is_direct = links.accepts(None, &address).await;
            link.lock().record_probe(&address, is_direct, relay);
            tokio::time::sleep(PROBE_INTERVAL).await;
            link.lock().is_probing = false;
        }))
    }

    /// Whether the process at an address accepts a connection on a path.
    async fn accepts(&self, relay: Option<&str>, address: &str) -> bool {
        let probing = async { probe::send(open_on(self.cluster, relay, address).await?).await };
        matches!(tokio::time::timeout(self.connect_timeout, probing).await, Ok(Ok(())))
    }

    fn link(&self, address: &str) -> Arc<Mutex<Link>> {
        Arc::clone(self.by_address.lock().entry(address.to_owned()).or_default())
    }
}

impl Link {
    fn path(&self) -> (Option<String>, CancellationToken) {
        let end = if self.relay.is_some() { &self.relay_end } else { &self.direct_end };
        (self.relay.clone(), end.child_token())
    }

    fn end_failed_direct_connections(&mut self) {
        if (self.is_suspect || self.failed_probes >= PROBES_TO_LEAVE) && self.relay.is_some() {
            std::mem::take(&mut self.direct_end).cancel();
        }
    }

    fn begin_probe(&mut self, is_suspect: bool) -> bool {
        self.is_suspect = is_suspect;
        self.end_failed_direct_connections();
        let is_due =
            !self.is_probing && (is_suspect || self.has_lost_connection || self.state != LinkState::Direct);
        if is_due {
            self.is_probing = true;
            self.has_lost_connection = false;
        }
        is_due
    }

    /// Chooses the path. `relay` is the first one that worked.
    fn record_probe(&mut self, address: &str, is_direct: bool, relay: Option<String>) {
        self.direct_probes = if is_direct { self.direct_probes.saturating_add(1) } else { 0 };
        self.failed_probes = if is_direct { 0 } else { self.failed_probes.saturating_add(1) };
        if !is_direct && relay.is_none() {
            self.state = LinkState::Down;
            return;
        }
        let keeps_path = relay == self.relay && self.direct_probes < PROBES_TO_RETURN;
        let relay = relay.filter(|_| !is_direct || keeps_path);
        self.state = if relay.is_some() { LinkState::Relayed } else { LinkState::Direct };
        if relay != self.relay {
            if let Some(relay) = &relay {
                tracing::warn!(
                    address,
                    relay,
                    "the link to a node is broken: another node relays the connections"
                );
            } else {
                tracing::info!(address, "the link to a node works again");
            }
            self.relay = relay;
            std::mem::take(&mut self.relay_end).cancel();
            self.end_failed_direct_connections();
        }
    }
}

impl ProbeGuard {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for ProbeGuard {
    fn drop(&mut self) {
        if let Some(link) = &self.0 {
            link.lock().has_lost_connection = true;
        }
    }
}

impl AsyncRead for LinkStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Peers always wait for data, so writes need no check.
        match Pin::new(&mut self.stream).poll_read(context, into) {
            Poll::Pending => self.path_change.as_mut().poll(context).map(|()| Err(path_changed())),
            read @ Poll::Ready(_) => read,
        }
    }
}

impl AsyncWrite for LinkStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// The current relay, and then some of the others.
fn relays_to_try(target: &str, current: Option<String>, all: &[&str]) -> Vec<String> {
    let mut others = all.to_vec();
    others.retain(|other| *other != target && Some(*other) != current.as_deref());
    others.sort_by_cached_key(|_| random::next_u64());
    current.into_iter().chain(others.into_iter().take(RELAYS_PER_PROBE).map(str::to_owned)).collect()
}

async fn open_on(cluster: ClusterId, relay: Option<&str>, address: &str) -> ConnectResult {
    match relay {
        Some(relay) => relay::open(cluster, relay, address).await,
        None => network::open(address).await,
    }
}

fn path_changed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connections to the node take another path now")
}

#[cfg(test)]
mod tests {
    use super::LinkState::{Direct, Down, Relayed};
    use super::*;

    #[test]
    fn direct_connections_stay_until_a_ping_fails() {
        let mut link = Link::default();
        let (_, direct_end) = link.path();
        for (is_direct, relay) in [(false, Some("b")), (true, None), (false, Some("b"))] {
            link.record_probe("a", is_direct, relay.map(str::to_owned));
            link.begin_probe(false);
            assert_eq!(link.path().0.as_deref(), relay);
            assert!(!direct_end.is_cancelled());
        }
        link.begin_probe(true);
        assert!(direct_end.is_cancelled());
    }

    #[test]
    fn direct_connections_end_if_only_pings_pass() {
        let mut link = Link::default();
        let (_, direct_end) = link.path();
        (0..PROBES_TO_LEAVE).for_each(|_| link.record_probe("a", false, Some("b".to_owned())));
        link.begin_probe(false);
        assert!(direct_end.is_cancelled());
    }

    #[test]
    fn connections_are_broken_only_for_a_path_that_works() {
        let mut link = Link { is_suspect: true, ..Link::default() };
        for (case, is_direct, relay, state, breaks) in [
            ("a slow ping", true, Some("b"), Direct, false),
            ("the node is down", false, None, Down, false),
            ("the link is broken", false, Some("b"), Relayed, true),
            ("it works once", true, Some("b"), Relayed, false),
            ("the relay is lost", false, Some("c"), Relayed, true),
            ("the link works again", true, Some("c"), Relayed, false),
            ("for the second time", true, Some("c"), Relayed, false),
            ("for the third time", true, Some("c"), Direct, true),
            ("it breaks again", false, Some("b"), Relayed, true),
            ("only the direct path works", true, None, Direct, true),
        ] {
            let (_, path_change) = link.path();
            link.record_probe("a", is_direct, relay.map(str::to_owned));
            assert_eq!((link.state, path_change.is_cancelled()), (state, breaks), "{case}");
        }
    }
}
