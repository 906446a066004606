//! The numbers of subscribers on this node, as it reports them to the others.
//!
//! A report has the changes since the previous one. A node that has missed that one asks for all.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use internal::{ReportSubscribersRequest, ReportedPattern, ReportedSubscription, SubscriptionKind};
use parking_lot::Mutex;
use prost::Message as _;
use runtime::seams::random;
use tokio::sync::{Notify, watch};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A node with subscribers reports at least this often.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The most memory that another node needs for the subscriptions of this one.
const MAX_REPORTED_BYTES: usize = 4 << 20;
const CHANNEL_BYTES: usize = 32;
const PATTERN_BYTES: usize = 2 << 10;
/// The longest wait of a subscriber for its report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct SubscriberReports {
    state: Mutex<State>,
    has_changes: Notify,
    /// The number of changes that were sent.
    sent: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    all: BTreeMap<u64, ReportedSubscription>,
    bytes: usize,
    unsent: BTreeMap<u64, ReportedSubscription>,
    /// It stops growing at the limit. The next report then has all subscriptions.
    unsent_bytes: usize,
    changes: u64,
    /// Of the last report.
    version: u64,
    was_truncated: bool,
    taken_changes: u64,
}

/// A channel, or the pattern of one user.
#[derive(Clone, Copy)]
pub(crate) struct SubscriptionName<'a> {
    pub table: &'a str,
    pub kind: SubscriptionKind,
    pub user: &'a str,
    pub name: &'a Bytes,
}

impl SubscriberReports {
    /// Adds a subscriber, or removes one.
    pub(super) fn change(&self, name: SubscriptionName<'_>, subscribers: i64) {
        let id = name.id();
        let mut state = self.state.lock();
        let mut subscription = state.all.remove(&id).unwrap_or_else(|| name.without_subscribers());
        let pattern_bytes = |pattern: &ReportedPattern| PATTERN_BYTES + 2 * pattern.encoded_len();
        let bytes = subscription.pattern.as_ref().map_or(CHANNEL_BYTES, pattern_bytes);
        if subscription.subscribers > 0 {
            state.bytes -= bytes;
        }
        subscription.subscribers = subscription.subscribers.saturating_add_signed(subscribers);
        if subscription.subscribers > 0 {
            state.bytes += bytes;
            state.all.insert(id, subscription.clone());
        }
        if state.unsent_bytes <= MAX_REPORTED_BYTES {
            state.unsent_bytes += bytes;
            state.unsent.insert(id, subscription);
        }
        state.changes += 1;
        self.has_changes.notify_one();
    }

    /// Waits until the nodes that respond know all changes so far.
    pub async fn flush(&self) {
        let changes = self.state.lock().changes;
        let mut sent = self.sent.subscribe();
        let _ = tokio::time::timeout(REPORT_TIMEOUT, sent.wait_for(|sent| *sent >= changes)).await;
    }

    /// Waits until a report is due. [`Self::confirm`] must follow.
    pub async fn next(&self) -> ReportSubscribersRequest {
        let has_subscribers = !self.state.lock().all.is_empty();
        tokio::select! {
            biased;
            () = self.has_changes.notified() => {}
            () = tokio::time::sleep(REPORT_INTERVAL), if has_subscribers => {}
        }
        let mut state = self.state.lock();
        state.taken_changes = state.changes;
        let base_version = std::mem::replace(&mut state.version, random::next_u64().max(1));
        let subscriptions = std::mem::take(&mut state.unsent).into_values().collect();
        let unsent_bytes = std::mem::take(&mut state.unsent_bytes);
        if std::mem::take(&mut state.was_truncated) || unsent_bytes.max(state.bytes) > MAX_REPORTED_BYTES {
            return state.full_report();
        }
        ReportSubscribersRequest { base_version, version: state.version, subscriptions, ..Default::default() }
    }

    /// The last report, with all subscriptions.
    pub fn full_report(&self) -> ReportSubscribersRequest {
        self.state.lock().full_report()
    }

    /// Records that the last report was sent.
    pub fn confirm(&self) {
        self.sent.send_replace(self.state.lock().taken_changes);
    }
}

impl State {
    fn full_report(&mut self) -> ReportSubscribersRequest {
        let is_truncated = self.bytes > MAX_REPORTED_BYTES;
        self.was_truncated |= is_truncated;
        let subscriptions = if is_truncated { Vec::new() } else { self.all.values().cloned().collect() };
        ReportSubscribersRequest { version: self.version, subscriptions, is_truncated, ..Default::default() }
    }
}

impl SubscriptionName<'_> {
    pub(crate) fn id(self) -> u64 {
        let user = if self.kind == SubscriptionKind::Pattern { self.user } else { "" };
        let parts = [self.table.as_bytes(), user.as_bytes(), self.name];
        parts.into_iter().fold(self.kind as u64, |hash, part| xxh3_64_with_seed(part, hash))
    }

    fn without_subscribers(self) -> ReportedSubscription {
        let pattern = (self.kind == SubscriptionKind::Pattern).then(|| ReportedPattern {
            table: self.table.to_owned(),
            user: self.user.to_owned(),
            source: self.name.clone(),
        });
        ReportedSubscription { id: self.id(), subscribers: 0, pattern }
    }
}
