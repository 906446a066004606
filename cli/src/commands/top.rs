//! `trilith top`

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use proto::v1::{TopNode, TopRequest, TopResponse, TopRow, TopUsage};
use units::show_bytes;

use crate::arguments::Global;
use crate::columns::Columns;
use crate::escape::escape_field;
use crate::exit::Exit;
use crate::output::Output;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const MAX_NAME_BYTES: usize = 40;
/// Smaller parts of the waits of a node are left out.
const MIN_WAIT_PERCENT: f64 = 5.0;

/// Show who causes the load, and where requests wait.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith top
  trilith top --by bytes --table orders
  trilith top --once

The figures are estimates from a sample of the last ten seconds, for all nodes and protocols. In a
terminal, they are refreshed until Ctrl-C. SHARE is the part of all requests, by the chosen order.
EXECUTION is the part of each second in which leaders executed these writes or scripts.
Keys are shown to users who may read them, and other users and scripts to administrators.")]
pub struct Top {
    /// The order of the rows
    #[arg(long, value_enum, default_value_t = Order::Calls)]
    by: Order,
    /// The number of rows in each list
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=50))]
    limit: u32,
    /// Print the figures once, also in a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    Calls,
    Bytes,
    Time,
    Execution,
}

impl Order {
    fn of(self, usage: Option<TopUsage>) -> f64 {
        let usage = usage.unwrap_or_default();
        match self {
            Self::Calls => usage.calls,
            Self::Bytes => usage.bytes,
            Self::Time => usage.seconds,
            Self::Execution => usage.execution_seconds,
        }
    }
}

impl Top {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let table = if global.table_is_given { global.table.clone() } else { String::new() };
        let request = TopRequest { table, limit: self.limit };
        let admin = global.connect().await?.admin();
        let refreshes = !self.once && !out.is_json() && io::stdout().is_terminal();
        loop {
            let top = admin.top(request.clone()).await?;
            if refreshes {
                out.clear_screen()?;
            }
            out.show(|| self.text(&top), || views::TopView::from(top.clone()))?;
            if !refreshes {
                return Ok(Exit::Done);
            }
            out.flush()?;
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    fn text(&self, top: &TopResponse) -> String {
        let mut parts = vec![nodes(&top.nodes)];
        parts.extend(
            top.missing_nodes.iter().map(|node| format!("{node} does not respond: its load is missing")),
        );
        let lists = [
            ("TABLE", &top.tables),
            ("KEY", &top.keys),
            ("OPERATION", &top.operations),
            ("USER", &top.users),
            ("CLIENT", &top.clients),
        ];
        for (heading, rows) in lists {
            parts.push(match heading {
                _ if !rows.is_empty() => self.list(heading, rows.clone(), top.total),
                "TABLE" => "no requests in the last ten seconds".to_owned(),
                "KEY" if !top.tables.is_empty() => "no key that you may read stands out".to_owned(),
                _ => continue,
            });
        }
        parts.join("\n\n")
    }

    #[expect(clippy::cast_sign_loss, reason = "sizes are not negative")]
    fn list(&self, heading: &str, mut rows: Vec<TopRow>, total: Option<TopUsage>) -> String {
        rows.sort_by(|one, other| self.by.of(other.usage).total_cmp(&self.by.of(one.usage)));
        let mut columns =
            Columns::new(["SHARE", "CALLS/S", "BYTES/S", "SIZE", "LATENCY", "EXECUTION", heading]);
        for row in rows.iter().take(self.limit as usize) {
            let usage = row.usage.unwrap_or_default();
            columns.row([
                format!("{:.0} %", 100.0 * ratio(self.by.of(row.usage), self.by.of(total))),
                rate(usage.calls),
                show_bytes(usage.bytes as u64),
                show_bytes(ratio(usage.bytes, usage.calls) as u64),
                milliseconds(ratio(usage.seconds, usage.calls)),
                format!("{:.0} %", 100.0 * usage.execution_seconds),
                name_of(row, heading),
            ]);
        }
        columns.to_string()
    }
}

fn nodes(nodes: &[TopNode]) -> String {
    let mut columns =
        Columns::new(["NODE", "CALLS/S", "CORES", "FREE", "DELAY", "SYNC", "STATE", "WAITING", "FOR"]);
    for node in nodes {
        let waiting: f64 =
            node.waits.iter().map(|wait| wait.requests).fold(0.0, |sum, requests| sum + requests);
        let shares = node.waits.iter().map(|wait| (&wait.cause, 100.0 * ratio(wait.requests, waiting)));
        let shares = shares.filter(|(_, percent)| *percent >= MIN_WAIT_PERCENT);
        let shares = shares.map(|(cause, percent)| format!("{cause} {percent:.0} %"));
        let rejecting = node.waits.iter().filter(|wait| wait.rejections > 0.0);
        let rejections = rejecting.map(|wait| format!("{} rejects {}/s", wait.cause, rate(wait.rejections)));
        columns.row([
            node.name.clone(),
            rate(node.calls),
            format!("{:.2}", node.processor_used_cores),
            format!("{:.2}", node.processor_free_cores),
            milliseconds(node.processor_delay_seconds),
            node.sync_seconds.map_or_default(milliseconds),
            node.states.join(","),
            format!("{waiting:.1}"),
            shares.chain(rejections).collect::<Vec<_>>().join(", "),
        ]);
    }
    columns.to_string()
}

fn name_of(row: &TopRow, heading: &str) -> String {
    let key = escape_field(row.key.as_deref().unwrap_or_default(), MAX_NAME_BYTES);
    let user = match row.user.as_deref() {
        Some("") => "(anonymous)",
        Some(user) => user,
        None if matches!(heading, "USER" | "CLIENT") => "(other users)",
        None => "",
    };
    let client_name = escape_field(row.client_name.as_bytes(), MAX_NAME_BYTES);
    let parts = [
        &row.table,
        &key,
        user,
        &row.protocol,
        &row.operation,
        &row.script,
        &row.client_address,
        &client_name,
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

fn rate(per_second: f64) -> String {
    if per_second < 10.0 { format!("{per_second:.1}") } else { format!("{per_second:.0}") }
}

fn milliseconds(seconds: f64) -> String {
    format!("{}ms", rate(seconds * 1_000.0))
}
