//! Tests metrics and their history, traces and slow operations. All metrics that the chart's dashboard and
//! alerts use must exist.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use proto::v1::{PutRequest, TopRequest, TopRow, TopUsage};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

/// The id of the caller's span.
const CALLER: &str = "b7ad6b7169203331";

const CHART_FILES: [&str; 2] = ["trilith.json", "alerts.yaml"];

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_of_the_dashboard_and_the_alerts_exists() -> anyhow::Result<()> {
    let scenario = Scenario::start("observability")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let http = cluster.http_address(0)?;
    // Metrics per table exist after the first operation on a table.
    let put = curl(&[&format!("http://{http}/api/v1/kv/a"), "-X", "PUT", "-d", r#"{"value":1}"#]).await?;
    ensure!(put.status == 200 || put.status == 201, "a put failed: {put:?}");
    let page = curl(&[&format!("http://{http}/metrics")]).await?;
    let text = String::from_utf8(page.body.clone()).context("the metrics are not text")?;
    let published: BTreeSet<&str> = names(&text);

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/trilith/dashboards");
    for file in CHART_FILES {
        let shown = std::fs::read_to_string(folder.join(file)).context(file)?;
        let used = names(&shown);
        ensure!(used.len() > 5, "{file} uses hardly any metric: {used:?}");
        let missing: Vec<_> = used.difference(&published).collect();
        ensure!(missing.is_empty(), "{file} uses unknown metrics: {missing:?}");
    }
    scenario.log(format_args!(
        "{} metrics exist, including all of the dashboard and the alerts",
        published.len()
    ));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn top_names_a_hot_key_large_values_and_a_slow_script_on_any_node() -> anyhow::Result<()> {
    let _scenario = Scenario::start("top")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let mut connections = Vec::new();
    for node in cluster.running() {
        connections.push(Connection::open(cluster.redis_address(node)?).await?);
    }
    let rest = format!("http://{}/api/v1/kv/rest", cluster.http_address(1)?);
    let first = |rows: &[TopRow], by: fn(TopUsage) -> f64| {
        let value = |row: &&TopRow| by(row.usage.unwrap_or_default());
        rows.iter().max_by(|one, other| value(one).total_cmp(&value(other))).cloned().unwrap_or_default()
    };
    // On a slow machine, the first requests may have left the sample.
    until("each cause is the first of its list", async || {
        for redis in &mut connections {
            redis.pipeline("GET hot\r\n".repeat(20).as_bytes(), 20).await?;
            redis
                .run(&["EVAL", "for n = 1, 5e5 do end redis.call('SET', 'script', 1)", "1", "script"])
                .await?;
        }
        let put = PutRequest { key: "large".into(), value: vec![0; 100_000].into(), ..PutRequest::default() };
        cluster.kv_at(2)?.put(put).await?;
        curl(&[&rest, "-X", "PUT", "-d", r#"{"value":1}"#]).await?;

        let top = cluster.client()?.admin().top(TopRequest::default()).await?;
        ensure!(top.nodes.len() == 3 && top.nodes.iter().all(|node| node.calls > 0.0), "{:?}", top.nodes);
        ensure!(first(&top.keys, |usage| usage.calls).key == Some("hot".into()), "{:?}", top.keys);
        ensure!(first(&top.keys, |usage| usage.bytes).key == Some("large".into()), "{:?}", top.keys);
        let slowest = first(&top.operations, |usage| usage.execution_seconds);
        ensure!(slowest.operation == "EVAL" && slowest.script.len() == 40, "{:?}", top.operations);
        ensure!(
            first(&top.clients, |usage| usage.bytes).client_name.starts_with("tonic/"),
            "{:?}",
            top.clients
        );
        ensure!(
            top.clients.iter().any(|client| client.client_name.starts_with("curl/")),
            "{:?}",
            top.clients
        );
        Ok(())
    })
    .await?;
    let metrics = curl(&[&format!("http://{}/metrics", cluster.http_address(0)?)]).await?.text();
    ensure!(!metrics.contains("\"hot\""), "a key is in the metrics");
    cluster.finish()
}

/// The names of metrics in a text, those of histograms with their suffixes.
fn names(text: &str) -> BTreeSet<&str> {
    let begins = text.match_indices("trilith_").map(|(at, _)| at);
    let whole = |at: usize| {
        let rest = text.get(at..).unwrap_or_default();
        let end = rest.find(|c: char| !c.is_ascii_lowercase() && c != '_').unwrap_or(rest.len());
        rest.get(..end).unwrap_or_default()
    };
    begins.map(whole).filter(|name| !name.starts_with("trilith_operator_")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_that_handle_an_operation_add_spans_to_the_callers_trace() -> anyhow::Result<()> {
    let scenario = Scenario::start("traces")?;
    let collector = Collector::listen().await?;
    let endpoint = format!("http://{}", collector.address);
    let arguments = ["--otlp-endpoint", &endpoint, "--otlp-sampling-ratio", "0", "--slow-operation", "200ms"];
    // The leader must not change on a busy machine.
    let timing = ["--election-timeout-min", "2s", "--election-timeout-max", "3s"];
    let arguments = arguments.into_iter().chain(timing).map(str::to_owned).collect();
    let mut cluster = Cluster::form(ClusterOptions { arguments, ..ClusterOptions::default() }).await?;
    let leader = cluster.leader_of(cluster.partition_of("default", b"a").await?).await?;
    let other = cluster.running().find(|node| *node != leader).context("there is no other node")?;

    let by_grpc = "0af7651916cd43dd8448eb211c80319c";
    let mut put = Request::new(PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() });
    put.metadata_mut().insert("traceparent", traceparent(by_grpc).parse()?);
    cluster.kv_at(other)?.put(put).await?;
    let by_rest = "4bf92f3577b34da6a3ce929d0e0e4736";
    let url = format!("http://{}/api/v1/kv/a", cluster.http_address(other)?);
    let header = format!("traceparent: {}", traceparent(by_rest));
    curl(&[&url, "-X", "PUT", "-H", &header, "-d", r#"{"value":1}"#]).await?.with_status(200)?;

    for (trace, protocol) in [(by_grpc, "grpc"), (by_rest, "http")] {
        let (here, there) = until("spans of both nodes", async || collector.pair(trace, CALLER)).await?;
        scenario.log(format_args!("{trace}: {here:?} and {there:?}"));
        let expected = |node: usize, protocol: &str| Span {
            node: format!("node-{}", node + 1),
            name: "put".to_owned(),
            protocol: protocol.to_owned(),
            table: "default".to_owned(),
            outcome: "done".to_owned(),
            ..Span::default()
        };
        ensure!(here.without_ids() == expected(other, protocol), "{here:?}");
        ensure!(there.without_ids() == expected(leader, "peer"), "{there:?}");
    }
    let own: Vec<_> = collector.all().into_iter().filter(|span| span.parent.is_empty()).collect();
    ensure!(own.is_empty(), "unexpected root spans: {own:?}");

    // The paused leader does not respond, so the operation lasts until the caller's timeout.
    cluster.pause(leader)?;
    let mut put = Request::new(PutRequest { key: "a".into(), value: "held".into(), ..PutRequest::default() });
    put.set_timeout(Duration::from_secs(3));
    let late = cluster.kv_at(other)?.put(put).await;
    cluster.resume(leader)?;
    ensure!(late.is_err(), "a paused node responded");
    let entry = until("a slow operation in the log", async || {
        let log = cluster.log_of(other)?;
        let line =
            log.lines().find(|line| line.contains("slow operation") && !line.contains("outcome=\"done\""));
        Ok(line.context("the log has no slow operation")?.to_owned())
    })
    .await?;
    scenario.log(&entry);
    let node = format!("forwarded_to=\"node-{}\"", leader + 1);
    for field in ["protocol=\"grpc\"", "operation=\"put\"", "table=\"default\"", "key=\"a\"", &node] {
        ensure!(entry.contains(field), "{field} is not in: {entry}");
    }
    ensure!(cluster.metric(other, "trilith_slow_operations_total{protocol=\"grpc\"}").await? >= 1);
    let name = format!("node-{}", other + 1);
    let endpoint = cluster.endpoint(leader)?;
    let listed = trilith(&endpoint, &["cluster", "slow", "--node", &name, "-o", "json"]).await?.success()?;
    let expected = format!("\"forwardedTo\":\"node-{}\"", leader + 1);
    let listed: String = listed.split_whitespace().collect();
    ensure!(listed.contains(&expected) && listed.contains("\"key\":\"a\""), "{listed}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_survives_a_crash_and_stays_while_another_node_is_missing() -> anyhow::Result<()> {
    const WRITES: f64 = 50.0;
    let scenario = Scenario::start("metrics-history")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    cluster.create_table("orders", 1).await?;
    let mut kv = cluster.kv_at(1)?;
    for number in 0..WRITES as usize {
        let table = "orders".to_owned();
        let key = format!("k{number}").into();
        kv.put(PutRequest { table, key, ..PutRequest::default() }).await?;
    }
    let url = format!("http://{}/api/v1/tables/orders/metrics", cluster.http_address(0)?);
    // The number of writes in the last hour, and the nodes that are missing.
    let writes = async || {
        let found = curl(&[&url]).await?.json(200)?;
        let rates = found["operations"]["writesPerSecond"].as_array().context("there are no rates")?;
        let writes = rates.iter().filter_map(|rate| rate.as_f64()).sum::<f64>() * 10.0;
        anyhow::Ok((writes.round(), found["axis"]["missingNodes"].to_string()))
    };
    let all = (WRITES, "[]".to_owned());
    let has_all = async || {
        let found = writes().await?;
        ensure!(found == all, "{found:?}");
        Ok(())
    };
    until("the writes are in the history", &has_all).await?;
    cluster.kill9(1)?;
    until("the node is missing, and another one has its writes", async || {
        let found = writes().await?;
        ensure!(found == (WRITES, "[\"node-2\"]".to_owned()), "{found:?}");
        Ok(())
    })
    .await?;
    cluster.start(1).await?;
    until("the history is as before", &has_all).await?;
    scenario.log("the writes are in the history again after a crash");

    cluster.pause(2)?;
    until("the history of the other nodes stays", async || {
        let found = writes().await?;
        ensure!(found == (WRITES, "[\"node-3\"]".to_owned()), "{found:?}");
        Ok(())
    })
    .await?;
    let axis = curl(&[&url]).await?.json(200)?["axis"].take();
    ensure!(axis["incomplete"][0] == true, "{axis}");
    cluster.resume(2)?;
    scenario.log("they stay while another node hangs, and are marked as incomplete");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_collector_does_not_disturb_a_node() -> anyhow::Result<()> {
    let scenario = Scenario::start("traces-without-collector")?;
    // The address of a closed listener.
    let closed_address = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    let arguments = ["--otlp-endpoint", &format!("http://{closed_address}"), "--otlp-sampling-ratio", "1"];
    let arguments = arguments.map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 1, arguments, ..ClusterOptions::default() }).await?;
    let mut kv = cluster.kv_at(0)?;
    for number in 0..500 {
        kv.put(PutRequest { key: format!("k{number}").into(), ..PutRequest::default() }).await?;
    }
    let dropped = until("spans are dropped", async || {
        let dropped = cluster.metric(0, "trilith_trace_spans_dropped_total").await?;
        ensure!(dropped >= 500, "only {dropped} spans were dropped");
        Ok(dropped)
    })
    .await?;
    ensure!(cluster.metric(0, "trilith_trace_spans_sent_total").await? == 0);
    let log = cluster.log_of(0)?;
    ensure!(
        log.matches("the trace collector does not accept spans").count() == 1,
        "this must be logged once:\n{log}"
    );
    let status = cluster.stop(0).await?;
    ensure!(status.success(), "the node exited with {status}");
    scenario.log(format_args!("{dropped} spans were dropped without effect on clients"));
    cluster.finish()
}

fn traceparent(trace: &str) -> String {
    format!("00-{trace}-{CALLER}-01")
}

/// A trace collector on loopback, which stores all received spans.
struct Collector {
    address: SocketAddr,
    spans: Arc<watch::Sender<Vec<Span>>>,
}

/// A received span.
#[derive(Debug, Clone, Default, PartialEq)]
struct Span {
    trace: String,
    id: String,
    parent: String,
    node: String,
    name: String,
    protocol: String,
    table: String,
    outcome: String,
}

impl Span {
    /// The same span without ids.
    fn without_ids(&self) -> Self {
        Self { trace: String::new(), id: String::new(), parent: String::new(), ..self.clone() }
    }
}

impl Collector {
    async fn listen() -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let seen = Arc::new(watch::Sender::default());
        let service = TraceServiceServer::new(CollectorService { spans: Arc::clone(&seen) });
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpIncoming::from(listener)));
        Ok(Self { address, spans: seen })
    }

    fn all(&self) -> Vec<Span> {
        self.spans.borrow().clone()
    }

    /// The child span of this parent, and the child of that one.
    fn pair(&self, trace: &str, parent: &str) -> anyhow::Result<(Span, Span)> {
        let all = self.all();
        let child_of = |parent: &str| {
            let found = all.iter().find(|span| span.trace == trace && span.parent == parent);
            found.cloned().with_context(|| format!("no child of {parent} in {trace}: {all:?}"))
        };
        let first = child_of(parent)?;
        let second = child_of(&first.id)?;
        Ok((first, second))
    }
}

struct CollectorService {
    spans: Arc<watch::Sender<Vec<Span>>>,
}

#[tonic::async_trait]
impl TraceService for CollectorService {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_node in request.into_inner().resource_spans {
            let resource = of_node.resource.unwrap_or_default().attributes;
            let node = text(&resource, "service.instance.id");
            for span in of_node.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let attribute = |name| text(&span.attributes, name);
                let received = Span {
                    trace: hex(&span.trace_id),
                    id: hex(&span.span_id),
                    parent: hex(&span.parent_span_id),
                    node: node.clone(),
                    protocol: attribute("trilith.protocol"),
                    table: attribute("trilith.table"),
                    outcome: attribute("trilith.outcome"),
                    name: span.name.clone(),
                };
                self.spans.send_modify(|all| all.push(received));
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

fn text(attributes: &[KeyValue], name: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == name);
    match found.and_then(|found| found.value.as_ref()?.value.as_ref()) {
        Some(Value::StringValue(text)) => text.clone(),
        _ => String::new(),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"))
}
