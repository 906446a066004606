//! Another user writes and reads its own table, with each protocol at each node. It retries nothing.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::security::User;
use e2e::http_connection::HttpConnection;
use e2e::redis::{self, Reply};
use e2e::{Scenario, TIMEOUT};
use proto::v1::kv_client::KvClient;
use proto::v1::{GetRequest, PutRequest};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::{NODES, Target};

pub const TABLE: &str = "bystander";
const PAUSE: Duration = Duration::from_millis(50);
/// A connection writes and reads this many keys. It is then replaced, so that logins are tested too.
const KEYS: usize = 20;

pub struct Bystander {
    stop: CancellationToken,
    clients: JoinSet<Client>,
}

struct Client {
    name: String,
    protocol: Protocol,
    address: SocketAddr,
    user: User,
    latencies: Vec<Duration>,
    failures: Vec<anyhow::Error>,
}

enum Protocol {
    Grpc,
    Rest,
    Redis,
}

enum Connection {
    Grpc(KvClient<Channel>),
    Rest(HttpConnection),
    Redis(redis::Connection),
}

impl Bystander {
    pub fn start(target: &Target) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let mut clients = JoinSet::new();
        for node in 0..NODES {
            for (name, protocol, address) in [
                ("gRPC", Protocol::Grpc, target.cluster.endpoint(node)?.parse()?),
                ("REST", Protocol::Rest, target.cluster.http_address(node)?),
                ("Redis", Protocol::Redis, target.cluster.redis_address(node)?),
            ] {
                let client = Client {
                    name: format!("{name} at node {node}"),
                    protocol,
                    address,
                    user: target.bystander.clone(),
                    latencies: Vec::new(),
                    failures: Vec::new(),
                };
                clients.spawn(client.run(stop.clone()));
            }
        }
        Ok(Self { stop, clients })
    }

    /// Waits for the requests in flight, logs the latencies, and returns the failures.
    pub async fn finish(mut self, scenario: &Scenario) -> anyhow::Result<Vec<String>> {
        self.stop.cancel();
        let mut violations = Vec::new();
        let mut all = Vec::new();
        while let Some(client) = self.clients.join_next().await {
            let Client { name, mut latencies, failures, .. } = client?;
            scenario.log(format_args!("bystander, {name}: {}", summary(&mut latencies)));
            if let Some(first) = failures.first() {
                violations.push(format!("bystander, {name}: {} failures, first {first:#}", failures.len()));
            }
            all.extend(latencies);
        }
        scenario.log(format_args!("bystander: {}", summary(&mut all)));
        Ok(violations)
    }
}

impl Client {
    async fn run(mut self, stop: CancellationToken) -> Self {
        while !stop.is_cancelled() {
            if let Err(error) = self.use_connection(&stop).await {
                self.failures.push(error);
                sleep(PAUSE).await;
            }
        }
        self
    }

    async fn use_connection(&mut self, stop: &CancellationToken) -> anyhow::Result<()> {
        let mut connection = match self.protocol {
            Protocol::Grpc => Connection::Grpc(KvClient::new(
                Channel::from_shared(format!("http://{}", self.address))?.connect().await?,
            )),
            Protocol::Rest => Connection::Rest(HttpConnection::open(self.address).await?),
            Protocol::Redis => {
                Connection::Redis(redis::Connection::open_as(self.address, &self.user, TABLE).await?)
            }
        };
        for key in (0..KEYS).take_while(|_| !stop.is_cancelled()) {
            let key = format!("{}-{key}", self.name.replace(' ', "-"));
            let value = format!("value-{}.", self.latencies.len());
            self.latencies.push(measure(connection.put(&self.user, &key, &value)).await?);
            self.latencies.push(measure(connection.check(&self.user, &key, &value)).await?);
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

impl Connection {
    async fn put(&mut self, user: &User, key: &str, value: &str) -> anyhow::Result<()> {
        match self {
            Self::Grpc(client) => {
                let put = PutRequest {
                    table: TABLE.to_owned(),
                    key: key.to_owned().into(),
                    value: value.to_owned().into(),
                    ..Default::default()
                };
                client.put(user.request(put)?).await?;
            }
            Self::Rest(connection) => {
                let head = user.http_head(&format!("PUT /api/v1/tables/{TABLE}/kv/{key}"), value.len());
                let (head, body) = connection.exchange(&(head + value)).await?;
                ensure!(head.starts_with("HTTP/1.1 20"), "PUT returned {body}");
            }
            Self::Redis(connection) => {
                connection.run(&["SET", key, value]).await?;
            }
        }
        Ok(())
    }

    async fn check(&mut self, user: &User, key: &str, value: &str) -> anyhow::Result<()> {
        match self {
            Self::Grpc(client) => {
                let get =
                    GetRequest { table: TABLE.to_owned(), key: key.to_owned().into(), ..Default::default() };
                let item = client.get(user.request(get)?).await?.into_inner().item;
                ensure!(item.as_ref().is_some_and(|item| item.value == value), "Get returned {item:?}");
            }
            Self::Rest(connection) => {
                let head = user.http_head(&format!("GET /api/v1/tables/{TABLE}/kv/{key}"), 0);
                let (_, body) = connection.exchange(&head).await?;
                ensure!(body.contains(value), "GET returned {body}");
            }
            Self::Redis(connection) => {
                let reply = connection.run(&["GET", key]).await?;
                ensure!(reply == Reply::Bulk(Some(value.into())), "GET returned {reply}");
            }
        }
        Ok(())
    }
}

async fn measure(request: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<Duration> {
    let start = Instant::now();
    timeout(TIMEOUT, request).await??;
    Ok(start.elapsed())
}

fn summary(latencies: &mut [Duration]) -> String {
    latencies.sort_unstable();
    let Some(max) = latencies.last() else { return "no request succeeded".to_owned() };
    let count = latencies.len();
    let p50 = latencies[count / 2];
    let p99 = latencies[count * 99 / 100];
    format!("{count} requests, p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}")
}
