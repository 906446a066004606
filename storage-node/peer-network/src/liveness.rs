//! The liveness of the other nodes. Each one gets one ping per heartbeat interval, regardless of
//! the number of groups that it shares with this node. The response also says whether its disk is
//! nearly full.
//!
//! Followers rely on these pings while their leader hibernates, or its heartbeats wait for their turn: see
//! `raft::timers`.
//!
//! A node that lacks processor time responds late, and sees responses late. Another leader would not help, so
//! pings to and from such a node have a longer timeout. A process that has ended still fails them at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use internal::{DiskLevel, Pong};
use parking_lot::Mutex;
use placement::NodeId;
use raft_log::type_config::StoredMembership;
use runtime::admission::{Load, Signal, State};
use runtime::seams::{clock, random};
use tokio::sync::watch;
use tokio::time::Instant;

use super::leader_lease::is_quorum;
use super::peers::Peers;

/// The round trip to a node is the shortest among this number of pings. Longer ones have waited for a processor.
const ROUND_TRIP_SAMPLES: usize = 16;
/// How long a node may be silent while it or its observer is starved.
pub const STARVED_TIMEOUT: Duration = Duration::from_secs(3);

/// What the pings say about a node that has not failed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Contact {
    /// When its current process first responded. None before the first ping.
    pub process_since: Option<Instant>,
    /// Whether its messages may be late, because it or this node is starved.
    pub is_slow: bool,
    /// How long the heartbeats of its leaders wait for their turn.
    pub heartbeat_delay: Duration,
}

impl Contact {
    /// Whether its current process has already run at this time.
    pub fn covers(&self, time: Instant) -> bool {
        self.process_since.is_some_and(|since| since <= time)
    }
}

/// The last responses of the other nodes.
#[derive(Debug)]
pub struct Liveness {
    process: u64,
    heartbeat_delay_ms: AtomicU32,
    load: Arc<Load>,
    nodes: Mutex<BTreeMap<NodeId, NodeLiveness>>,
    /// When each node has last pinged this one.
    callers: Mutex<BTreeMap<NodeId, Instant>>,
    /// The number of nodes whose disk is nearly full. It is read before each write and is usually
    /// 0.
    nearly_full: AtomicUsize,
    /// How often a node has responded again after a failed ping.
    recoveries: watch::Sender<u64>,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
#[derive(Debug, Clone, Copy, Default)]
struct NodeLiveness {
    /// When the last ping with a response was sent, and the process that responded.
    last_response: Option<(Instant, u64)>,
    /// Whether the latest ping has failed.
    ping_failed: bool,
    ping_in_flight: bool,
    /// Whether the disk is nearly full, by the response to the latest ping. False without one.
    disk: DiskLevel,
    /// Whether it cannot reach this node, by the same response.
    cannot_reach_this_node: bool,
    /// Whether it lacks processor time, by the same response.
    is_starved: bool,
    /// By its last response.
    heartbeat_delay: Duration,
    process_since: Option<Instant>,
    /// The durations of the last pings, the newest first.
    round_trips: [Option<Duration>; ROUND_TRIP_SAMPLES],
}

impl NodeLiveness {
    fn is_unresponsive(&self, silent_for: Duration) -> bool {
        self.ping_failed && self.last_response.is_none_or(|(at, _)| at.elapsed() > silent_for)
    }
}

impl Liveness {
    pub(crate) fn new(load: Arc<Load>) -> Self {
        Self {
            process: random::next_u64(),
            heartbeat_delay_ms: AtomicU32::new(0),
            load,
            nodes: Mutex::default(),
            callers: Mutex::default(),
            nearly_full: AtomicUsize::new(0),
            recoveries: watch::Sender::default(),
        }
    }

    pub(crate) fn record_ping(&self, caller: NodeId) {
        self.callers.lock().insert(caller, clock::now());
    }

    /// The nodes that have pinged this one within this time. Its map may be too old to have them.
    pub fn callers(&self, within: Duration) -> Vec<NodeId> {
        let callers = self.callers.lock();
        callers.iter().filter(|(_, at)| at.elapsed() <= within).map(|(node, _)| *node).collect()
    }

    /// The response of this process to a ping.
    pub(crate) fn pong(&self, disk: DiskLevel, cannot_reach_caller: bool) -> Pong {
        Pong {
            process: self.process,
            disk: disk.into(),
            heartbeat_delay_ms: self.heartbeat_delay_ms.load(Ordering::Relaxed),
            cannot_reach_caller,
            is_starved: self.is_starved(),
        }
    }

