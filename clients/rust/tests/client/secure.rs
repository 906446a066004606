//! Tests of connections over Unix sockets and TLS to real gRPC servers.

#![expect(clippy::unwrap_used, reason = "a test fails where its scripted cluster does")]

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use scripted::{Cluster, Step, quick};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio_rustls::TlsAcceptor;
use trilith_client::{Client, ConnectErrorKind, Error, Options, PutOptions, Tls};

/// Forwards a connection to a node.
async fn forward(mut client: impl AsyncRead + AsyncWrite + Unpin, node: String) {
    let mut node = TcpStream::connect(node).await.unwrap();
    // This fails if the client closes its connection first.
    let _ = copy_bidirectional(&mut client, &mut node).await;
}

#[tokio::test]
async fn a_client_on_a_socket_stays_there() {
    let cluster = Cluster::of(2).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("admin.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let node = cluster.nodes[0].address();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(forward(stream, node.clone()));
        }
    });
    cluster.nodes[0].script([Step::not_leader(Some(&cluster.nodes[1]))]);

    let client = Client::connect(vec![format!("unix:{}", path.display())], quick()).await.unwrap();
    assert!(client.table("").put("k", "v", PutOptions::default()).await.unwrap().applied);
    assert!(cluster.nodes[1].received().is_empty(), "the rights of the socket do not apply there");
}

#[tokio::test]
async fn a_client_verifies_the_certificate_of_a_node() {
    let cluster = Cluster::of(1).await;
    let generate = || rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let own = generate();
    let other = generate();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange: see docs/operating/security.md")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let certificates = vec![own.cert.der().clone()];
    let key = PrivateKeyDer::from(own.signing_key);
    let mut config = config.with_no_client_auth().with_single_cert(certificates, key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let node = cluster.nodes[0].address();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                tokio::spawn(forward(stream, node.clone()));
            }
        }
    });

    let folder = tempfile::tempdir().unwrap();
    let ca = folder.path().join("ca.crt");
    let options = Options { tls: Some(Tls::Ca(ca.clone())), watch_map: false, ..quick() };
    let connect = |host: &str| Client::connect(vec![format!("{host}:{port}")], options.clone());
    let error_kind = async |host| match connect(host).await {
        Err(Error::Unreachable { kind, .. }) => kind,
        other => panic!("{other:?}"),
    };
    std::fs::write(&ca, "").unwrap();
    assert_eq!(error_kind("localhost").await, ConnectErrorKind::UnusableFile);
    std::fs::write(&ca, other.cert.pem()).unwrap();
    assert_eq!(error_kind("localhost").await, ConnectErrorKind::Untrusted);
    std::fs::write(&ca, own.cert.pem()).unwrap();
    assert_eq!(error_kind("127.0.0.1").await, ConnectErrorKind::WrongName);
    let table = connect("localhost").await.unwrap().table("");
    assert!(table.put("k", "v", PutOptions::default()).await.unwrap().applied);
}
