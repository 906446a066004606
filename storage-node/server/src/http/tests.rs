use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use state_machine::access::SecurityMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;
use crate::node_for_tests::{self, SECRET, USER, tls_without_certificates};

#[derive(Default)]
struct Readiness(AtomicBool);

impl Health for Readiness {
    fn ready(&self) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) { Ok(()) } else { Err("this node is in no cluster yet".to_owned()) }
    }
}

struct Server {
    address: SocketAddr,
    health: Arc<Readiness>,
    access: Arc<AccessControl>,
    shutdown: Shutdown,
    serving: JoinHandle<()>,
}

impl Server {
    async fn open() -> Self {
        Self::open_until(SHUTDOWN_TIMEOUT).await
    }

    async fn open_until(last_answers: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let health = Arc::new(Readiness::default());
        let shutdown = Shutdown::default();
        let access = AccessControl::new(SecurityMode::Open);
        let router =
            router(Arc::clone(&health) as Arc<dyn Health>, Arc::new(Metrics::new()), Arc::default(), &access);
        let routers = Routers { admitted: router.clone().route("/more", get(livez)), probes: router };
        let connections = Connections::new(3, 1 << 20);
        let allowed = AllowedHosts::parse(&["kv.example.com".to_owned()]).unwrap();
        let listener = Listener::Tcp(Box::new(listener), tls_without_certificates());
        let serving = serve_until(listener, routers, allowed, connections, shutdown.clone(), last_answers);
        let serving = tokio::spawn(serving);
        Self { address, health, access, shutdown, serving }
    }

    async fn get(&self, path: &str) -> String {
        self.get_from("node", path).await
    }

    async fn get_from(&self, host: &str, path: &str) -> String {
        self.get_with(path, &format!("Host: {host}")).await
    }

    async fn get_as(&self, user: &str, secret: &str, path: &str) -> String {
        let credentials = BASE64_STANDARD.encode(format!("{user}:{secret}"));
        self.get_with(path, &format!("Host: node\r\nAuthorization: Basic {credentials}")).await
    }

    async fn get_with(&self, path: &str, headers: &str) -> String {
        let mut connection = TcpStream::connect(self.address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        connection.read_to_string(&mut response).await.unwrap();
        response
    }
}

#[tokio::test]
async fn a_node_that_has_not_joined_is_alive_but_not_ready() {
    let server = Server::open().await;
    assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 OK"));
    let response = server.get("/readyz").await;
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("in no cluster yet"), "{response}");

    server.health.0.store(true, Ordering::Relaxed);
    assert!(server.get("/readyz").await.starts_with("HTTP/1.1 200 OK"));
}

#[tokio::test]
async fn the_names_of_spring_boot_lead_to_the_same() {
    let server = Server::open().await;
    assert!(server.get("/actuator/health").await.starts_with("HTTP/1.1 503"));
    server.health.0.store(true, Ordering::Relaxed);
    assert!(server.get("/actuator/health").await.starts_with("HTTP/1.1 200 OK"));
    assert!(server.get("/actuator/metrics").await.contains("\ntrilith_operations_in_flight{"));
    let info = server.get("/actuator/info").await;
    assert!(info.contains("location: /api/v1/cluster/status"), "{info}");
    node_for_tests::add_user(&server.access);
    assert!(server.get("/actuator/health").await.starts_with("HTTP/1.1 200 OK"));
    assert!(server.get("/actuator/metrics").await.starts_with("HTTP/1.1 401"));
}