    fn is_starved(&self) -> bool {
        self.load.is(State::Starved)
    }

    /// Whether a node responds, but its messages may be late because it or this node is starved.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.contact(node, Duration::ZERO).is_some_and(|contact| contact.is_slow)
    }

    /// None if the node is unresponsive for longer than this.
    pub fn contact(&self, node: NodeId, silent_for: Duration) -> Option<Contact> {
        let nodes = self.nodes.lock();
        let Some(seen) = nodes.get(&node) else { return Some(Contact::default()) };
        (!seen.is_unresponsive(silent_for)).then(|| Contact {
            process_since: seen.process_since,
            is_slow: seen.last_response.is_some()
                && !seen.ping_failed
                && (seen.is_starved || self.is_starved()),
            heartbeat_delay: seen.heartbeat_delay,
        })
    }

    /// The nodes that are not unresponsive for longer than this, and since when their processes are known. The list
    /// changes with each failure, recovery or restart.
    pub fn processes(&self, silent_for: Duration) -> Vec<(NodeId, Option<Instant>)> {
        let nodes = self.nodes.lock();
        let responsive = nodes.iter().filter(|(_, seen)| !seen.is_unresponsive(silent_for));
        responsive.map(|(node, seen)| (*node, seen.process_since)).collect()
    }

