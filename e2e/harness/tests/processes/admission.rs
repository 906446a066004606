//! The rules of admission hold for each protocol.
//!
//! ```text
//!   memory   the pools add up to the limit, and hold ordinary requests
//!   rates    no form of a request escapes a rate limit
//!   shares   one user cannot take all memory, read snapshots or connections
//!   writes   one user cannot take all retry records or all time of a partition
//! ```

use anyhow::ensure;
use e2e::cluster::security::{Certificates, User};
use e2e::curl::{HttpResponse, curl_with};
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, TIMEOUT};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

mod memory;
mod rates;
mod shares;
mod writes;

const MIB: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Protocol {
    Grpc,
    Rest,
    Redis,
    Text,
}

/// A single node with 512 MiB that requires security. Its clients retry nothing.
struct Node {
    cluster: Cluster,
    _certificates: Certificates,
    failures: Vec<String>,
}

impl Node {
    async fn start(arguments: &[&str]) -> anyhow::Result<Self> {
        let certificates = Certificates::create().await?;
        let arguments = arguments.iter().chain(&["--memory=512MiB"]).map(ToString::to_string);
        let arguments = arguments.chain(certificates.arguments()).collect();
        let options = ClusterOptions { nodes: 1, partitions: 1, arguments, ..ClusterOptions::default() };
        let mut cluster = Cluster::form(options).await?;
        cluster.set_security("required").await?;
        Ok(Self { cluster, _certificates: certificates, failures: Vec::new() })
    }

    async fn trilith(&self, arguments: &[&str]) -> anyhow::Result<()> {
        self.cluster.trilith_as_owner(arguments).await?.success().map(drop)
    }

    async fn writer(&self, name: &str) -> anyhow::Result<User> {
        self.cluster.create_user(name, &["--role=writer"]).await
    }

    async fn redis(&self, user: &User, table: &str) -> anyhow::Result<Connection> {
        Connection::open_as(self.cluster.redis_address(0)?, user, table).await
    }

    /// Sends a request with a JSON body to a path below `/api/v1/`.
    async fn rest(&self, user: &User, method: &str, path: &str, body: &str) -> anyhow::Result<HttpResponse> {
        self.rest_with(user, &["-X", method], path, body).await
    }

    /// The same with these arguments of curl.
    async fn rest_with(
        &self,
        user: &User,
        more: &[&str],
        path: &str,
        body: &str,
    ) -> anyhow::Result<HttpResponse> {
        let url = format!("http://{}/api/v1/{path}", self.cluster.http_address(0)?);
        let header = format!("Authorization: {}", user.authorization());
        let seconds = TIMEOUT.as_secs().to_string();
        let arguments = ["-H", &header, "--max-time", &seconds, "--data-binary", "@-", &url];
        curl_with(&[more, &arguments].concat(), body.as_bytes()).await
    }

    /// Sends lines of the text protocol, and returns their responses up to the first error.
    async fn text(&self, user: &User, lines: &str) -> anyhow::Result<String> {
        let mut stream = BufReader::new(TcpStream::connect(self.cluster.text_address(0)?).await?);
        let mut exchange = async |lines: &str| {
            stream.write_all(lines.as_bytes()).await?;
            let mut responses = String::new();
            for _ in lines.lines() {
                ensure!(stream.read_line(&mut responses).await? > 0, "the connection was closed");
                if responses.contains("ERROR|") {
                    break;
                }
            }
            Ok(responses)
        };
        let login = timeout(TIMEOUT, exchange(&format!("AUTH|{}|{}\n", user.name, user.secret))).await??;
        ensure!(login == "OK\n", "AUTH returned {login}");
        timeout(TIMEOUT, exchange(lines)).await?
    }

    /// Keeps the failure of a case, so that [`Node::finish`] reports all together.
    fn record(&mut self, case: impl std::fmt::Debug, result: anyhow::Result<()>) {
        self.failures.extend(result.err().map(|error| format!("{case:?}: {error:#}")));
    }

    fn finish(self) -> anyhow::Result<()> {
        ensure!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        self.cluster.finish()
    }
}
