//! The gRPC API of Trilith. Like etcd, it is called without its client library.

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use internal::TypedOperation as _;
use proto::v1::kv_client::KvClient;
use proto::v1::query_request::Which;
use proto::v1::{GetRequest, PutRequest, QueryRequest, ScanRequest, StreamRequest, StreamResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::check_items;
use super::grpc::Channel;
use crate::workload::{Key, Operation};

/// Makes a call for each operation.
pub struct Calls {
    node: KvClient<Channel>,
    table: &'static str,
}

/// Sends each pipeline as one message of `KV.Stream`.
pub struct Stream {
    requests: mpsc::Sender<StreamRequest>,
    responses: Streaming<StreamResponse>,
    table: &'static str,
}

impl Calls {
    pub fn new(channel: Channel, table: &'static str) -> Self {
        Self { node: KvClient::new(channel), table }
    }

    pub async fn execute(&mut self, operation: &Operation) -> anyhow::Result<()> {
        match operation {
            Operation::Get { key } => self.get(*key).await,
            Operation::Put { key, value } => self.put(*key, value).await,
            Operation::GetAndPut { key, value } => {
                self.get(*key).await?;
                self.put(*key, value).await
            }
            Operation::Scan { start, end } => self.scan(*start, *end).await,
            Operation::Query { city, limit } => self.query(*city, *limit).await,
            Operation::Commands { .. } => bail!("commands need the Redis protocol"),
        }
    }

    async fn get(&mut self, key: Key) -> anyhow::Result<()> {
        let response = self.node.get(get_request(self.table, key)).await?.into_inner();
        check_items(response.item.iter().len(), 1)
    }

    async fn put(&mut self, key: Key, value: &Bytes) -> anyhow::Result<()> {
        self.node.put(put_request(self.table, key, value)).await?;
        Ok(())
    }

    async fn scan(&mut self, start: Key, end: Key) -> anyhow::Result<()> {
        let limit = end.0 - start.0;
        let request = ScanRequest {
            table: self.table.to_owned(),
            start: start.text().into(),
            end: end.text().into(),
            limit,
            ..ScanRequest::default()
        };
        let mut pages = self.node.scan(request).await?.into_inner();
        let mut items = 0;
        while let Some(page) = pages.message().await? {
            items += page.items.len();
        }
        check_items(items, limit)
    }

    async fn query(&mut self, city: u64, limit: u64) -> anyhow::Result<()> {
        let request = QueryRequest {
            table: self.table.to_owned(),
            index: "city".to_owned(),
            which: Some(Which::Equals(city.to_string())),
            limit,
            ..QueryRequest::default()
        };
        let mut pages = self.node.query(request).await?.into_inner();
        let mut items = 0;
        while let Some(page) = pages.message().await? {
            items += page.items.len();
        }
        check_items(items, limit)
    }
}

impl Stream {
    pub async fn open(channel: Channel, table: &'static str) -> anyhow::Result<Self> {
        let (requests, outgoing) = mpsc::channel(1);
        // The call returns with the response headers, which may wait for the first message.
        requests.send(StreamRequest::default()).await?;
        let responses = KvClient::new(channel).stream(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { requests, responses, table })
    }

    pub async fn execute(&mut self, operations: &[Operation]) -> anyhow::Result<()> {
        let mut request = StreamRequest::default();
        for operation in operations {
            request.operations.push(match operation {
                Operation::Get { key } => get_request(self.table, *key).into(),
                Operation::Put { key, value } => put_request(self.table, *key, value).into(),
                _ => bail!("the stream client has only gets and puts"),
            });
        }
        self.requests.send(request).await?;

        let mut results = Vec::new();
        while results.len() < operations.len() {
            results.extend(self.responses.message().await?.context("the stream ended")?.results);
        }
        for (operation, result) in operations.iter().zip(results) {
            let succeeded = match operation {
                Operation::Get { .. } => GetRequest::response(result).map(|get| get.item.is_some()),
                _ => PutRequest::response(result).map(|_| true),
            };
            let succeeded = succeeded.map_err(|failure| anyhow!(failure.message))?;
            ensure!(succeeded, "a key is missing");
        }
        Ok(())
    }
}

fn get_request(table: &str, key: Key) -> GetRequest {
    GetRequest { table: table.to_owned(), key: key.text().into(), ..GetRequest::default() }
}

fn put_request(table: &str, key: Key, value: &Bytes) -> PutRequest {
    PutRequest {
        table: table.to_owned(),
        key: key.text().into(),
        value: value.clone(),
        ..PutRequest::default()
    }
}
