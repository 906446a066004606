//! Connections to a node through a third one, which copies their bytes.
//!
//! ```text
//!   caller ── greeting │ cluster │ length u16 │ address ─▶ relay ── new connection ─▶ target
//!          ◀─ greeting, once it is connected ──────────────
//! ```
//!
//! Both hops are ordinary connections between peers, each with its own TLS. The second hop is always
//! direct, so there are no loops. A relay repeats nothing: its failure is a broken connection.

use std::io;
use std::time::Duration;

use placement::ClusterId;
use runtime::seams::network::{self, ByteStream, ConnectFuture, ConnectResult};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::transport::PROTOCOL_VERSION;

/// The first bytes of a connection to a relay.
pub(crate) const GREETING: [u8; 8] = [b't', b'r', b'r', b'e', b'l', b'a', b'y', PROTOCOL_VERSION];
/// Further connections are closed, and their callers look for another relay.
const MAX_CONNECTIONS: usize = 512;
/// The buffer for each direction of a connection. Nothing is read until it is written.
const BUFFER_BYTES: usize = 16 << 10;
/// The timeout for the request, the connection to the target, and the first bytes for it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Peers send a keepalive each second. Without this timeout, two lost peers would leave their connection open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Relays the connections of other nodes.
pub(crate) struct Relay {
    cluster: ClusterId,
    permits: Semaphore,
}

impl Relay {
    pub(crate) fn new(cluster: ClusterId) -> Self {
        Self { cluster, permits: Semaphore::new(MAX_CONNECTIONS) }
    }

    /// Serves a connection whose greeting was read, until either side ends. `open` must refuse all but the
    /// addresses of peers: otherwise a caller could reach any server in this node's network.
    pub(crate) async fn serve(
        &self,
        mut caller: Box<dyn ByteStream>,
        open: impl FnOnce(String) -> Option<ConnectFuture>,
    ) -> io::Result<()> {
        let _permit =
            self.permits.try_acquire().map_err(|_| io::Error::other("too many relayed connections"))?;
        let target = timeout(CONNECT_TIMEOUT, self.connect(&mut caller, open)).await??;
        let (from_caller, to_caller) = tokio::io::split(caller);
        let (from_target, to_target) = tokio::io::split(target);
        tokio::select! {
            ended = copy(from_caller, to_target) => ended,
            ended = copy(from_target, to_caller) => ended,
        }
    }

    async fn connect(
        &self,
        caller: &mut Box<dyn ByteStream>,
        open: impl FnOnce(String) -> Option<ConnectFuture>,
    ) -> ConnectResult {
        let mut cluster = [0; 16];
        caller.read_exact(&mut cluster).await?;
        let length = caller.read_u16().await?;
        let mut address = String::new();
        (&mut *caller).take(length.into()).read_to_string(&mut address).await?;
        let opening = if cluster == self.cluster.to_bytes() { open(address) } else { None };
        let mut target =
            opening.ok_or_else(|| io::Error::other("the target is not a node of this cluster"))?.await?;
        caller.write_all(&GREETING).await?;
        caller.flush().await?;
        let mut first = [0; GREETING.len()];
        caller.read_exact(&mut first).await?;
        if first == GREETING {
            return Err(io::Error::other("a connection is relayed only once"));
        }
        target.write_all(&first).await?;
        target.flush().await?;
        Ok(target)
    }
}

/// Opens a connection to the peer address `target` through the node at `relay`. The caller limits the time.
pub(crate) async fn open(cluster: ClusterId, relay: &str, target: &str) -> ConnectResult {
    let length = u16::try_from(target.len()).map_err(io::Error::other)?;
    let request = [&GREETING[..], &cluster.to_bytes(), &length.to_be_bytes(), target.as_bytes()].concat();
    let mut stream = network::open(relay).await?;
    stream.write_all(&request).await?;
    stream.flush().await?;
    let mut reply = [0; GREETING.len()];
    if stream.read_exact(&mut reply).await.is_err() || reply != GREETING {
        return Err(io::Error::other(format!("{relay} does not relay the connection")));
    }
    Ok(stream)
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    loop {
        let step = async {
            buffer.clear();
            from.read_buf(&mut buffer).await?;
            to.write_all(&buffer).await?;
            to.flush().await
        };
        timeout(IDLE_TIMEOUT, step).await??;
        if buffer.is_empty() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::{FutureExt as _, StreamExt as _};

    use super::*;
    use crate::testing::node::cluster;
    use crate::testing::simulated;

    /// Starts a relay that has one peer, and returns its address.
    fn start_relay(peer: String) -> String {
        let (address, mut incoming) = simulated::listen();
        let relay = Arc::new(Relay::new(cluster()));
        tokio::spawn(async move {
            while let Some(Ok(mut caller)) = incoming.next().await {
                caller.read_exact(&mut [0; GREETING.len()]).await.unwrap();
                let relay = Arc::clone(&relay);
                let peer = peer.clone();
                tokio::spawn(async move {
                    relay
                        .serve(Box::new(caller), |address| {
                            (address == peer).then(|| async move { network::open(&address).await }.boxed())
                        })
                        .await
                });
            }
        });
        address
    }

    #[tokio::test]
    async fn bytes_pass_in_both_directions_until_one_side_ends() {
        simulated::begin();
        let (address, mut incoming) = simulated::listen();
        let mut caller = open(cluster(), &start_relay(address.clone()), &address).await.unwrap();
        let mut target = incoming.next().await.unwrap().unwrap();
        caller.write_u64(7).await.unwrap();
        assert_eq!(target.read_u64().await.unwrap(), 7);
        let sent: Vec<u8> = (0..251).cycle().take(3 * BUFFER_BYTES + 1).collect();
        target.write_all(&sent).await.unwrap();
        drop(target);
        let mut received = Vec::new();
        timeout(IDLE_TIMEOUT / 2, caller.read_to_end(&mut received)).await.unwrap().unwrap();
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn a_connection_is_relayed_only_once() {
        simulated::begin();
        let (address, mut incoming) = simulated::listen();
        let mut caller = open(cluster(), &start_relay(address.clone()), &address).await.unwrap();
        caller.write_all(&GREETING).await.unwrap();
        assert!(incoming.next().await.unwrap().unwrap().read_u8().await.is_err());
    }

    #[tokio::test]
    async fn only_peers_of_the_same_cluster_are_reached() {
        simulated::begin();
        let (peer, mut to_peer) = simulated::listen();
        let (other, mut to_other) = simulated::listen();
        let relay = start_relay(peer.clone());
        assert!(open(cluster(), &relay, &other).await.is_err());
        assert!(open(ClusterId::default(), &relay, &peer).await.is_err());
        assert!(to_peer.next().now_or_never().is_none() && to_other.next().now_or_never().is_none());
    }

    #[tokio::test]
    async fn connections_are_limited_and_silent_ones_end() {
        simulated::begin();
        let (address, mut incoming) = simulated::listen();
        let relay = start_relay(address.clone());
        let mut silent = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            let mut caller = open(cluster(), &relay, &address).await.unwrap();
            caller.write_u64(7).await.unwrap();
            silent.push((caller, incoming.next().await));
        }
        assert!(open(cluster(), &relay, &address).await.is_err());
        tokio::time::sleep(IDLE_TIMEOUT * 2).await;
        assert!(open(cluster(), &relay, &address).await.is_ok());
    }
}
