//! The security mode, and what to do before or after it changes.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::v1::NodeStatus;
use units::{milliseconds, show_ms};

use crate::columns::bad;

/// Certificates that expire within this time are shown.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The end of the status: the mode, and a line for each node whose certificates expire soon or that
/// has insecure clients. Empty if there is nothing to show.
pub fn security_text(nodes: &[NodeStatus], now_ms: u64) -> String {
    let mut lines: Vec<String> = mode_text(nodes).into_iter().collect();
    for node in nodes {
        let (Some(entry), Some(report)) = (&node.entry, &node.security) else { continue };
        let left = report.certificate_expires_ms.saturating_sub(now_ms);
        if report.certificate_expires_ms > 0 && left < milliseconds(EXPIRY_WARNING) {
            let when = if left == 0 { "has expired".into() } else { format!("expires in {}", show_ms(left)) };
            lines.push(bad(&format!("{}: a certificate {when}", entry.name)));
        }
        if report.insecure_connections > 0 {
            lines.push(format!(
                "{}: {} insecure connections in the last hour, from {}",
                entry.name,
                report.insecure_connections,
                report.insecure_clients.join(", ")
            ));
        }
    }
    if lines.is_empty() { String::new() } else { format!("\n{}", lines.join("\n")) }
}

/// The security mode. For a short time after a change, or with flags of their own, nodes can differ.
fn mode_text(nodes: &[NodeStatus]) -> Option<String> {
    let mut modes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        let (Some(entry), Some(report)) = (&node.entry, &node.security) else { continue };
        modes.entry(&report.mode).or_default().push(&entry.name);
    }
    let text = match modes.len() {
        0 => return None,
        1 => modes.into_keys().next()?.to_owned(),
        _ => {
            let parts = modes.iter().map(|(mode, nodes)| format!("{mode} on {}", nodes.join(", ")));
            parts.collect::<Vec<_>>().join("; ")
        }
    };
    Some(format!("\nsecurity    {text}"))
}

#[cfg(test)]
mod tests {
    use anstream::adapter::strip_str;
    use proto::v1::{NodeEntry, SecurityReport};

    use super::*;

    #[test]
    fn only_nodes_that_need_attention_are_listed() {
        let day = 24 * 60 * 60 * 1000;
        let node = |name: &str, mode: &str, certificate_expires_ms, insecure_connections| NodeStatus {
            entry: Some(NodeEntry { name: name.to_owned(), ..NodeEntry::default() }),
            security: Some(SecurityReport {
                certificate_expires_ms,
                insecure_connections,
                insecure_clients: vec!["10.0.0.9 redis".to_owned()],
                mode: mode.to_owned(),
                ..SecurityReport::default()
            }),
            ..NodeStatus::default()
        };
        let nodes = [
            node("a", "offered", 0, 0),
            node("b", "offered", 131 * day, 0),
            node("c", "offered", 110 * day, 0),
            node("d", "offered", day, 7),
        ];
        let text = security_text(&nodes, 100 * day);
        let expected = "

security    offered
c: a certificate expires in 10d
d: a certificate has expired
d: 7 insecure connections in the last hour, from 10.0.0.9 redis";
        assert_eq!(strip_str(&text).to_string(), expected);
        assert_eq!(security_text(&[NodeStatus::default()], 100 * day), "");
        let nodes = [node("a", "open", 0, 0), node("b", "required", 0, 0), node("c", "open", 0, 0)];
        assert_eq!(security_text(&nodes, 0), "\n\nsecurity    open on a, c; required on b");
    }
}
