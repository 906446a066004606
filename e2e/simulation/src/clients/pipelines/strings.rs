//! Pipelines of the text protocol and of gRPC streams. They report each failure, and no write may run behind
//! a failed request on the same key.

use anyhow::{bail, ensure};
use e2e::redis::Reply;
use futures::channel::mpsc;
use proto::OperationKind;
use proto::v1::kv_client::KvClient;
use proto::v1::result::Result as ResultKind;
use proto::v1::{GetRequest, Operation, PutRequest, StreamRequest};
use tonic::transport::Endpoint;

use super::{KeyGroup, MAX_PIPELINE_LENGTH, PAUSES, Pipelines};
use crate::clients::{DEFAULT_TABLE, now_ms};
use crate::network;
use crate::site::{GRPC_PORT, TEXT_PORT};

const KEYS_PER_CONNECTION: usize = 2;

/// A put, or a get without a value.
struct Request {
    group: usize,
    key: String,
    value: Option<String>,
}

enum Response {
    Written,
    Value(Option<Vec<u8>>),
    Failure { may_be_applied: bool },
}

impl Pipelines<'_> {
    /// Runs one text connection after the other, until the end of the workload.
    pub async fn run_text(&self) -> anyhow::Result<()> {
        while self.stage.is_running() {
            let mut connection = self.stage.connect(TEXT_PORT).await;
            self.use_strings("text", DEFAULT_TABLE, async |requests, responses| {
                for request in requests {
                    connection.send(request.to_line().as_bytes()).await?;
                }
                for _ in requests {
                    responses.push(Response::from_line(&connection.line().await?));
                }
                Some(())
            })
            .await?;
        }
        Ok(())
    }

    /// Runs one gRPC stream after the other. A pipeline is one message.
    pub async fn run_grpc(&self, table: &'static str) -> anyhow::Result<()> {
        while self.stage.is_running() {
            self.stage.pause(PAUSES).await;
            let endpoint =
                Endpoint::from_shared(format!("http://node-{}:{GRPC_PORT}", self.stage.any_node() + 1))?;
            let mut client = KvClient::new(network::connect_lazily(endpoint));
            let (mut sender, messages) = mpsc::channel(1);
            let Some(opened) = self.stage.or_leave(async { client.stream(messages).await.ok() }).await else {
                continue;
            };
            let mut stream = opened.into_inner();
            self.use_strings("gRPC", table, async |requests, responses| {
                let operations = requests.iter().map(|request| request.to_operation(table)).collect();
                sender.try_send(StreamRequest { operations }).ok()?;
                while responses.len() < requests.len() {
                    let results = stream.message().await.ok()??.results;
                    responses.extend(results.into_iter().map(|result| Response::from_result(result.result)));
                }
                Some(())
            })
            .await?;
        }
        Ok(())
    }

    /// Sends pipelines over one connection, until a request fails.
    async fn use_strings(
        &self,
        protocol: &str,
        table: &'static str,
        mut exchange: impl AsyncFnMut(&[Request], &mut Vec<anyhow::Result<Response>>) -> Option<()>,
    ) -> anyhow::Result<()> {
        let mut groups = self.new_groups(table, KEYS_PER_CONNECTION);
        for _ in self.pipelines() {
            let length = self.stage.number(1..MAX_PIPELINE_LENGTH);
            let requests: Vec<_> = (0..length).map(|_| self.string_request(&mut groups)).collect();
            let mut responses = Vec::new();
            let is_open = self.stage.or_leave(exchange(&requests, &mut responses)).await.is_some();
            for (Request { group, key, .. }, response) in requests.iter().zip(responses) {
                let group = &mut groups[*group];
                match response? {
                    Response::Written => {
                        ensure!(
                            !group.has_failed(),
                            "a {protocol} write of {key} ran behind a failed request"
                        );
                        group.acknowledge(&[Reply::Simple("OK".to_owned())], now_ms())?;
                    }
                    _ if group.has_failed() => {}
                    Response::Value(value) => group.acknowledge(&[Reply::Bulk(value)], now_ms())?,
                    Response::Failure { may_be_applied } => group.fail(may_be_applied),
                }
            }
            let is_complete = is_open && !groups.iter().any(KeyGroup::has_failed);
            tracing::debug!(
                "event: a {protocol} pipeline is {}",
                if is_complete { "complete" } else { "cut" }
            );
            self.stage.pause(PAUSES).await;
            if !is_complete {
                break;
            }
        }
        self.groups.borrow_mut().extend(groups);
        Ok(())
    }

    /// Generates a request, and records it as sent.
    fn string_request(&self, groups: &mut [KeyGroup]) -> Request {
        let group = self.stage.number(0..groups.len());
        let key = groups[group].string_key();
        let value = (!self.stage.once_in(3)).then(|| self.next_number().to_string());
        let line = value.as_ref().map_or_else(|| format!("GET {key}"), |value| format!("SET {key} {value}"));
        groups[group].send(vec![line]);
        Request { group, key, value }
    }
}

impl Request {
    fn to_line(&self) -> String {
        match &self.value {
            Some(value) => format!("PUT|{}|{value}\n", self.key),
            None => format!("GET|{}\n", self.key),
        }
    }

    fn to_operation(&self, table: &str) -> Operation {
        let table = table.to_owned();
        let key = self.key.clone().into();
        let kind = match self.value.clone() {
            Some(value) => {
                OperationKind::Put(PutRequest { table, key, value: value.into(), ..PutRequest::default() })
            }
            None => OperationKind::Get(GetRequest { table, key, ..GetRequest::default() }),
        };
        Operation { operation: Some(kind) }
    }
}

impl Response {
    fn from_line(line: &str) -> anyhow::Result<Self> {
        Ok(match line.split('|').collect::<Vec<_>>()[..] {
            ["OK"] => Self::Written,
            ["OK", value] => Self::Value(Some(value.into())),
            ["NOT_FOUND"] => Self::Value(None),
            ["ERROR", code, ..] => Self::Failure { may_be_applied: code == "OUTCOME_UNKNOWN" },
            _ => bail!("unexpected text response {line:?}"),
        })
    }

    fn from_result(result: Option<ResultKind>) -> anyhow::Result<Self> {
        Ok(match result {
            Some(ResultKind::Put(_)) => Self::Written,
            Some(ResultKind::Get(get)) => Self::Value(get.item.map(|item| item.value.to_vec())),
            Some(ResultKind::Failure(failure)) => Self::Failure { may_be_applied: failure.is_unknown() },
            other => bail!("unexpected result {other:?}"),
        })
    }
}
