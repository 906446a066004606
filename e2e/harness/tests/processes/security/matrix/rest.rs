//! All routes of the served OpenAPI document, and the other pages of the HTTP port.

use std::net::SocketAddr;

use anyhow::{Context as _, bail};
use e2e::TIMEOUT;
use e2e::cluster::security::User;
use e2e::curl::curl;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Answer, Expectation, Level, covering};

/// The routes with their bodies. Those below `/api/v1/tables/{table}/kv` are the same as below
/// `/api/v1/kv`.
const RIGHTS: &[(&str, Level, &str)] = &[
    ("GET /livez", Level::Nothing, ""),
    ("GET /readyz", Level::Nothing, ""),
    ("GET /metrics", Level::Inspect, ""),
    ("GET /console", Level::Nothing, ""),
    ("GET /api/v1/docs", Level::Inspect, ""),
    ("GET /api/v1/openapi.json", Level::Inspect, ""),
    ("GET /api/v1/cluster/events", Level::Inspect, ""),
    ("GET /api/v1/cluster/hot-partitions", Level::Inspect, ""),
    ("GET /api/v1/cluster/leader", Level::Inspect, ""),
    ("GET /api/v1/cluster/metrics", Level::Inspect, ""),
    ("GET /api/v1/cluster/moves", Level::Inspect, ""),
    ("GET /api/v1/cluster/nodes", Level::Inspect, ""),
    ("GET /api/v1/cluster/nodes/{node}", Level::Inspect, ""),
    ("GET /api/v1/cluster/nodes/{node}/can-restart", Level::Inspect, ""),
    ("GET /api/v1/cluster/nodes/{node}/metrics", Level::Inspect, ""),
    ("GET /api/v1/cluster/partitions", Level::Inspect, ""),
    ("GET /api/v1/cluster/rebalance", Level::Inspect, ""),
    // Only its moves need more, as `Admin/StartMoves` does. A single node has none.
    ("POST /api/v1/cluster/rebalance", Level::Inspect, ""),
    ("GET /api/v1/cluster/settings", Level::Inspect, ""),
    ("GET /api/v1/cluster/settings/history", Level::Inspect, ""),
    ("GET /api/v1/cluster/slow-operations", Level::Inspect, ""),
    ("GET /api/v1/cluster/status", Level::Inspect, ""),
    ("GET /api/v1/cluster/top", Level::Inspect, ""),
    ("GET /api/v1/kv/stats", Level::Inspect, ""),
    ("GET /api/v1/session", Level::Inspect, ""),
    ("POST /api/v1/session", Level::Inspect, ""),
    ("DELETE /api/v1/session", Level::Inspect, ""),
    ("GET /api/v1/tables", Level::Inspect, ""),
    ("GET /api/v1/tables/{table}", Level::Inspect, ""),
    ("GET /api/v1/tables/{table}/metrics", Level::Inspect, ""),
    ("GET /api/v1/tables/{table}/indexes", Level::Inspect, ""),
    ("GET /api/v1/tables/{table}/indexes/{index}", Level::Inspect, ""),
    ("GET /api/v1/kv", Level::Read, ""),
    ("HEAD /api/v1/kv", Level::Read, ""),
    ("GET /api/v1/kv/{key}", Level::Read, ""),
    ("HEAD /api/v1/kv/{key}", Level::Read, ""),
    ("GET /api/v1/kv/range", Level::Read, ""),
    ("GET /api/v1/watch", Level::Read, ""),
    ("GET /api/v1/tables/{table}/indexes/{index}/items", Level::Read, ""),
    ("PUT /api/v1/kv", Level::Write, r#"{"value":{"x":1}}"#),
    ("PATCH /api/v1/kv", Level::Write, r#"{"x":2}"#),
    ("DELETE /api/v1/kv", Level::Write, ""),
    ("PUT /api/v1/kv/{key}", Level::Write, r#"{"value":{"x":1}}"#),
    ("PATCH /api/v1/kv/{key}", Level::Write, r#"{"x":2}"#),
    ("DELETE /api/v1/kv/{key}", Level::Write, ""),
    ("POST /api/v1/kv/batch", Level::Write, r#"{"k":1}"#),
    ("POST /api/v1/command", Level::Write, r#"{"command":["HSET","h","a",1]}"#),
    ("POST /api/v1/tables", Level::Alter, r#"{"name":"spare"}"#),
    ("PATCH /api/v1/tables/{table}", Level::Alter, r#"{"replicas":1}"#),
    ("DELETE /api/v1/tables/{table}", Level::Alter, ""),
    ("PUT /api/v1/tables/{table}/indexes/{index}", Level::Alter, r#"{"path":"$.x","type":"number"}"#),
    ("DELETE /api/v1/tables/{table}/indexes/{index}", Level::Alter, ""),
    ("GET /api/v1/cluster/backups", Level::Admin, ""),
    ("POST /api/v1/cluster/backups", Level::Admin, ""),
    ("GET /api/v1/cluster/backups/{id}", Level::Admin, ""),
    ("POST /api/v1/cluster/restores", Level::Admin, r#"{"table":"orders"}"#),
    ("POST /api/v1/cluster/backups/{id}/test", Level::Admin, ""),
    ("DELETE /api/v1/cluster/moves/{id}", Level::Admin, ""),
    ("POST /api/v1/cluster/nodes/{node}/drain", Level::Admin, ""),
    ("POST /api/v1/cluster/nodes/{node}/remove", Level::Admin, ""),
    ("POST /api/v1/cluster/nodes/{node}/undrain", Level::Admin, ""),
    ("PATCH /api/v1/cluster/settings", Level::Admin, r#"{"settings":{}}"#),
];

/// A request line without the version, and a body.
pub type Request = (String, &'static str);

/// The routes that a node serves.
pub(super) async fn expectations(
    address: SocketAddr,
    admin: &User,
) -> anyhow::Result<Vec<Expectation<Request>>> {
    let header = format!("authorization: {}", admin.authorization());
    let document =
        curl(&["-H", &header, &format!("http://{address}/api/v1/openapi.json")]).await?.json(200)?;
    let paths = document.get("paths").and_then(Value::as_object).context("the document has no paths")?;
    let mut served: Vec<_> =
        ["/livez", "/readyz", "/metrics", "/console", "/api/v1/docs", "/api/v1/openapi.json"]
            .map(|path| format!("GET {path}"))
            .to_vec();
    for (path, operations) in paths {
        let methods = operations.as_object().context("a path has no operations")?.keys();
        served.extend(methods.map(|method| format!("{} {path}", method.to_ascii_uppercase())));
    }
    covering(served, |name| {
        let of_default = name.replace("/tables/{table}/kv", "/kv").replace("/tables/{table}/watch", "/watch");
        let of_default = of_default.replace("/tables/{table}/command", "/command");
        let (_, needs, body) = RIGHTS.iter().find(|(route, ..)| *route == of_default)?;
        let table = if *needs == Level::Alter { "spare" } else { "default" };
        let mut line = name.replace("{table}", table).replace("{key}", "k").replace("{id}", "1000");
        line = line.replace("{node}", "missing").replace("{index}", "missing");
        if line.ends_with("/kv") {
            line += "?key=k";
        } else if line.ends_with("/items") {
            line += "?equals=1";
        }
        Some((*needs, (line, *body)))
    })
}

/// Sends a request, and reads only the status: a watch does not end.
pub(super) async fn send(
    address: SocketAddr,
    caller: Option<&User>,
    (line, body): &Request,
) -> anyhow::Result<Answer> {
    let kind = if line.starts_with("PATCH") && line.contains("/kv") { "merge-patch+json" } else { "json" };
    let authorization = caller.map(|user| format!("Authorization: {}\r\n", user.authorization()));
    let request = format!(
        "{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{}Content-Type: application/{kind}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        authorization.unwrap_or_default(),
        body.len()
    );
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut status = String::new();
    timeout(TIMEOUT, BufReader::new(stream).read_line(&mut status))
        .await
        .context("there is no response")??;
    match status.split(' ').nth(1) {
        Some("401") => Ok(Answer::Unauthenticated),
        Some("403") => Ok(Answer::PermissionDenied),
        Some(_) => Ok(Answer::Served),
        None => bail!("there is no status in {status:?}"),
    }
}
