//! `trilith cluster slow`

use clap::Args;
use proto::v1::{ListSlowOperationsRequest, SlowOperation};
use units::show_ms;

use super::events::show_time;
use crate::arguments::Global;
use crate::columns::Columns;
use crate::escape::escape_field;
use crate::exit::Exit;
use crate::output::{Output, note};

/// The maximum length of a key in the table.
const MAX_KEY_BYTES: usize = 40;

/// Show the last slow operations of all nodes, newest first.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith cluster slow
  trilith cluster slow --table orders --node node-2

An operation is slow if it takes at least as long as the setting slow_operation. WAITED is the time
before its last attempt, such as an election. Each node keeps the last 200 slow operations in memory.
Keys are shown to users who may read them. Times are in UTC. A Redis command has its name in
capitals, the digest of its script, and its client: the user, the name and the address.")]
pub struct Slow {
    /// Show only operations that this node received
    #[arg(long, value_name = "NODE", default_value = "", hide_default_value = true)]
    node: String,
    /// The maximum number of operations. 0: all
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

impl Slow {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let table = if global.table_is_given { global.table.clone() } else { String::new() };
        let request = ListSlowOperationsRequest { table, node: self.node, limit: self.limit };
        let listed = global.connect().await?.admin().list_slow_operations(request).await?;
        for node in &listed.missing_nodes {
            note(format!("{node} does not respond: its slow operations are missing"));
        }
        out.show(|| text(&listed.operations), || views::SlowOperationsView::from(listed.clone()))?;
        Ok(Exit::Done)
    }
}

fn text(operations: &[SlowOperation]) -> String {
    if operations.is_empty() {
        return "no slow operations".to_owned();
    }
    let mut columns = Columns::new([
        "TIME",
        "TOOK",
        "WAITED",
        "OPERATION",
        "TABLE",
        "KEY",
        "OUTCOME",
        "NODE",
        "LEADER",
        "CLIENT",
    ]);
    for operation in operations {
        let SlowOperation { operation: kind, outcome, table, node, forwarded_to, .. } = operation.clone();
        let key = operation.key.as_deref().unwrap_or_default();
        columns.row([
            show_time(operation.ended_ms),
            show_ms(operation.took_us / 1_000),
            if operation.attempts > 0 { show_ms(operation.waited_us / 1_000) } else { String::new() },
            if operation.command.is_empty() {
                kind
            } else {
                joined(&[&operation.command.to_uppercase(), &operation.script])
            },
            table,
            escape_field(key, MAX_KEY_BYTES),
            outcome,
            node.clone(),
            // Operations on several partitions have no single leader.
            if operation.attempts > 0 && forwarded_to.is_empty() { node } else { forwarded_to },
            joined(&[&operation.user, &operation.client_name, &operation.client_address]),
        ]);
    }
    columns.to_string()
}

fn joined(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_shown_with_their_duration_and_leader() {
        let put = SlowOperation {
            ended_ms: 1_798_009_241_000,
            node: "node-1".to_owned(),
            protocol: "grpc".to_owned(),
            operation: "put".to_owned(),
            outcome: "done".to_owned(),
            table: "orders".to_owned(),
            key: Some("user:17".into()),
            request_bytes: 214,
            took_us: 1_812_345,
            waited_us: 640_000,
            attempts: 3,
            forwarded_to: "node-2".to_owned(),
            ..SlowOperation::default()
        };
        let scan = SlowOperation {
            operation: "scan".to_owned(),
            key: None,
            attempts: 0,
            forwarded_to: String::new(),
            ..put.clone()
        };
        assert_eq!(views::SlowOperationView::from(scan.clone()).attempts, None);
        let shown = anstream::adapter::strip_str(&text(&[put, scan])).to_string();
        let rows: Vec<Vec<&str>> = shown.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(
            rows[1][2..],
            ["1s812ms", "640ms", "put", "orders", "user:17", "done", "node-1", "node-2"]
        );
        assert_eq!(rows[2][2..], ["1s812ms", "scan", "orders", "done", "node-1"]);
    }
}
