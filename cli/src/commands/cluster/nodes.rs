//! Formats nodes and the status of the cluster.

use proto::v1::problem::Severity;
use proto::v1::status_response::Health;
use proto::v1::{NodeEntry, NodeLoad, NodeStatus, Problem, StatusResponse};
use units::{show_bytes, show_ms};
use views::id;

use crate::columns::{Columns, bad, good};

/// Formats nodes as a table.
pub fn node_columns(nodes: &[NodeStatus]) -> Columns {
    let mut columns = Columns::new([
        "NAME",
        "STATE",
        "LIVENESS",
        "META",
        "REPLICAS",
        "LEADERS",
        "LAG",
        "DISK USED",
        "DISK FREE",
        "MEMORY",
        "UPTIME",
        "VERSION",
        "ADDRESS",
        "ZONE",
        "ID",
    ]);
    for node in nodes {
        let entry = node.entry.clone().unwrap_or_default();
        columns.row([
            entry.name.clone(),
            state_name(&entry),
            liveness(node),
            if node.has_meta_replica { "yes" } else { "" }.to_owned(),
            replicas_and_limit(node, &entry),
            leaders(node),
            reported(node, |_| node.entries_behind.to_string()),
            reported(node, |load| show_bytes(load.disk_used_bytes)),
            reported(node, disk_free),
            reported(node, |load| show_bytes(load.memory_bytes)),
            reported(node, uptime),
            node.version.clone(),
            entry.addresses.clone().unwrap_or_default().grpc,
            entry.zone.clone(),
            id(&entry.node),
        ]);
    }
    columns
}

/// Like [`node_columns`], but with less than 100 characters per line if addresses are short.
fn short_node_columns(nodes: &[NodeStatus]) -> Columns {
    let mut columns =
        Columns::new(["NAME", "STATE", "LIVENESS", "REPLICAS", "LEADERS", "DISK FREE", "UPTIME", "ADDRESS"]);
    for node in nodes {
        let entry = node.entry.clone().unwrap_or_default();
        columns.row([
            entry.name.clone(),
            state_name(&entry),
            liveness(node),
            replicas(node).to_string(),
            leaders(node),
            reported(node, disk_free),
            reported(node, uptime),
            entry.addresses.unwrap_or_default().grpc,
        ]);
    }
    columns
}

/// A metric from the last report of a node, or `-` without a report.
fn reported(node: &NodeStatus, metric: impl Fn(&NodeLoad) -> String) -> String {
    node.load.as_ref().map_or_else(|| "-".to_owned(), metric)
}

fn replicas(node: &NodeStatus) -> u64 {
    node.load.map_or(node.assigned_replicas, |load| load.replicas)
}

/// The number of replicas, and the number that the node can hold.
fn replicas_and_limit(node: &NodeStatus, entry: &NodeEntry) -> String {
    match entry.max_replicas {
        0 => replicas(node).to_string(),
        limit => format!("{} of {limit}", replicas(node)),
    }
}

/// The partitions of an unreachable node have elected other leaders since its last report.
fn leaders(node: &NodeStatus) -> String {
    reported(node, |load| if node.alive { load.leaders.to_string() } else { "0".to_owned() })
}

fn disk_free(load: &NodeLoad) -> String {
    let full = if load.disk_nearly_full { bad(" (nearly full)") } else { String::new() };
    format!("{}{full}", show_bytes(load.disk_free_bytes))
}

fn uptime(load: &NodeLoad) -> String {
    show_ms(load.uptime_ms / 1000 * 1000)
}

fn liveness(node: &NodeStatus) -> String {
    match node.last_heartbeat_ms_ago / 1000 {
        _ if node.alive => good("alive"),
        0 => bad("unreachable"),
        seconds => bad(&format!("unreachable for {}", show_ms(seconds * 1000))),
    }
}

