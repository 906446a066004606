//! TLS for clients and between nodes.
//!
//! ```text
//!   certificates ─▶ Folder ─▶ configurations of rustls ─┬▶ ServerStream       connections to this node
//!    (files)       (every 2 s)                          └▶ seams::network     connections to other nodes
//! ```
//!
//! Plain and TLS connections share a port: the first byte decides. New certificates apply to new
//! connections.

pub mod certificates;
mod server_stream;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::v1::SecurityReport;
use state_machine::access::SecurityMode;

use self::certificates::{Folder, load_for_clients, load_for_peers};
pub use self::server_stream::ServerStream;
use super::access::AccessControl;
use crate::seams::network::{self, PeerTls, Socket};
use crate::seams::threads;

/// The interval at which the files are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The certificates of a node.
pub struct Tls {
    access: Arc<AccessControl>,
    clients: Folder,
    peers: Folder,
}

/// Who connects to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Audience {
    Clients,
    /// Other nodes and the operator. They need a certificate of the peers' CA.
    Peers,
}

impl Tls {
    /// Reads the certificates in this folder, and follows their changes. All connections of this
    /// process to other nodes use them.
    pub fn start(folder: &Path, access: Arc<AccessControl>) -> Arc<Self> {
        let tls = Self::open(folder, access);
        let current = Arc::clone(&tls);
        network::set_tls(move || current.for_outgoing());
        let reloaded = Arc::clone(&tls);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                let tls = Arc::clone(&reloaded);
                threads::blocking(move || tls.reload()).await;
            }
        });
        tls
    }

    fn open(folder: &Path, access: Arc<AccessControl>) -> Arc<Self> {
        let clients = Folder::new(folder.join("clients"), load_for_clients);
        let peers = Folder::new(folder.join("peers"), load_for_peers);
        let tls = Arc::new(Self { access, clients, peers });
        tls.reload();
        tls
    }

    fn reload(&self) {
        self.clients.reload();
        self.peers.reload();
    }

    /// The access control of the node.
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.access
    }

    /// The certificates of the node. If it lacks those for clients or for peers, it reports no expiry,
    /// because it could not require TLS.
    pub fn report(&self) -> SecurityReport {
        let clients = self.clients.current();
        let peers = self.peers.current();
        let peers_checksum = peers.as_ref().map_or(0, |peers| peers.checksum);
        let certificate_expires_ms =
            clients.zip(peers).map_or(0, |(clients, peers)| clients.expires_ms.min(peers.expires_ms));
        SecurityReport { certificate_expires_ms, peers_checksum, ..SecurityReport::default() }
    }

    /// Accepts a connection of a client, with or without TLS. The handshake is part of the first
    /// read or write.
    pub fn accept(self: &Arc<Self>, stream: Box<dyn Socket>) -> ServerStream {
        ServerStream::new(Arc::clone(self), Audience::Clients, stream)
    }

    /// Accepts a connection of another node. If security is required, it must use TLS, even from
    /// this machine: a peer has all rights.
    pub fn accept_peer(self: &Arc<Self>, stream: Box<dyn Socket>) -> ServerStream {
        ServerStream::new(Arc::clone(self), Audience::Peers, stream)
    }

    /// Whether this node may relay the connection of a peer. It must not lend its certificate to one without
    /// TLS: the target may require security already.
    pub fn may_relay(&self, caller: &ServerStream) -> bool {
        caller.transport().is_encrypted() || self.for_outgoing().config.is_none()
    }

    /// How to connect to other nodes now. A node with certificates uses them in every mode. It may
    /// not know yet that the others require TLS, and learns the mode only from them.
    fn for_outgoing(&self) -> PeerTls {
        PeerTls {
            config: self.peers.current().and_then(|certificates| certificates.client.clone()),
            is_required: self.access.policy().mode == SecurityMode::Required,
        }
    }
}
