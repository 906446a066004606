//! Tests of several nodes in one process, with real connections.

use std::io::ErrorKind;
use std::net::TcpListener as StdListener;
use std::sync::Arc;
use std::time::Duration;

use instance::{Environment, Node, PeerService};
use peer_network::rpc;
use placement::Revision;
use proto::Code;
use proto::v1::Addresses;
use runtime::config::{self, Settings, ThisMachine};
use runtime::seams::clock;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::connection::limit_connections;
use crate::connections::Connections;

/// Longer than any step of these tests takes on a busy machine.
const DEADLINE: Duration = Duration::from_mins(4);

/// Starts a node. Its advertised gRPC address differs from its listen address.
async fn start(name: &str, folder: &TempDir) -> (Arc<Node>, String) {
    let settings = Settings {
        data: Some(folder.path().to_owned()),
        name: Some(name.to_owned()),
        min_free_disk_percent: Some(0),
        ..Settings::default()
    };
    let config = config::validate(settings, &ThisMachine).unwrap();
    let public = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = public.local_addr().unwrap().to_string();
    let addresses = Addresses {
        grpc: format!("{name}.example:7400"),
        peer: peers.local_addr().unwrap().to_string(),
        ..Addresses::default()
    };
    let node = Node::start(config, addresses, clock::now(), Environment::default()).await.unwrap();
    let peer_service = PeerService::new(Arc::clone(&node));
    let peer_connections = peer_service.clone().accept(Box::new(peers));
    let peers = rpc::server().add_service(rpc::service(peer_service));
    tokio::spawn(peers.serve_with_incoming(peer_connections));
    let incoming = limit_connections(Box::new(public), Connections::new(100, 1 << 20), Arc::clone(&node.tls));
    tokio::spawn(super::serve_clients(&node, Routes::default(), incoming, CancellationToken::new()));
    (node, address)
}

/// Waits until a node has the map of its cluster.
async fn await_map(node: &Node) {
    let mut map = node.member().unwrap().router.watch_map();
    let known = map.wait_for(|map| map.revision() > Revision(0));
    drop(tokio::time::timeout(DEADLINE, known).await.unwrap().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_does_not_connect_to_the_address_of_a_join_request() {
    let folders = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let (first, address) = start("first", &folders[0]).await;
    first.init(None).await.unwrap();
    await_map(&first).await;
    let (second, _) = start("second", &folders[1]).await;
    assert!(!second.join(&address, DEADLINE).await.unwrap().already);
    assert!(second.join(&address, DEADLINE).await.unwrap().already, "the same address again");
    await_map(&second).await;
    let advertised = second.join(&first.addresses.grpc, DEADLINE).await.unwrap();
    assert!(advertised.already, "an advertised address");

    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let error = second.join(&address, DEADLINE).await.unwrap_err();
    assert_eq!(error.code, Code::FailedPrecondition as i32, "{error:?}");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "the node has connected");
    second.stop().await;
    first.stop().await;
}
