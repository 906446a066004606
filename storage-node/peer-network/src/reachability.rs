//! Which nodes this one reaches, and which of them cannot reach it.
//!
//! An overload must not look like a network failure. So any response counts, however late it is, and
//! silence is measured in checks: a process that gets no processor time makes none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::NodeId;
use tokio::task::JoinSet;

use super::links::LinkState;
use super::peers::Peers;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A failure counts after this many checks in a row. A relay takes over earlier.
const CHECKS_UNTIL_LOST: u32 = 16;

/// The contact with each other node, as of the last check.
#[derive(Default)]
pub struct Reachability {
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
}

#[derive(Debug, Clone, Default)]
struct Contact {
    address: String,
    link: LinkState,
    /// The checks in a row at which the node had not responded.
    silent_checks: u32,
    /// The checks in a row at which the node could not reach this one, although this one could reach it.
    one_way_checks: u32,
}

/// What a check finds out about a node.
#[derive(Debug, Clone, Copy, Default)]
struct Observation {
    link: LinkState,
    /// Whether any response has arrived since the last check.
    has_responded: bool,
    /// Whether the latest ping has failed.
    ping_failed: bool,
    cannot_reach_this_node: bool,
}

impl Reachability {
    /// The nodes that have not responded for some seconds, on any path.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.matching(Contact::is_unreachable)
    }

    /// The nodes that respond, but have not reached this one for some seconds, on any path.
    pub fn one_way(&self) -> BTreeSet<NodeId> {
        self.matching(Contact::is_one_way)
    }

    /// The nodes to which this one has no direct connections, or cannot open further ones.
    pub fn broken_links(&self) -> BTreeSet<NodeId> {
        self.matching(|contact| contact.link != LinkState::Direct)
    }

    /// Whether the last check found a failure on all paths to a node.
    pub(super) fn is_failing(&self, node: NodeId) -> bool {
        let contacts = self.contacts.lock();
        contacts
            .get(&node)
            .is_some_and(|contact| contact.silent_checks > 0 || contact.link == LinkState::Down)
    }

    /// Whether this is the peer address of another node of the cluster.
    pub(super) fn is_peer(&self, address: &str) -> bool {
        self.contacts.lock().values().any(|contact| contact.address == address)
    }

    fn matching(&self, test: impl Fn(&Contact) -> bool) -> BTreeSet<NodeId> {
        self.contacts.lock().iter().filter(|(_, contact)| test(contact)).map(|(node, _)| *node).collect()
    }
}

impl Contact {
    fn record(&mut self, observation: Observation) {
        let count = |checks: u32, holds: bool| if holds { checks.saturating_add(1) } else { 0 };
        // If neither side can connect, as in an outage of DNS, no node is better off than the other.
        let is_one_way = observation.cannot_reach_this_node && observation.link != LinkState::Down;
        self.link = observation.link;
        self.silent_checks = count(self.silent_checks, observation.ping_failed && !observation.has_responded);
        self.one_way_checks = count(self.one_way_checks, is_one_way);
    }

    fn is_unreachable(&self) -> bool {
        self.silent_checks >= CHECKS_UNTIL_LOST
    }

    fn is_one_way(&self) -> bool {
        self.one_way_checks >= CHECKS_UNTIL_LOST
    }

    fn is_suspect(&self) -> bool {
        self.silent_checks > 0 || self.one_way_checks > 0
    }

    fn can_relay(&self) -> bool {
        self.link == LinkState::Direct && self.silent_checks == 0
    }
}

/// Checks the contact with the other members of the cluster, and probes their links. They are all pinged from
/// then on, also if they share no group with this node. Runs until it is dropped.
pub async fn monitor(peers: Arc<Peers>, others: impl Fn() -> Vec<NodeId>) {
    let mut probes = JoinSet::new();
    loop {
        let contacts = check(&peers, others());
        let relays = contacts.values().filter(|contact| contact.can_relay());
        let relays: Vec<&str> = relays.map(|contact| contact.address.as_str()).collect();
        for contact in contacts.values() {
            if let Some(probe) = peers.links().due_probe(&contact.address, contact.is_suspect(), &relays) {
                probes.spawn(probe);
            }
        }
        peers.links().retain(|address| contacts.values().any(|contact| contact.address == address));
        *peers.reachability().contacts.lock() = contacts;
        while probes.try_join_next().is_some() {}
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn check(peers: &Peers, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Contact> {
    let contacts = nodes.into_iter().filter_map(|node| {
        let mut contact = peers.reachability().contacts.lock().get(&node).cloned().unwrap_or_default();
        contact.address = peers.shared.addresses.peer_address(node)?;
        let peer = peers.peer(node);
        contact.record(Observation {
            link: peers.links().state(&contact.address),
            has_responded: peer.take_has_responded(),
            ping_failed: peer.is_unresponsive(Duration::ZERO),
            cannot_reach_this_node: peers.liveness().cannot_reach_this_node(node),
        });
        Some((node, contact))
    });
    contacts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_checks(count: u32, observation: Observation) -> Contact {
        let mut contact = Contact::default();
        (0..count).for_each(|_| contact.record(observation));
        contact
    }

    #[test]
    fn a_node_whose_responses_are_only_late_is_reachable() {
        let silence = Observation { ping_failed: true, ..Observation::default() };
        assert!(!after_checks(CHECKS_UNTIL_LOST - 1, silence).is_unreachable());
        let mut contact = after_checks(CHECKS_UNTIL_LOST, silence);
        assert!(contact.is_unreachable());
        contact.record(Observation { has_responded: true, ..silence });
        contact.record(silence);
        assert!(!contact.is_unreachable());
        assert!(
            !after_checks(CHECKS_UNTIL_LOST, Observation::default()).is_unreachable(),
            "no ping was sent"
        );
    }

    #[test]
    fn nodes_that_only_have_their_old_connections_stay_in_contact() {
        let blocked =
            Observation { has_responded: true, cannot_reach_this_node: true, ..Observation::default() };
        assert!(after_checks(CHECKS_UNTIL_LOST, blocked).is_one_way());
        let mutual = after_checks(CHECKS_UNTIL_LOST, Observation { link: LinkState::Down, ..blocked });
        assert!(!mutual.is_one_way() && !mutual.is_unreachable());
    }
}