/// Formats the status of the cluster as text.
pub fn status_text(status: &StatusResponse) -> String {
    if status.cluster.is_empty() {
        return "this node is not in a cluster yet: `trilith cluster init` creates one, \
                `trilith cluster join HOST:PORT` joins one"
            .to_owned();
    }
    if status.local && status.map_revision == 0 {
        return status.summary.clone();
    }
    let leader = match name_of(&status.meta_leader, &status.nodes) {
        Some(name) => name,
        None if status.local => "unknown".to_owned(),
        None => "none".to_owned(),
    };
    let mut lines = vec![
        format!("cluster     {}", id(&status.cluster)),
        format!("version     {} (active cluster version {})", status.version, status.cluster_version),
        format!("leader      {leader}"),
        format!("tables      {}", status.tables),
        format!("partitions  {}", status.partitions),
    ];
    if !status.local {
        lines.push(format!("moves       {} active{}", status.active_moves, balance(status)));
    }
    if !status.idle_nodes.is_empty() {
        lines.push(format!("idle        {}", status.idle_nodes));
    }
    lines.push(format!("health      {}", health(status)));
    let nodes = short_node_columns(&status.nodes);
    match status.problems.is_empty() {
        true => format!("{}\n\n{nodes}", lines.join("\n")),
        false => format!("{}\n\n{}\n\n{nodes}", lines.join("\n"), problem_columns(&status.problems)),
    }
}

/// Formats problems as a table. The advice is below the message.
fn problem_columns(problems: &[Problem]) -> Columns {
    let mut columns = Columns::new(["SEVERITY", "FOR", "PROBLEM"]);
    for problem in problems {
        let severity = severity_name(problem);
        let severity = if problem.severity() == Severity::Info { severity } else { bad(&severity) };
        let seconds = |milliseconds: u64| show_ms(milliseconds / 1000 * 1000);
        let reported = match problem.last_reported_ms_ago {
            0 => String::new(),
            ms_ago => format!(" (last reported {} ago)", seconds(ms_ago)),
        };
        columns.row([severity, seconds(problem.since_ms_ago), format!("{}{reported}", problem.message)]);
        columns.row([String::new(), String::new(), problem.advice.clone()]);
    }
    columns
}

fn severity_name(problem: &Problem) -> String {
    problem.severity().name()
}

/// Shows whether the cluster is balanced. Suggests a rebalance only if all nodes are alive.
fn balance(status: &StatusResponse) -> &'static str {
    match status.balanced {
        true => ", balanced",
        false if status.active_moves == 0 && status.nodes.iter().all(|node| node.alive) => {
            ", not balanced: `trilith rebalance` shows the plan"
        }
        false => "",
    }
}

/// The health, with the summary unless the list of problems has the reason.
fn health(status: &StatusResponse) -> String {
    let name = status.health().name();
    match status.health() {
        Health::Healthy => good(&name),
        _ if status.local || status.problems.is_empty() => bad(&format!("{name}: {}", status.summary)),
        _ => bad(&name),
    }
}

/// The name of a node's state.
pub fn state_name(entry: &NodeEntry) -> String {
    entry.state().name()
}

/// The name of a node.
pub fn name_of(node: &[u8], nodes: &[NodeStatus]) -> Option<String> {
    let mut entries = nodes.iter().filter_map(|status| status.entry.as_ref());
    entries.find(|entry| entry.node == node).map(|entry| entry.name.clone())
}

#[cfg(test)]
mod tests {
    use proto::v1::Addresses;

    use super::*;

    #[test]
    fn a_node_without_a_cluster_suggests_the_next_command() {
        assert!(status_text(&StatusResponse::default()).contains("trilith cluster init"));
    }

    fn unreachable_node() -> NodeStatus {
        let addresses = Some(Addresses { grpc: "127.0.0.1:7400".into(), ..Addresses::default() });
        let entry =
            NodeEntry { node: vec![1; 16].into(), name: "node-1".into(), addresses, ..NodeEntry::default() };
        NodeStatus { entry: Some(entry), last_heartbeat_ms_ago: 61_000, ..NodeStatus::default() }
    }

