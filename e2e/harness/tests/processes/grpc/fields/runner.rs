//! Sends the request of a case, and collects its outcome: the responses, and the state afterwards.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use e2e::cluster::ask::channel;
use e2e::{Cluster, TIMEOUT, until};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use proto::v1::{BatchResponse, Failure, ScanResponse, WatchResponse, result};
use ring::digest::{SHA256, digest};
use serde_json::{Value as Json, json};
use serde_yaml::{Value as Yaml, from_str};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

use super::cases::{self, Case, Phase};
use super::descriptors;
use super::messages::{self, Variables};

const TABLES: [&str; 2] = ["default", "other"];
const TABLE: &str = "options: {transactions: TRANSACTIONS_ANY_KEYS, history: {before: true}}, wait: true, \
                     indexes: [{name: n, path: $.n, type: INDEX_TYPE_NUMBER}, {name: s, path: $.s}]";
/// The items of both tables. Each also has an item with its own name.
const ITEMS: &str = r#"
    {put: {key: number, value: "5"}},
    {put: {key: json, value: '{"n": 1, "s": "ann"}'}},
    {put: {key: json2, value: '{"n": 2, "s": "bob"}'}},
    {put: {key: json3, value: '{}'}},
    {put: {key: expiring, value: "7", ttl_ms: 3600000}}"#;
/// Removes the other keys that cases write.
const DELETES: &str = "{delete: {key: absent}}, {delete: {key: end}}";
/// The writes during a watch. The last one matches an interest that each watch gets.
const CHANGES: &str = "{put: {key: number, value: TABLE}}, {delete: {key: json}}, {put: {key: end}}";
/// The methods that can be an `Operation`, and the requests that contain one.
const OPERATIONS: [&str; 8] = ["Get", "Put", "Delete", "Exists", "Batch", "Txn", "Modify", "Copy"];
const CONTAINERS: [(&str, &str, &str); 5] = [
    ("Batch", "operations", "{}"),
    ("Batch", "operations", "{atomic: true}"),
    ("Txn", "then", "{}"),
    ("Txn", "otherwise", "{compares: {key: absent, exists: true}}"),
    ("Stream", "operations", "{}"),
];
/// The deadlines of calls after nodes were lost, when some calls cannot succeed. A recovery waits for reports.
const NODE_LOST_DEADLINE: Duration = Duration::from_secs(5);
const QUORUM_LOST_DEADLINE: Duration = Duration::from_secs(1);
/// The secret that `CurrentUser` sends. `$hash` is its hash.
const SECRET: &str = "secret";