#[tokio::test]
async fn metrics_have_the_format_of_prometheus() {
    let server = Server::open().await;
    let response = server.get("/metrics").await;
    assert!(response.contains("content-type: text/plain; version=0.0.4; charset=utf-8"), "{response}");
    assert!(response.contains("\ntrilith_operations_in_flight{protocol=\"grpc\"} 0\n"), "{response}");
    assert!(server.get("/nothing").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn once_security_is_required_only_probes_need_no_user() {
    let server = Server::open().await;
    assert!(server.get("/metrics").await.starts_with("HTTP/1.1 200 OK"));
    node_for_tests::add_user(&server.access);
    assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 OK"));
    let anonymous = server.get("/metrics").await;
    assert!(anonymous.starts_with("HTTP/1.1 401"), "{anonymous}");
    assert!(anonymous.contains("www-authenticate: Basic realm=\"Trilith\""), "{anonymous}");
    let browser = server.get_with("/metrics", "Host: node\r\nSec-Fetch-Mode: cors").await;
    assert!(browser.starts_with("HTTP/1.1 401") && !browser.contains("www-authenticate"), "{browser}");
    assert!(server.get_as(USER, "wrong", "/metrics").await.starts_with("HTTP/1.1 401"));
    assert!(server.get_as(USER, SECRET, "/metrics").await.starts_with("HTTP/1.1 200 OK"));
    node_for_tests::drop_users(&server.access);
    assert!(server.get_as(USER, SECRET, "/metrics").await.starts_with("HTTP/1.1 401"));
}

#[tokio::test]
async fn no_path_is_served_to_foreign_host_names() {
    let server = Server::open().await;
    for path in ["/livez", "/metrics", "/nothing"] {
        let response = server.get_from("evil.example:7402", path).await;
        assert!(
            response.starts_with("HTTP/1.1 421") && response.contains("allowed_hosts"),
            "{path}: {response}"
        );
    }
    assert!(server.get_from("kv.example.com", "/livez").await.starts_with("HTTP/1.1 200 OK"));
}

#[tokio::test]
async fn headers_over_the_limit_are_rejected_before_they_end() {
    let server = Server::open().await;
    // A key of 4 KiB, percent-encoded.
    assert!(server.get(&format!("/livez?{}", "%20".repeat(4 << 10))).await.starts_with("HTTP/1.1 200 OK"));
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    let mut headers = b"GET /livez HTTP/1.1\r\nHost: node\r\nX-Long: ".to_vec();
    headers.resize(32 << 10, b'x');
    connection.write_all(&headers).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 431"), "{response}");
}

#[tokio::test]
async fn an_incomplete_request_does_not_delay_the_shutdown() {
    let server = Server::open_until(Duration::from_millis(20)).await;
    let mut half = TcpStream::connect(server.address).await.unwrap();
    half.write_all(b"GET /livez HT").await.unwrap();
    // A response on another connection shows that the server has accepted the half request too.
    server.get("/livez").await;
    server.shutdown.stop.cancel();
    server.serving.await.unwrap();
}

/// A client that sends one request after the other never finds its connection closed.
#[tokio::test]
async fn a_node_that_leaves_ends_a_connection_with_a_response() {
    let server = Server::open().await;
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    let request = b"GET /livez HTTP/1.1\r\nHost: node\r\n\r\n";
    connection.write_all(request).await.unwrap();
    let mut first = Vec::new();
    while !first.ends_with(b"ok\n") {
        assert!(connection.read_buf(&mut first).await.unwrap() > 0);
    }
    server.shutdown.leaving.cancel();
    connection.write_all(request).await.unwrap();
    let mut last = String::new();
    connection.read_to_string(&mut last).await.unwrap();
    assert!(last.starts_with("HTTP/1.1 200 OK") && last.contains("connection: close"), "{last}");
    assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 OK"), "new connections are served");
}

#[tokio::test]
async fn the_listener_closes_on_shutdown() {
    let server = Server::open().await;
    server.get("/livez").await;
    server.shutdown.stop.cancel();
    server.serving.await.unwrap();
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn connections_over_the_limit_are_rejected_except_for_probes() {
    let server = Server::open().await;
    let mut held = Vec::new();
    for _ in 0..2 {
        let mut connection = TcpStream::connect(server.address).await.unwrap();
        connection.write_all(b"GET /livez HTTP/1.1\r\nHost: node\r\n\r\n").await.unwrap();
        // The connection is admitted once the response begins.
        connection.read_u8().await.unwrap();
        held.push(connection);
    }
    let response = server.get("/more").await;
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("retry-after: 1"), "{response}");
    assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 OK"));
    // Silent connections do not block the probes for long.
    let mut silent = Vec::new();
    for _ in 0..MAX_PROBES_OVER_LIMIT {
        silent.push(TcpStream::connect(server.address).await.unwrap());
    }
    // The first byte shows that the client does not use TLS.
    let mut rejected = TcpStream::connect(server.address).await.unwrap();
    rejected.write_all(b"G").await.unwrap();
    let mut response = [0; 12];
    rejected.read_exact(&mut response).await.unwrap();
    assert_eq!(&response, b"HTTP/1.1 503");
    for mut one in silent {
        let _ = one.read_to_end(&mut Vec::new()).await;
    }
    assert!(server.get("/livez").await.starts_with("HTTP/1.1 200 OK"));
}