    fn text(status: &StatusResponse) -> String {
        anstream::adapter::strip_str(&status_text(status)).to_string()
    }

    fn problem(severity: Severity, message: &str) -> Problem {
        Problem {
            severity: severity.into(),
            since_ms_ago: 3_661_500,
            message: message.to_owned(),
            advice: "Do this.".to_owned(),
            ..Problem::default()
        }
    }

    #[test]
    fn problems_are_shown_with_duration_and_advice() {
        let full = problem(Severity::Critical, "node-2 rejects writes");
        let restart = problem(Severity::Info, "node-1 applies settings after a restart");
        let status = StatusResponse {
            cluster: vec![2; 16].into(),
            meta_leader: vec![1; 16].into(),
            nodes: vec![unreachable_node()],
            problems: vec![full, restart],
            health: Health::Critical.into(),
            ..StatusResponse::default()
        };
        let shown = text(&status);
        let table = "\
SEVERITY  FOR   PROBLEM
critical  1h1m  node-2 rejects writes
                Do this.
info      1h1m  node-1 applies settings after a restart
                Do this.
";
        for part in ["leader      node-1", "health      critical\n", table, "unreachable for 1m1s"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
    }

    #[test]
    fn an_unreachable_node_has_its_replicas_but_no_leaders() {
        let unreported = NodeStatus { assigned_replicas: 2, ..unreachable_node() };
        assert_eq!((replicas(&unreported), views::NodeView::from(unreported).replicas), (2, 2));
        let load = Some(NodeLoad { leaders: 5, ..NodeLoad::default() });
        let lost = NodeStatus { load, ..unreachable_node() };
        assert_eq!((leaders(&lost), views::NodeView::from(lost).leaders), ("0".to_owned(), 0));
    }

    #[test]
    fn nodes_are_listed_with_the_number_of_replicas_that_they_can_hold() {
        let mut node = unreachable_node();
        node.load = Some(NodeLoad { replicas: 24, ..NodeLoad::default() });
        assert!(!node_columns(std::slice::from_ref(&node)).to_string().contains("24 of"));
        assert_eq!(views::NodeView::from(node.clone()).max_replicas, None);
        node.entry.as_mut().unwrap().max_replicas = 430;
        assert!(node_columns(std::slice::from_ref(&node)).to_string().contains("24 of 430"));
        assert_eq!(views::NodeView::from(node.clone()).max_replicas, Some(430));
    }

    #[test]
    fn an_unbalanced_cluster_suggests_a_rebalance() {
        let mut node = unreachable_node();
        let cluster = vec![2; 16].into();
        let mut status = StatusResponse { cluster, nodes: vec![node.clone()], ..StatusResponse::default() };
        assert!(!text(&status).contains("rebalance"), "the node may come back");
        node.alive = true;
        status.nodes = vec![node];
        assert!(text(&status).contains("not balanced: `trilith rebalance`"), "{}", text(&status));
        status.balanced = true;
        assert!(text(&status).contains("0 active, balanced"), "{}", text(&status));
    }

    #[test]
    fn the_view_of_a_single_node_omits_what_only_the_leader_knows() {
        let status = StatusResponse {
            cluster: vec![2; 16].into(),
            map_revision: 7,
            nodes: vec![unreachable_node()],
            summary: "No majority.".to_owned(),
            problems: vec![Problem { last_reported_ms_ago: 5_100, ..problem(Severity::Critical, "full") }],
            local: true,
            health: Health::Critical.into(),
            ..StatusResponse::default()
        };
        let shown = text(&status);
        for part in
            ["leader      unknown", "health      critical: No majority.", "full (last reported 5s ago)"]
        {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert!(!shown.contains("moves"), "{shown}");
        let summary = "This node has not received the map.".to_owned();
        assert_eq!(text(&StatusResponse { map_revision: 0, summary: summary.clone(), ..status }), summary);
    }
}