/// The method, the list and the other fields of the request around an operation. `None`: it is a call of its own.
pub type Context = Option<(&'static str, &'static str, &'static str)>;

pub fn contexts(method: &MethodDescriptor) -> impl Iterator<Item = Context> + use<> {
    let is_operation = OPERATIONS.contains(&method.name());
    [None].into_iter().chain(CONTAINERS.into_iter().filter(move |_| is_operation).map(Some))
}

pub struct Runner {
    pool: DescriptorPool,
    channel: Channel,
    variables: Variables,
    /// The version of the first item in `ITEMS`, for each table.
    first_versions: [u64; 2],
    deadline: Duration,
}

impl Runner {
    /// Creates the tables with their items.
    pub async fn new(cluster: &Cluster) -> anyhow::Result<Self> {
        let channel = channel(&format!("http://{}", cluster.endpoint(0)?))?;
        let variables = Variables::new();
        let mut runner =
            Self { pool: descriptors()?, channel, variables, first_versions: [0; 2], deadline: TIMEOUT };
        for table in TABLES {
            runner.must("CreateTable", &format!("{{name: {table}, {TABLE}}}")).await?;
            let query = format!("{{table: {table}, index: s}}");
            until("the index is ready", async || runner.must("Query", &query).await).await?;
        }
        runner.reset().await?;
        let map: proto::v1::MapResponse = runner.must("Map", "{}").await?.transcode_to()?;
        let partition = map.partitions.first().context("there is no partition")?;
        runner.define("partition", partition.partition.to_string());
        runner.define("cluster", map.cluster);
        runner.define("hash", digest(&SHA256, SECRET.as_bytes()).as_ref().to_vec());
        for node in map.nodes {
            let replica = partition.replicas.iter().find(|replica| replica.node == node.node);
            runner.define(
                &format!("replica-of-{}", node.name),
                replica.context("no replica")?.replica.to_string(),
            );
            runner.define(&node.name, node.node);
        }
        Ok(runner)
    }

    /// Creates the table `single`, with one replica of another partition on each node. `$single` is on node-1.
    pub async fn create_single_replicas(&mut self) -> anyhow::Result<()> {
        self.must("CreateTable", "{name: single, replicas: 1, partitions: 3, owner: ann, wait: true}")
            .await?;
        let map: proto::v1::MapResponse = self.must("Map", "{}").await?.transcode_to()?;
        for partition in map.partitions {
            if let [replica] = partition.replicas.as_slice()
                && Some(&replica.node) == self.variables.get("node-1")
            {
                self.define("single", partition.partition.to_string());
                self.define("replica-of-single", replica.replica.to_string());
            }
        }
        Ok(())
    }

    pub fn define(&mut self, name: &str, value: impl Into<Bytes>) {
        self.variables.insert(name.to_owned(), value.into());
    }

    /// The outcome that a request has twice in a row. The background work of a cluster can disturb a few attempts.
    pub async fn stable_outcome(
        &mut self,
        case: &Case,
        context: Context,
        request: &Yaml,
    ) -> anyhow::Result<Json> {
        let mut outcomes = vec![self.outcome(case, context, request).await?];
        for _ in 0..if case.group.phase == Phase::Data { 1 } else { 5 } {
            let outcome = self.outcome(case, context, request).await?;
            if outcomes.last() == Some(&outcome) {
                return Ok(outcome);
            }
            outcomes.push(outcome);
        }
        bail!("in {context:?}, {request:?} has different outcomes: {}", Json::Array(outcomes))
    }

    pub async fn outcome(&mut self, case: &Case, context: Context, request: &Yaml) -> anyhow::Result<Json> {
        let group = &case.group;
        self.define("id", uuid::Uuid::new_v4().simple().to_string());
        self.define("client", uuid::Uuid::new_v4().as_bytes().to_vec());
        match group.phase {
            Phase::Data => self.reset().await?,
            Phase::Admin => {}
            Phase::NodeLost => self.deadline = NODE_LOST_DEADLINE,
            Phase::QuorumLost => self.deadline = QUORUM_LOST_DEADLINE,
        }
        for (method, request) in &group.before {
            self.describe(method, request, "").await?;
        }
        let mut method = case.method.name();
        let mut request = request.clone();
        if let Some((outer, list, fields)) = context {
            let operation = std::mem::replace(&mut request, from_str(fields)?);
            request[list][method.to_lowercase()] = operation;
            method = outer;
        }
        if method == "Watch" {
            return self.watch(&request).await;
        }
        let mut outcome = vec![self.describe(method, &request, &group.only).await?];
        for (method, request) in &group.after {
            outcome.push(self.describe(method, request, "").await?);
        }
        if group.phase == Phase::Data {
            // A request id only shows in a second attempt.
            outcome.push(self.describe(method, &request, "").await?);
            for table in TABLES {
                outcome.push(self.describe("Scan", &from_str(&format!("{{table: {table}}}"))?, "").await?);
            }
        }
        Ok(outcome.into())
    }

    /// Writes the items, and defines the variables that depend on them.
    async fn reset(&mut self) -> anyhow::Result<()> {
        let start: WatchResponse = self.must("Watch", "{begin: {}}").await?.transcode_to()?;
        self.define("token", start.token);
        for (table, first_version) in TABLES.into_iter().zip(0..) {
            let own_item = format!("{{put: {{key: {table}, value: '{{}}'}}}}");
            let batch = format!("{{table: {table}, operations: [{DELETES}, {ITEMS}, {own_item}]}}");
            let batch: BatchResponse = self.must("Batch", &batch).await?.transcode_to()?;
            let mut versions = batch.results.iter().filter_map(|result| match &result.result {
                Some(result::Result::Put(put)) => Some(put.version),
                _ => None,
            });
            self.first_versions[first_version] = versions.next().context("the reset has failed")?;
        }
        self.define("version", self.first_versions[0].to_string());
        let page: ScanResponse = self.must("Scan", "{limit: 1}").await?.transcode_to()?;
        self.define("scan-cursor", page.cursor);
        let page = self.must("Query", "{index: n, limit: 1}").await?;
        self.define("query-cursor", page.transcode_to::<proto::v1::QueryResponse>()?.cursor);
        Ok(())
    }

    /// The responses of a call, or its error.
    async fn describe(&self, method: &str, request: &Yaml, only: &str) -> anyhow::Result<Json> {
        let (method, responses) = self.open(method, std::slice::from_ref(request)).await?;
        let mut outcome = Vec::new();
        // The map has no end if it is watched.
        let mut responses = stream::once(async { responses }).flat_map(flatten).take(2).boxed();
        while let Some(response) = responses.next().await {
            outcome.push(match response {
                Ok(bytes) => {
                    let response = self.convert(&DynamicMessage::decode(method.output(), bytes)?, request);
                    response.pointer(only).cloned().unwrap_or_default()
                }
                Err(status) => messages::failed(&Failure::from_status(&status)),
            });
        }
        Ok(outcome.into())
    }

    /// The events of a watch during `CHANGES`.
    async fn watch(&self, request: &Yaml) -> anyhow::Result<Json> {
        let begin = from_str("{begin: {interests: {id: 1, key: json}}}")?;
        let mut requests: Vec<Yaml> = request.get("begin").is_none().then_some(begin).into_iter().collect();
        requests.extend([request.clone(), from_str("{add: {id: 99, key: end}}")?]);
        let (method, responses) = self.open("Watch", &requests).await?;
        let mut responses = flatten(responses);
        let mut events = Vec::new();
        let mut has_several = false;
        while let Some(response) = responses.next().await {
            let bytes = match response {
                Ok(bytes) => bytes,
                Err(status) => return Ok(messages::failed(&Failure::from_status(&status))),
            };
            let response = WatchResponse::decode(bytes.clone())?;
            let converted = self.convert(&DynamicMessage::decode(method.output(), bytes)?, &request["begin"]);
            events.extend(converted["events"].as_array().cloned().unwrap_or_default());
            has_several |= response.events.len() > 1;
            for table in TABLES.into_iter().filter(|_| response.added.contains(&99)) {
                let changes = CHANGES.replace("TABLE", table);
                self.must("Batch", &format!("{{table: {table}, operations: [{changes}]}}")).await?;
            }
            if response.events.iter().any(|event| event.key == "end" && event.item.is_some()) {
                return Ok(json!({ "events": events, "has_several": has_several }));
            }
        }
        bail!("the watch has ended")
    }

    fn convert(&self, response: &DynamicMessage, request: &Yaml) -> Json {
        let is_other = format!("{request:?}").contains("String(\"other\")");
        messages::outcome(response, self.first_versions[usize::from(is_other)])
    }

    /// The first response of a call that must succeed.
    async fn must(&self, method: &str, request: &str) -> anyhow::Result<DynamicMessage> {
        let (method, responses) = self.open(method, &[from_str(request)?]).await?;
        let response = responses?.message().await?;
        ensure!(response.is_some(), "{request} has no response");
        Ok(DynamicMessage::decode(method.output(), response.unwrap_or_default())?)
    }

    async fn open(
        &self,
        method: &str,
        requests: &[Yaml],
    ) -> anyhow::Result<(MethodDescriptor, Result<Streaming<Bytes>, Status>)> {
        let method = cases::method(&self.pool, method)?;
        let mut encoded: Vec<Bytes> = Vec::new();
        for request in requests {
            encoded
                .push(messages::request(&method.input(), request, &self.variables)?.encode_to_vec().into());
        }
        let mut request = Request::new(stream::iter(encoded).boxed());
        request.set_timeout(self.deadline);
        if method.name() == "CurrentUser" {
            let login = format!("Basic {}", STANDARD.encode(format!("ann:{SECRET}")));
            request.metadata_mut().insert("authorization", login.parse()?);
        }
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let responses = e2e::grpc::call(&self.channel, &path, request).await;
        Ok((method, responses))
    }
}

/// The responses of a call, with its error as the last one.
fn flatten(responses: Result<Streaming<Bytes>, Status>) -> stream::BoxStream<'static, Result<Bytes, Status>> {
    responses.map_or_else(|status| stream::iter([Err(status)]).boxed(), Streaming::boxed)
}
