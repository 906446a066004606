//! Changes the security mode of the nodes step by step, without a moment in which nodes reject each
//! other: between `Open` and `Required` they first use TLS where they can.

use crds::cluster::SecurityMode;

use crate::cluster::intent::Intent;
use crate::cluster::observed::ObservedCluster;
use crate::dataplane::ClusterView;

/// The name of the setting.
const SETTING: &str = "security";
/// How long all nodes may take to apply a change, in seconds.
const CHANGE_SECONDS: i64 = 30;

/// The mode that the nodes have. Without the setting, each node has the mode with which it was started.
pub fn current_mode(view: &ClusterView) -> SecurityMode {
    let started_secure = || !view.nodes.is_empty() && view.nodes.values().all(|node| node.requires_security);
    match view.settings.get(SETTING).map(|setting| setting.value.as_str()) {
        Some("required") => SecurityMode::Required,
        Some("offered") => SecurityMode::Offered,
        None if started_secure() => SecurityMode::Required,
        _ => SecurityMode::Open,
    }
}

/// Why the nodes cannot use TLS yet.
pub fn obstacle(view: &ClusterView) -> Option<String> {
    let unprepared = view.nodes.values().find(|node| !node.alive || node.certificate_expires == 0)?;
    let why = if unprepared.alive { "has no certificates yet" } else { "does not respond" };
    Some(format!("{} {why}", unprepared.name))
}

/// The setting for the next mode. None: it is not needed, or cannot be set yet.
pub(super) fn setting(intent: &Intent, view: &ClusterView, now: i64) -> Option<(String, String)> {
    let is_declared = view.settings.get(SETTING).is_some_and(|set| set.declared_in == intent.declared_in);
    let value = match next_mode(intent.security, view, now) {
        SecurityMode::Open if !is_declared => return None,
        // Nodes that were started with another mode need to know it.
        SecurityMode::Open => "open",
        SecurityMode::Offered => "offered",
        SecurityMode::Required if !is_declared && obstacle(view).is_some() => return None,
        SecurityMode::Required => "required",
    };
    Some((SETTING.to_owned(), value.to_owned()))
}

fn next_mode(declared: SecurityMode, view: &ClusterView, now: i64) -> SecurityMode {
    use SecurityMode::{Offered, Open, Required};
    let current = current_mode(view);
    let is_recent = view.settings.get(SETTING).is_some_and(|set| now - set.changed_at < CHANGE_SECONDS);
    match (current, declared) {
        (Open, Offered | Required) | (Offered, Required) if obstacle(view).is_some() => current,
        // All nodes must have applied the last change.
        (Offered, Open | Required) if is_recent => current,
        (Open, Required) | (Required, Open) => Offered,
        _ => declared,
    }
}

/// The seconds until the next step towards the declared mode. Nothing reports that nodes are ready for
/// it.
pub(super) fn next_step_in(intent: &Intent, observed: &ObservedCluster) -> Option<u64> {
    let view = observed.data.known()?;
    (current_mode(view) != intent.security).then_some(CHANGE_SECONDS.unsigned_abs())
}
