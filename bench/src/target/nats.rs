//! A NATS client with puts and gets on a key-value bucket.
//!
//! A bucket is a stream of messages whose subjects are the keys. A put publishes a message and
//! waits for the acknowledgement of the stream. A get requests the last message of a subject. Each
//! request names a reply subject: the inbox of the connection, followed by the number of the
//! operation.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use super::{
    Outcome, Target, TargetError,
    wire::{self, Protocol, WireConnection, take_line},
};

/// The name of the bucket.
const BUCKET: &str = "bench";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Subscribes to the inbox. `headers` and `no_responders` enable replies with a status but without
/// a message.
const CONNECT_COMMANDS: &str = "CONNECT {\"verbose\":false,\"pedantic\":false,\"headers\":true,\"no_responders\":true,\
                        \"lang\":\"rust\",\"version\":\"0\",\"protocol\":1}\r\nSUB answer.*.* 1\r\n";

/// One server of a NATS cluster and the bucket in it.
#[derive(Debug, Clone)]
pub struct Nats {
    endpoints: Vec<String>,
}

impl Nats {
    /// The servers at `endpoints`. Clients are spread over them.
    pub fn open(endpoints: &[String]) -> Result<Self, TargetError> {
        if endpoints.is_empty() {
            return Err(TargetError::NoEndpoint);
        }
        Ok(Self { endpoints: endpoints.to_vec() })
    }
}

impl Target for Nats {
    type Connection = WireConnection<Bucket>;

    async fn connect(&self, client: usize) -> Result<Self::Connection, TargetError> {
        let endpoint = self.endpoints.get(client % self.endpoints.len()).ok_or(TargetError::NoEndpoint)?;
        let mut stream = wire::connect(endpoint).await?;
        // Subjects are visible in the whole cluster, so each connection needs its own inbox.
        let inbox = format!("answer.{:016x}", rand::random::<u64>());
        let greeting = CONNECT_COMMANDS.replace("answer.*", &inbox);
        stream.write_all(greeting.as_bytes()).await?;
        Ok(WireConnection::new(Bucket { inbox }, stream))
    }
}

/// Encodes puts and gets on the bucket.
#[derive(Debug)]
pub struct Bucket {
    inbox: String,
}

impl Protocol for Bucket {
    fn encode(&mut self, number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut) {
        let inbox = &self.inbox;
        let key = std::str::from_utf8(key).unwrap_or_default();
        match value {
            Some(value) => {
                let head = format!("PUB $KV.{BUCKET}.{key} {inbox}.{number} {}\r\n", value.len());
                out.put_slice(head.as_bytes());
                out.put_slice(value);
                out.put_slice(b"\r\n");
            }
            None => {
                let get = format!("$JS.API.DIRECT.GET.KV_{BUCKET}.$KV.{BUCKET}.{key}");
                out.put_slice(format!("PUB {get} {inbox}.{number} 0\r\n\r\n").as_bytes());
            }
        }
    }

