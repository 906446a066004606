//! Stops the processes of nodes on request, and starts them again. Their pods and volumes stay, so
//! that files can be inspected or repaired.
//!
//! A pod is fenced by a restart: the template of its pool lists the nodes whose processes must not
//! run, so the pod also stays fenced if Kubernetes recreates it. While a node is fenced, no other
//! operation changes the topology. Otherwise the node would be replaced.

use std::collections::{BTreeMap, BTreeSet};

use crds::conditions::Reason;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod, PoolTemplate};

use super::{Decision, Gate, Problem, Step, roll};

/// Restarts the pods whose state differs from the request, one at a time unless it is forced.
pub(super) fn decide(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let mut steps = Vec::new();
    let mut messages = Vec::new();
    // The nodes of each pool that are fenced after these steps.
    let is_wanted = |name: &&String| intent.fence.includes(name);
    let listed = |template: &PoolTemplate| template.fenced.iter().filter(is_wanted).cloned().collect();
    let mut fenced: BTreeMap<&String, BTreeSet<String>> =
        observed.templates.iter().map(|(pool, template)| (pool, listed(template))).collect();
    for pod in observed.pods.iter().filter(|pod| !pod.deleting && !is_done(intent, observed, pod)) {
        match gate(intent, observed, pod) {
            Ok(gate) => {
                let in_pool = fenced.entry(&pod.seat.pool).or_default();
                in_pool.extend(intent.fence.includes(&pod.name).then(|| pod.name.clone()));
                steps.extend(observed.data.known().and_then(|view| roll::transfer_leaders(view, pod)));
                steps.push(Step::FencePod {
                    pod: pod.name.clone(),
                    uid: pod.uid.clone(),
                    gate,
                    pool: pod.seat.pool.clone(),
                    fenced: in_pool.clone(),
                });
                if !matches!(gate, Gate::Fenced | Gate::Forced) {
                    break;
                }
            }
            Err(why) if observed.must_keep_pod(&pod.seat) => {
                messages.push(format!("{} cannot be fenced: {why}", pod.name));
            }
            Err(why) => messages.push(format!(
                "{} cannot be fenced: {why}; to fence it anyway, add force to the annotation \
                 kv.trilith.dev/fenced",
                pod.name
            )),
        }
    }
    if !steps.is_empty() {
        return Decision::Act(steps);
    }
    messages.extend(unknown_names(intent, observed));
    let fenced: Vec<String> = fenced.into_values().flatten().collect();
    if fenced.is_empty() {
        let message = messages.join("; ");
        return match message.is_empty() {
            true => Decision::Nothing,
            false => Decision::CannotAct(Problem { reason: Reason::Blocked, message }),
        };
    }
    let are = if fenced.len() == 1 { "is" } else { "are" };
    let fenced =
        format!("{} {are} fenced, so no node is replaced, updated, added or removed", fenced.join(", "));
    messages.insert(0, fenced);
    let problem = Problem { reason: Reason::Fenced, message: messages.join("; ") };
    // Without a majority nothing is replaced, and stopped pods must be able to start.
    match observed.data.known() {
        Some(_) => Decision::Block(problem),
        None => Decision::CannotAct(problem),
    }
}

/// Whether a pod runs as requested, and will do so after it was recreated.
fn is_done(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    let is_listed =
        observed.templates.get(&pod.seat.pool).is_some_and(|template| template.fenced.contains(&pod.name));
    let wanted = intent.fence.includes(&pod.name);
    pod.fenced == wanted && is_listed == wanted
}

/// The check before a pod is restarted. Otherwise, why it must not stop.
fn gate(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> Result<Gate, String> {
    if observed.must_keep_pod(&pod.seat) {
        return Err("its claim is being deleted, so a restart would lose its data".to_owned());
    }
    if pod.fenced {
        return Ok(Gate::Fenced);
    }
    if intent.fence.forced {
        return Ok(Gate::Forced);
    }
    if pod.is_stuck(observed.now) {
        return Ok(roll::stuck_gate(pod));
    }
    let view = observed.data.known().ok_or("no majority of the nodes responds")?;
    // The data plane notices some seconds later that a node has stopped.
    let is_ready =
        |name: &str| observed.pods.iter().any(|other| other.name == name && other.ready && !other.deleting);
    let mut others = view.nodes.values().filter(|node| node.alive && node.name != pod.name);
    if let Some(node) = others.find(|node| !is_ready(&node.name)) {
        return Err(format!("{} is not ready", node.name));
    }
    // A node that does not respond takes part in no quorum.
    let is_needed = view.node_named(&pod.name).is_some_and(|node| node.alive);
    if is_needed && view.not_fault_tolerant > 0 {
        return Err("partitions would lose their quorum".to_owned());
    }
    if !intent.update.allow_single_replica && view.tables.iter().any(|table| table.replicas == 1) {
        return Err("a table has one replica".to_owned());
    }
    roll::restart_gate(intent, observed, view, pod).ok_or_else(|| "its identity is unknown".to_owned())
}

/// A message about names in the annotation that belong to no node.
fn unknown_names(intent: &Intent, observed: &ObservedCluster) -> Option<String> {
    let exists = |name: &String| {
        observed.pods.iter().any(|pod| pod.name == *name)
            || observed.sets.keys().any(|seat| intent.pod_name(seat) == *name)
    };
    let unknown: Vec<&str> =
        intent.fence.nodes.iter().filter(|name| !exists(name)).map(String::as_str).collect();
    let names = unknown.join(", ");
    (!names.is_empty())
        .then(|| format!("the annotation kv.trilith.dev/fenced names {names}, but there is no such node"))
}
