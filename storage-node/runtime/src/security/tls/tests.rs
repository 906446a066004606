use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use proto::v1::credential::Kind;
use proto::v1::{Credential, User};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use state_machine::access::{AccessPolicy, Caller};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::*;

/// A CA that writes certificates to the folders of a node.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Writes a certificate that is valid until this year.
    fn issue(&self, folder: &Path, until_year: i32) -> CertificateDer<'static> {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["peer.trilith".to_owned()]).unwrap();
        params.not_after = date_time_ymd(until_year, 1, 1);
        let certificate = params.signed_by(&key, &self.0).unwrap();
        std::fs::create_dir_all(folder).unwrap();
        std::fs::write(folder.join("ca.crt"), self.0.pem()).unwrap();
        std::fs::write(folder.join("tls.crt"), certificate.pem()).unwrap();
        std::fs::write(folder.join("tls.key"), key.serialize_pem()).unwrap();
        certificate.der().clone()
    }

    /// Connects as a client with a certificate for these names.
    async fn connect_as(&self, address: SocketAddr, names: Vec<SanType>) -> TlsStream<TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "admin");
        params.subject_alt_names = names;
        let certificate = params.signed_by(&key, &self.0).unwrap().der().clone();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let provider = super::certificates::provider();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate], key)
            .unwrap();
        let name = ServerName::try_from("peer.trilith").unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
    }

    /// Connects as a client that trusts this CA.
    async fn connect(&self, address: SocketAddr) -> TlsStream<TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let provider = super::certificates::provider();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from("peer.trilith").unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
    }
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Greets each client before it reads, as HTTP/2 servers do, and returns what the client sends.
async fn serve(tls: Arc<Tls>, listener: TcpListener) {
    loop {
        let mut stream = tls.accept(Box::new(listener.accept().await.unwrap().0));
        tokio::spawn(async move {
            stream.write_all(b"hello ").await?;
            let mut request = [0; 4];
            stream.read_exact(&mut request).await?;
            stream.write_all(&request).await?;
            stream.shutdown().await
        });
    }
}

