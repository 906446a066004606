//! Decides whether evictions wait, so that replicas leave a machine before its pod does.
//!
//! `kubectl drain` evicts right after its cordon, before any operator can react. So with local volumes, evictions
//! are held all the time. The hold ends if a cordoned node gets no replacement.

use super::timers::machine_closed_for;
use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod};

/// The longest wait for a replacement, in seconds. An autoscaler needs some minutes for a machine, and managed
/// platforms give up on a drain after a quarter of an hour.
const MAX_WAIT_SECONDS: u64 = 300;
/// The longest wait for the replicas to move. A move may be stuck.
const MAX_MOVE_SECONDS: u64 = 3_600;

/// `empties_machine` is whether replicas are leaving a cordoned machine, or are about to.
pub(super) fn are_held(intent: &Intent, observed: &ObservedCluster, empties_machine: bool) -> bool {
    let is_local = |pod: &Pod| observed.machine_of_disk(&pod.seat).is_some();
    let is_cordoned = |pod: &&Pod| observed.machine_of(&pod.seat).is_some_and(|machine| machine.cordoned);
    let may_be_evicted = |pod: &Pod| {
        let wait = match (empties_machine, is_local(pod)) {
            (true, _) => MAX_MOVE_SECONDS,
            (false, true) => intent.repair.delay.min(MAX_WAIT_SECONDS),
            (false, false) => 0,
        };
        pod.ready && machine_closed_for(observed, &pod.seat).unwrap_or(0) >= wait
    };
    intent.repair.enabled
        && observed.pods.iter().any(is_local)
        && !observed.pods.iter().filter(is_cordoned).any(may_be_evicted)
}