    /// Tells the other nodes how long the heartbeats of this one wait for their turn.
    pub fn announce_heartbeat_delay(&self, delay: Duration) {
        self.heartbeat_delay_ms
            .store(u32::try_from(delay.as_millis()).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    pub fn heartbeat_delay(&self) -> Duration {
        Duration::from_millis(self.heartbeat_delay_ms.load(Ordering::Relaxed).into())
    }

    /// Finds the node with the fullest disk, if it is nearly full. Nodes that do not respond are ignored.
    pub(crate) fn nearly_full(&self, nodes: impl FnOnce() -> Vec<NodeId>) -> Option<(DiskLevel, NodeId)> {
        if self.nearly_full.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let nodes = nodes();
        let seen = self.nodes.lock();
        let levels = nodes.into_iter().filter_map(|node| Some((seen.get(&node)?.disk, node)));
        levels.filter(|(level, _)| *level > DiskLevel::Normal).max()
    }

    /// Whether a node has responded within this time, and its latest ping has not failed.
    pub fn is_alive(&self, node: NodeId, within: Duration) -> bool {
        let seen = self.nodes.lock().get(&node).copied().unwrap_or_default();
        !seen.ping_failed && seen.last_response.is_some_and(|(at, _)| at.elapsed() <= within)
    }

    /// The time that the network needs for a request and its response. None if the node does not respond.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.nodes
            .lock()
            .get(&node)
            .filter(|seen| !seen.ping_failed)?
            .round_trips
            .iter()
            .flatten()
            .min()
            .copied()
    }

    /// The time since the last response of a node. None if there was none.
    pub fn time_since_response(&self, node: NodeId) -> Option<Duration> {
        let (at, _) = self.nodes.lock().get(&node)?.last_response?;
        Some(at.elapsed())
    }

    /// Whether the latest ping of a node has failed, and it has not responded for longer than this.
    pub fn is_unresponsive(&self, node: NodeId, silent_for: Duration) -> bool {
        self.nodes.lock().get(&node).is_some_and(|seen| seen.is_unresponsive(silent_for))
    }

    /// Whether a quorum is left without the nodes that are unresponsive for longer than this.
    pub fn does_quorum_respond(&self, membership: &StoredMembership, silent_for: Duration) -> bool {
        is_quorum(membership.membership(), |voter| {
            membership
                .get_node(&voter)
                .is_some_and(|location| !self.is_unresponsive(location.node, silent_for))
        })
    }

    /// Whether a node says that it cannot reach this one.
    pub(super) fn cannot_reach_this_node(&self, node: NodeId) -> bool {
        self.nodes.lock().get(&node).is_some_and(|seen| seen.cannot_reach_this_node)
    }

    /// How often a node has responded again after a failed ping.
    pub fn recoveries(&self) -> u64 {
        *self.recoveries.borrow()
    }

    /// Waits until a node responds, if its latest ping has failed.
    pub(crate) async fn wait_until_responsive(&self, node: NodeId) {
        let mut recoveries = self.recoveries.subscribe();
        while self.is_unresponsive(node, Duration::ZERO) {
            if recoveries.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for the response to a ping. The starvation of this node may begin meanwhile, so the longer timeout is
    /// chosen only after the normal one.
    async fn await_ping<T>(
        &self,
        node: NodeId,
        timeout: Duration,
        period: Duration,
        ping: impl Future<Output = T>,
    ) -> Option<T> {
        let sent = clock::now();
        let mut ping = std::pin::pin!(ping);
        if let Ok(response) = tokio::time::timeout(timeout, &mut ping).await {
            return Some(response);
        }
        if sent.elapsed() > timeout + period {
            self.load.report(Signal::MissedHeartbeat);
        }
        if self.is_slow(node) {
            tokio::time::timeout_at(sent + STARVED_TIMEOUT, ping).await.ok()
        } else {
            None
        }
    }

    fn begin_ping(&self, node: NodeId) -> bool {
        let mut seen = self.nodes.lock();
        let seen = seen.entry(node).or_default();
        !std::mem::replace(&mut seen.ping_in_flight, true)
    }

    fn record_pong(&self, node: NodeId, sent: Instant, answer: Option<Pong>) {
        let mut all = self.nodes.lock();
        let seen = all.entry(node).or_default();
        seen.ping_in_flight = false;
        let had_failed = std::mem::replace(&mut seen.ping_failed, answer.is_none());
        seen.disk = answer.map_or(DiskLevel::Normal, |pong| pong.disk());
        seen.cannot_reach_this_node = answer.is_some_and(|pong| pong.cannot_reach_caller);
        seen.is_starved = answer.is_some_and(|pong| pong.is_starved);
        if let Some(pong) = answer {
            if seen.last_response.is_none_or(|(_, process)| process != pong.process) {
                seen.process_since = Some(clock::now());
            }
            seen.heartbeat_delay = Duration::from_millis(pong.heartbeat_delay_ms.into());
            seen.last_response = Some((sent, pong.process));
            seen.round_trips.rotate_right(1);
            seen.round_trips[0] = Some(sent.elapsed());
        }
        let has_responded = seen.last_response.is_some();
        self.count_nearly_full(&all);
        drop(all);
        if has_responded && !had_failed && answer.is_none() {
            let waited_ms = sent.elapsed().as_millis() as u64;
            tracing::info!(%node, waited_ms, "a node does not respond to a ping");
        }
        if had_failed && answer.is_some() {
            self.recoveries.send_modify(|count| *count += 1);
        }
    }

    fn count_nearly_full(&self, all: &BTreeMap<NodeId, NodeLiveness>) {
        let count = all.values().filter(|seen| seen.disk > DiskLevel::Normal).count();
        self.nearly_full.store(count, Ordering::Relaxed);
    }
}

/// Pings all peers periodically. Runs until it is dropped.
pub async fn ping_peers(peers: Arc<Peers>, period: Duration, timeout: Duration) {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        for peer in peers.known() {
            // A removed node may finish the operations of its clients, but never returns.
            if peers.removed_nodes().contains(peer.node()) && peer.is_unresponsive(Duration::ZERO) {
                continue;
            }
            let liveness = Arc::clone(peers.liveness());
            if liveness.begin_ping(peer.node()) {
                tokio::spawn(async move {
                    let sent = clock::now();
                    let pong = liveness.await_ping(peer.node(), timeout, period, peer.ping()).await.flatten();
                    if pong.is_some() && peer.is_unresponsive(Duration::ZERO) {
                        peer.end_backoff();
                    }
                    liveness.record_pong(peer.node(), sent, pong);
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn pong(process: u64) -> Pong {
        Pong { process, ..Pong::default() }
    }

    #[tokio::test]
    async fn a_node_is_alive_while_its_responses_are_recent() {
        let liveness = Liveness::new(Arc::default());
        let node = NodeId(Uuid::from_u128(1));
        assert!(!liveness.is_alive(node, SECOND));
        liveness.record_pong(node, clock::now(), Some(pong(7)));
        assert!(liveness.is_alive(node, SECOND));
        assert!(liveness.contact(node, SECOND).is_some());
        liveness.record_pong(node, clock::now(), None);
        assert!(!liveness.is_alive(node, SECOND), "the latest ping failed");
        assert!(liveness.contact(node, SECOND).is_some(), "one failed ping is not enough");
        liveness.record_pong(node, clock::now() - 2 * SECOND, Some(pong(7)));
        assert!(liveness.contact(node, SECOND).is_some(), "no ping has failed since");
        liveness.record_pong(node, clock::now(), None);
        assert!(liveness.contact(node, SECOND).is_none(), "the response counts from when the ping was sent");
    }

    #[tokio::test]
    async fn a_node_is_unresponsive_from_a_failed_ping_until_it_responds() {
        let liveness = Arc::new(Liveness::new(Arc::default()));
        let node = NodeId(Uuid::from_u128(1));
        assert!(!liveness.is_unresponsive(node, Duration::ZERO), "it has not been pinged yet");
        liveness.wait_until_responsive(node).await;
        liveness.record_pong(node, clock::now(), None);
        assert!(liveness.is_unresponsive(node, SECOND), "it has never responded");

        let waiting = tokio::spawn({
            let liveness = Arc::clone(&liveness);
            async move { liveness.wait_until_responsive(node).await }
        });
        let mut recoveries = liveness.recoveries.subscribe();
        liveness.record_pong(NodeId(Uuid::from_u128(2)), clock::now(), Some(pong(8)));
        assert!(!recoveries.has_changed().unwrap(), "the other node has always responded");
        liveness.record_pong(node, clock::now(), Some(pong(7)));
        assert!(recoveries.has_changed().unwrap());
        waiting.await.unwrap();
        recoveries.mark_unchanged();
        liveness.record_pong(node, clock::now(), Some(pong(7)));
        assert!(!recoveries.has_changed().unwrap(), "the node has responded before");

        liveness.record_pong(node, clock::now(), None);
        assert!(!liveness.is_unresponsive(node, SECOND), "it responded a moment ago");
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_node_is_another_process() {
        let liveness = Liveness::new(Arc::default());
        let node = NodeId::default();
        let start = clock::now();
        for (process, since) in [(7, 0), (7, 0), (8, 2), (8, 2)] {
            liveness.record_pong(node, clock::now(), Some(pong(process)));
            assert_eq!(liveness.processes(SECOND), [(node, Some(start + SECOND * since))]);
            tokio::time::advance(SECOND).await;
        }
    }

    #[tokio::test]
    async fn a_peer_gets_one_ping_at_a_time() {
        let liveness = Liveness::new(Arc::default());
        let node = NodeId(Uuid::from_u128(1));
        assert!(liveness.begin_ping(node));
        assert!(!liveness.begin_ping(node));
        liveness.record_pong(node, clock::now(), None);
        assert!(liveness.begin_ping(node));
    }

    #[tokio::test]
    async fn a_disk_is_nearly_full_until_its_node_reports_otherwise() {
        let liveness = Liveness::new(Arc::default());
        let full = NodeId(Uuid::from_u128(1));
        let other = NodeId(Uuid::from_u128(2));
        let find_full = || liveness.nearly_full(|| vec![other, full]);
        let respond = |node, disk: DiskLevel| {
            liveness.record_pong(node, clock::now(), Some(Pong { disk: disk.into(), ..pong(7) }));
        };
        assert_eq!(find_full(), None);
        respond(full, DiskLevel::NearlyFull);
        respond(other, DiskLevel::Normal);
        assert_eq!(find_full(), Some((DiskLevel::NearlyFull, full)));
        respond(other, DiskLevel::Critical);
        assert_eq!(find_full(), Some((DiskLevel::Critical, other)));
        respond(other, DiskLevel::Normal);
        assert_eq!(liveness.nearly_full(|| vec![other]), None, "other nodes are not affected");
        liveness.record_pong(full, clock::now(), None);
        assert_eq!(find_full(), None, "a node that is down does not block writes");
        respond(full, DiskLevel::NearlyFull);
        respond(full, DiskLevel::Normal);
        assert_eq!(find_full(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_slow_while_either_side_is_starved_and_its_pings_succeed() {
        let node = NodeId::default();
        for starved in 0..2 {
            let sides = [Liveness::new(Arc::default()), Liveness::new(Arc::default())];
            let is_slow = |responds: bool| {
                sides[0].record_pong(
                    node,
                    clock::now(),
                    responds.then(|| sides[1].pong(DiskLevel::Normal, false)),
                );
                sides[0].is_slow(node)
            };
            assert!(!is_slow(true));
            sides[starved].load.report(Signal::MissedHeartbeat);
            assert!(is_slow(true));
            assert!(!is_slow(false));
            tokio::time::advance(Duration::from_secs(20)).await;
            assert!(!is_slow(true));
        }
    }
}