async fn exchange(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin) -> String {
    stream.write_all(b"ping").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// The first read from the next connection to the peer port.
async fn first_peer_read(tls: &Arc<Tls>, listener: &TcpListener) -> io::Result<u8> {
    tls.accept_peer(Box::new(listener.accept().await?.0)).read_u8().await
}

#[tokio::test]
async fn plain_and_tls_connections_share_a_port() {
    let folder = TempDir::new().unwrap();
    let authority = Authority::new();
    authority.issue(&folder.path().join("clients"), 4000);
    let tls = Tls::open(folder.path(), AccessControl::new(SecurityMode::Open));
    let (listener, address) = listen().await;
    tokio::spawn(serve(tls, listener));

    // These clients send nothing, or only the beginning of a handshake. Others are served meanwhile.
    let _silent = TcpStream::connect(address).await.unwrap();
    let mut slow = TcpStream::connect(address).await.unwrap();
    slow.write_all(&[0x16]).await.unwrap();
    assert_eq!(exchange(TcpStream::connect(address).await.unwrap()).await, "hello ping");
    assert_eq!(exchange(authority.connect(address).await).await, "hello ping");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_has_a_timeout() {
    let folder = TempDir::new().unwrap();
    Authority::new().issue(&folder.path().join("clients"), 4000);
    let tls = Tls::open(folder.path(), AccessControl::new(SecurityMode::Open));
    let (listener, address) = listen().await;
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(&[0x16]).await.unwrap();
    let mut accepted = tls.accept(Box::new(listener.accept().await.unwrap().0));
    assert_eq!(accepted.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn only_usable_certificates_replace_the_current_one() {
    let folder = TempDir::new().unwrap();
    let clients = folder.path().join("clients");
    let authority = Authority::new();
    let first = authority.issue(&clients, 4000);
    let tls = Tls::open(folder.path(), AccessControl::new(SecurityMode::Open));
    let (listener, address) = listen().await;
    tokio::spawn(serve(Arc::clone(&tls), listener));
    let presented = async || {
        tls.reload();
        let stream = authority.connect(address).await;
        stream.get_ref().1.peer_certificates().unwrap()[0].clone()
    };
    assert_eq!(presented().await, first);

    authority.issue(&clients, 2020);
    assert_eq!(presented().await, first, "the new certificate has expired");
    let key = std::fs::read(clients.join("tls.key")).unwrap();
    let second = authority.issue(&clients, 4000);
    let second_key = std::fs::read(clients.join("tls.key")).unwrap();
    std::fs::write(clients.join("tls.key"), key).unwrap();
    assert_eq!(presented().await, first, "the new certificate has another key");
    std::fs::write(clients.join("tls.key"), &second_key[..second_key.len() / 2]).unwrap();
    assert_eq!(presented().await, first, "the new key is incomplete");
    std::fs::write(clients.join("tls.key"), second_key).unwrap();
    assert_eq!(presented().await, second);
}

#[tokio::test]
async fn the_names_in_a_client_certificate_identify_a_user() {
    let folder = TempDir::new().unwrap();
    let nodes = Authority::new();
    let users = Authority::new();
    nodes.issue(&folder.path().join("clients"), 4000);
    let access = AccessControl::new(SecurityMode::Required);
    let identity = |name: &str| Credential { kind: Some(Kind::CertificateName(name.to_owned())) };
    let identities = vec![identity("spiffe://test/ann"), identity("ann.test")];
    let ann = User { name: "ann".to_owned(), identities, ..User::default() };
    let all = Arc::new(BTreeMap::from([("ann".to_owned(), ann)]));
    access.update(AccessPolicy { mode: SecurityMode::Required, users: all, ..AccessPolicy::default() });
    let tls = Tls::open(folder.path(), Arc::clone(&access));
    let (listener, address) = listen().await;
    let connect = async |names: Vec<SanType>| {
        let accept = async {
            let mut stream = tls.accept(Box::new(listener.accept().await.unwrap().0));
            let read = stream.read_u8().await;
            read.map(|_| access.caller_without_secret(stream.transport()).unwrap())
        };
        let send = async {
            let mut stream = nodes.connect_as(address, names).await;
            // A node that rejects the certificate may close the connection first.
            let _ = stream.write_u8(7).await;
            stream
        };
        tokio::join!(accept, send).0
    };
    let uri = || vec![SanType::URI("spiffe://test/ann".try_into().unwrap())];
    assert_eq!(connect(uri()).await.unwrap(), Caller::Anonymous, "no authority for users is declared");

    std::fs::write(folder.path().join("clients/users.crt"), users.0.pem()).unwrap();
    tls.reload();
    assert!(connect(uri()).await.is_err(), "the certificate is from another authority");

    std::fs::write(folder.path().join("clients/users.crt"), nodes.0.pem()).unwrap();
    tls.reload();
    let dns = |name: &str| vec![SanType::DnsName(name.try_into().unwrap())];
    for names in [uri(), dns("Ann.test")] {
        assert!(matches!(connect(names).await.unwrap(), Caller::User(login) if login.name == "ann"));
    }
    assert_eq!(connect(dns("admin")).await.unwrap(), Caller::Anonymous);
    assert_eq!(connect(Vec::new()).await.unwrap(), Caller::Anonymous, "the common name has no meaning");
}

#[tokio::test]
async fn only_certificates_of_the_peers_ca_identify_a_peer() {
    let [folder, other] = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let clients = Authority::new();
    let peers = Authority::new();
    clients.issue(&folder.path().join("clients"), 3000);
    peers.issue(&folder.path().join("peers"), 4000);
    let access = AccessControl::new(SecurityMode::Required);
    let tls = Tls::open(folder.path(), Arc::clone(&access));
    assert_eq!(tls.report().certificate_expires_ms, 32_503_680_000_000, "the first of January 3000");
    let files =
        ["ca.crt", "tls.crt"].map(|file| std::fs::read(folder.path().join("peers").join(file)).unwrap());
    assert_eq!(tls.report().peers_checksum, crc32c::crc32c(&files.concat()));
    let (listener, address) = listen().await;
    let address = address.to_string();
    let send = async |settings| network::open_with(&address, settings).await?.write_u8(7).await;

    let (sent, read) = tokio::join!(send(tls.for_outgoing()), first_peer_read(&tls, &listener));
    sent.unwrap();
    assert_eq!(read.unwrap(), 7);

    // The stranger trusts the peers' CA, but its own certificate is from the clients' CA.
    let stranger = other.path().join("peers");
    clients.issue(&stranger, 4000);
    let trusted = clients.0.pem() + &peers.0.pem();
    std::fs::write(stranger.join("ca.crt"), trusted).unwrap();
    let stranger = Tls::open(other.path(), Arc::clone(&access));
    assert!(stranger.for_outgoing().config.is_some());
    let (_, read) = tokio::join!(send(stranger.for_outgoing()), first_peer_read(&tls, &listener));
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);

    let (_, read) = tokio::join!(send(PeerTls::default()), first_peer_read(&tls, &listener));
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    access.update(AccessPolicy { mode: SecurityMode::Offered, ..AccessPolicy::default() });
    let mut plain = TcpStream::connect(&address).await.unwrap();
    plain.write_u8(7).await.unwrap();
    let mut accepted = tls.accept_peer(Box::new(listener.accept().await.unwrap().0));
    assert_eq!(accepted.read_u8().await.unwrap(), 7);
    let require =
        async { access.update(AccessPolicy { mode: SecurityMode::Required, ..AccessPolicy::default() }) };
    let (read, ()) = tokio::join!(accepted.read_u8(), require);
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    assert_eq!(plain.read(&mut [0]).await.unwrap(), 0, "the connection is closed at once");
}

#[tokio::test]
async fn nodes_without_certificates_are_reached_unless_tls_is_required() {
    let [folder, empty] = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    Authority::new().issue(&folder.path().join("peers"), 4000);
    // This node does not know yet that others may require TLS.
    let access = AccessControl::new(SecurityMode::Open);
    let tls = Tls::open(folder.path(), Arc::clone(&access));
    let other = Tls::open(empty.path(), AccessControl::new(SecurityMode::Open));
    let (listener, address) = listen().await;
    let address = address.to_string();

    let accept_both = async {
        first_peer_read(&other, &listener).await.unwrap_err();
        first_peer_read(&other, &listener).await.unwrap()
    };
    let send = async { network::open_with(&address, tls.for_outgoing()).await?.write_u8(7).await };
    let (sent, read) = tokio::join!(send, accept_both);
    sent.unwrap();
    assert_eq!(read, 7);

    access.update(AccessPolicy { mode: SecurityMode::Required, ..AccessPolicy::default() });
    let send = network::open_with(&address, tls.for_outgoing());
    let (sent, read) = tokio::join!(send, first_peer_read(&other, &listener));
    assert!(sent.is_err() && read.is_err());
    // Without a certificate, this node does not even connect.
    let required = PeerTls { config: None, is_required: true };
    assert!(network::open_with(&address, required).await.is_err());
}
