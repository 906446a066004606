//! `trilith ping`

use std::time::{Duration, Instant};

use clap::Args;
use proto::v1::{StatusRequest, StatusResponse, StatusSource};
use serde_json::{Value, json};
use views::id;

use crate::arguments::Global;
use crate::columns::Columns;
use crate::exit::Exit;
use crate::output::Output;

/// The default deadline of a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  trilith ping
  trilith ping -e db-0:7400,db-1:7400";

/// Check which endpoints respond, and measure their latency. Fails if none responds.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Ping {}

impl Ping {
    /// Pings every endpoint.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let pings = global.endpoint.iter().map(|endpoint| ping(global, endpoint));
        let answers = futures::future::join_all(pings).await;
        let mut columns = Columns::new(["ENDPOINT", "TIME", "VERSION", "NODE"]);
        let mut list = Vec::new();
        let mut answered = 0;
        for (endpoint, answer) in global.endpoint.iter().zip(answers) {
            match answer {
                Ok((took, status)) => {
                    answered += 1;
                    let milliseconds = took.as_secs_f64() * 1000.0;
                    let node = id(&status.this_node);
                    list.push(json!({
                        "endpoint": endpoint, "ok": true, "milliseconds": milliseconds,
                        "node": node, "version": status.version,
                    }));
                    columns.row([endpoint.clone(), format!("{milliseconds:.2} ms"), status.version, node]);
                }
                Err(error) => {
                    list.push(json!({"endpoint": endpoint, "ok": false, "error": error.to_string()}));
                    columns.row([endpoint.clone(), "-".into(), "-".into(), error.to_string()]);
                }
            }
        }
        out.show(|| columns.to_string(), || Value::Array(list))?;
        Ok(if answered > 0 { Exit::Done } else { Exit::Failed })
    }
}

/// Requests the status of a node from that node alone, and measures the latency.
async fn ping(global: &Global, endpoint: &str) -> Result<(Duration, StatusResponse), trilith_client::Error> {
    let only = Global { endpoint: vec![endpoint.to_owned()], session: None, ..global.clone() };
    let admin =
        only.connect().await?.admin_at(endpoint).with_deadline(global.timeout.unwrap_or(PING_TIMEOUT));
    let request = StatusRequest { source: StatusSource::AskedNode.into() };
    // The first call opens the connection.
    admin.status(request).await?;
    let started = Instant::now();
    let status = admin.status(request).await?;
    Ok((started.elapsed(), status))
}