    fn decode(
        &mut self,
        incoming: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Option<(u32, Outcome)>, TargetError> {
        let Some(Message { subject, status, body }) = next_message(incoming, out)? else { return Ok(None) };
        let number = subject.rsplit('.').next().and_then(|number| number.parse().ok());
        let number = number.ok_or(TargetError::Unexpected("invalid NATS subject"))?;
        let outcome = match status.as_deref() {
            Some("404") => Outcome::Missing,
            Some(status) => Outcome::Failed(format!("status {status}")),
            // Only acknowledgements are JSON objects with an `error` field.
            None if body.starts_with(b"{\"error\"") => {
                Outcome::Failed(String::from_utf8_lossy(&body).into_owned())
            }
            None => Outcome::Done,
        };
        Ok(Some((number, outcome)))
    }
}

struct Message {
    subject: String,
    /// The status code in the headers of a reply without a message.
    status: Option<String>,
    body: BytesMut,
}

/// Takes the next message from `incoming`, and responds to pings before it. Returns `None` if the
/// message is incomplete.
fn next_message(incoming: &mut BytesMut, out: &mut BytesMut) -> Result<Option<Message>, TargetError> {
    loop {
        let Some(end) = incoming.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
        let line = String::from_utf8_lossy(incoming.get(..end).unwrap_or_default()).into_owned();
        match line.split_whitespace().next() {
            Some("MSG" | "HMSG") => return parse_message(&line, incoming),
            Some("-ERR") => return Err(TargetError::Rejected(line)),
            Some("PING") => out.put_slice(b"PONG\r\n"),
            _ => {}
        }
        incoming.advance(end + 2);
    }
}

/// Parses the message that starts with this line.
fn parse_message(line: &str, incoming: &mut BytesMut) -> Result<Option<Message>, TargetError> {
    let unexpected = || TargetError::Unexpected("invalid NATS message");
    let fields: Vec<&str> = line.split_whitespace().collect();
    let mut sizes = fields.iter().rev().map(|size| size.parse::<usize>().map_err(|_| unexpected()));
    let whole = sizes.next().ok_or_else(unexpected)??;
    let head = if line.starts_with('H') { sizes.next().ok_or_else(unexpected)?? } else { 0 };
    if incoming.len() < line.len() + 2 + whole + 2 {
        return Ok(None);
    }
    incoming.advance(line.len() + 2);
    let mut body = incoming.split_to(whole);
    incoming.advance(2);
    let head = body.split_to(head.min(whole));
    // `NATS/1.0 404 Message Not Found`. A reply with a message has no status after the version.
    let first = head.as_ref().split(|&byte| byte == b'\r').next().unwrap_or_default();
    let status = String::from_utf8_lossy(first).split_whitespace().nth(1).map(str::to_owned);
    let subject = (*fields.get(1).ok_or_else(unexpected)?).to_owned();
    Ok(Some(Message { subject, status, body }))
}

/// Creates the bucket with the settings of NATS' own clients, and `replicas` replicas on disk.
pub async fn create_bucket(endpoint: &str, replicas: usize) -> Result<(), TargetError> {
    let stream = json!({
        "name": format!("KV_{BUCKET}"),
        "subjects": [format!("$KV.{BUCKET}.>")],
        "retention": "limits",
        "storage": "file",
        "num_replicas": replicas,
        "max_msgs_per_subject": 1,
        "discard": "new",
        "deny_delete": true,
        "allow_rollup_hdrs": true,
        "allow_direct": true,
    });
    request(endpoint, &format!("$JS.API.STREAM.CREATE.KV_{BUCKET}"), &stream.to_string()).await.map(|_| ())
}

/// Returns the name of the server that is the leader of the bucket, or `None` until there is a
/// leader and all replicas are up to date.
pub async fn leader(endpoint: &str) -> Result<Option<String>, TargetError> {
    let info = request(endpoint, &format!("$JS.API.STREAM.INFO.KV_{BUCKET}"), "").await?;
    let cluster = info.get("cluster");
    let replicas = cluster.and_then(|cluster| cluster.get("replicas")).and_then(Value::as_array);
    let current = |replica: &Value| replica.get("current").and_then(Value::as_bool) == Some(true);
    let all_current = replicas.is_some_and(|replicas| replicas.iter().all(current));
    let leader = cluster.and_then(|cluster| cluster.get("leader")).and_then(Value::as_str);
    Ok(leader.filter(|leader| all_current && !leader.is_empty()).map(str::to_owned))
}

/// Reads the server's version from its greeting.
pub async fn version(endpoint: &str) -> Result<String, TargetError> {
    let mut stream = wire::connect(endpoint).await?;
    let mut incoming = BytesMut::new();
    let line = loop {
        if let Some(line) = take_line(&mut incoming) {
            break line;
        }
        if stream.read_buf(&mut incoming).await? == 0 {
            return Err(TargetError::StreamEnded);
        }
    };
    let greeting = line.strip_prefix(b"INFO ").unwrap_or_default();
    let greeting: Value =
        serde_json::from_slice(greeting).map_err(|_| TargetError::Unexpected("invalid NATS greeting"))?;
    Ok(greeting.get("version").and_then(Value::as_str).unwrap_or_default().to_owned())
}

/// Sends one API request and returns the JSON response. Servers without a leader do not respond.
async fn request(endpoint: &str, subject: &str, body: &str) -> Result<Value, TargetError> {
    timeout(REQUEST_TIMEOUT, exchange(endpoint, subject, body))
        .await
        .map_err(|_| TargetError::Unexpected("timed out waiting for NATS"))?
}

async fn exchange(endpoint: &str, subject: &str, body: &str) -> Result<Value, TargetError> {
    let mut stream = wire::connect(endpoint).await?;
    let inbox = format!("answer.{:016x}", rand::random::<u64>());
    let request = format!(
        "{}PUB {subject} {inbox}.0 {}\r\n{body}\r\n",
        CONNECT_COMMANDS.replace("answer.*", &inbox),
        body.len()
    );
    stream.write_all(request.as_bytes()).await?;
    let (mut incoming, mut out) = (BytesMut::new(), BytesMut::new());
    loop {
        if let Some(message) = next_message(&mut incoming, &mut out)? {
            let response: Value = serde_json::from_slice(&message.body)
                .map_err(|_| TargetError::Rejected(format!("no valid response to {subject}")))?;
            return match response.get("error") {
                Some(error) => Err(TargetError::Rejected(error.to_string())),
                None => Ok(response),
            };
        }
        stream.write_all_buf(&mut out).await?;
        if stream.read_buf(&mut incoming).await? == 0 {
            return Err(TargetError::StreamEnded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_parsed_into_outcomes() {
        let text = b"INFO {}\r\nMSG answer.1.7 1 9\r\n{\"seq\":1}\r\nPING\r\n\
                     HMSG answer.1.8 1 18 22\r\nNATS/1.0\r\nA: b\r\n\r\nword\r\n\
                     HMSG answer.1.9 1 28 28\r\nNATS/1.0 404 Not Found!!\r\n\r\n\r\n\
                     MSG answer.1.10 1 12\r\n{\"error\":{}}\r\n";
        let mut bucket = Bucket { inbox: "answer.1".to_owned() };
        let (mut incoming, mut out) = (BytesMut::new(), BytesMut::new());
        let mut responses = Vec::new();
        // Byte by byte: the network may split the stream anywhere.
        for byte in text {
            incoming.put_u8(*byte);
            responses.extend(bucket.decode(&mut incoming, &mut out).unwrap());
        }
        let failed = Outcome::Failed("{\"error\":{}}".to_owned());
        assert_eq!(responses, [(7, Outcome::Done), (8, Outcome::Done), (9, Outcome::Missing), (10, failed)]);
        assert_eq!(out, "PONG\r\n");
    }

    #[test]
    fn a_server_error_closes_the_connection() {
        let mut incoming = BytesMut::from("-ERR 'Authorization Violation'\r\n");
        let answer = Bucket { inbox: String::new() }.decode(&mut incoming, &mut BytesMut::new());
        assert!(answer.unwrap_err().to_string().contains("Authorization"));
    }
}
