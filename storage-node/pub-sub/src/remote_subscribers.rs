//! The numbers of subscribers on the other nodes. A script cannot wait to ask them.
//!
//! Only the reply to PUBLISH depends on these numbers, and never the delivery.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use internal::{
    PubSubChannel, ReportSubscribersRequest, ReportSubscribersResponse, ReportedSubscription,
    SubscriptionKind,
};
use parking_lot::RwLock;
use redis_commands::glob::Pattern;
use runtime::admission::pacer::StepCount;
use runtime::seams::clock;
use tokio::time::Instant;

use super::pattern_index::PatternIndex;
use super::subscriber_reports::{REPORT_INTERVAL, SubscriptionName};

/// The subscribers of a node no longer count after this time without a report.
const REPORT_TTL: Duration = REPORT_INTERVAL.saturating_mul(5);

/// By the id of the node.
#[derive(Default)]
pub struct RemoteSubscribers(RwLock<BTreeMap<Vec<u8>, NodeSubscribers>>);

#[derive(Default)]
struct NodeSubscribers {
    version: u64,
    reported_at: Option<Instant>,
    /// Such a node counts as one subscriber of each channel. Scripts stop publishing if they get 0.
    is_truncated: bool,
    /// By the id of the subscription.
    counts: HashMap<u64, u64>,
    /// By table, and then by user. The id of a subscription stands for its subscribers.
    patterns: BTreeMap<String, BTreeMap<String, PatternIndex>>,
}

impl RemoteSubscribers {
    pub fn receive(&self, mut report: ReportSubscribersRequest) -> ReportSubscribersResponse {
        // New patterns may need the room of those that have ended.
        report.subscriptions.sort_by_key(|subscription| subscription.subscribers > 0);
        let mut nodes = self.0.write();
        nodes.retain(|_, node| node.is_current());
        let node = nodes.entry(report.node.to_vec()).or_default();
        if report.base_version == 0 {
            *node = NodeSubscribers::default();
        } else if report.base_version != node.version {
            return ReportSubscribersResponse { needs_all: true };
        }
        node.version = report.version;
        node.reported_at = Some(clock::now());
        node.is_truncated = report.is_truncated;
        report.subscriptions.into_iter().for_each(|subscription| node.set(subscription));
        ReportSubscribersResponse { needs_all: false }
    }

    /// The subscribers of a channel. `may_read` says whether the patterns of a user count.
    pub(super) fn count(
        &self,
        channel: &PubSubChannel,
        may_read: impl Fn(&str) -> bool,
        steps: &mut StepCount,
    ) -> u64 {
        let kind = channel.kind();
        let id = SubscriptionName { table: &channel.table, kind, user: "", name: &channel.name }.id();
        let mut count = 0;
        for node in self.0.read().values().filter(|node| node.is_current()) {
            let users = node.patterns.get(&channel.table).filter(|_| kind == SubscriptionKind::Channel);
            let readers = users.into_iter().flatten().filter(|(user, _)| may_read(user));
            let patterns = readers.flat_map(|(_, index)| index.matching(&channel.name, steps));
            let ids = patterns.flat_map(|pattern| &pattern.subscribers).chain([&id]);
            count += ids.filter_map(|id| node.counts.get(id)).sum::<u64>() + u64::from(node.is_truncated);
        }
        count
    }
}

impl NodeSubscribers {
    fn is_current(&self) -> bool {
        self.reported_at.is_some_and(|at| at.elapsed() < REPORT_TTL)
    }

    fn set(&mut self, ReportedSubscription { id, subscribers, pattern }: ReportedSubscription) {
        match subscribers {
            0 => self.counts.remove(&id),
            _ => self.counts.insert(id, subscribers),
        };
        let Some(pattern) = pattern else { return };
        let index = self.patterns.entry(pattern.table).or_default().entry(pattern.user).or_default();
        if subscribers == 0 {
            index.remove(id, &pattern.source);
        } else if let Ok(parsed) = Pattern::parse(Bytes::copy_from_slice(&pattern.source)) {
            // The sender has checked the same limit.
            let _ = index.add(id, &[parsed]);
        }
    }
}

#[cfg(test)]
mod tests {
    use internal::SubscriptionKind::{Channel, Shard};

    use super::super::subscriber_reports::SubscriberReports;
    use super::*;

    fn change(reports: &SubscriberReports, kind: SubscriptionKind, user: &str, name: &str, by: i64) {
        reports.change(SubscriptionName { table: "t", kind, user, name: &name.to_owned().into() }, by);
    }

    fn count(remote: &RemoteSubscribers, name: &'static str) -> u64 {
        let channel = PubSubChannel { table: "t".to_owned(), kind: Channel.into(), name: name.into() };
        remote.count(&channel, |user| user != "stranger", &mut StepCount::default())
    }

    #[tokio::test(start_paused = true)]
    async fn counts_follow_the_reports_also_after_a_lost_one() {
        let reports = SubscriberReports::default();
        let remote = RemoteSubscribers::default();
        for user in ["anna", "anna", "stranger"] {
            change(&reports, SubscriptionKind::Pattern, user, "n*", 1);
        }
        change(&reports, Channel, "anna", "news", 1);
        change(&reports, Shard, "anna", "news", 1);
        remote.receive(reports.next().await);
        assert_eq!(["news", "now", "other"].map(|name| count(&remote, name)), [3, 2, 0]);

        change(&reports, Channel, "anna", "news", -1);
        drop(reports.next().await);
        assert!(remote.receive(reports.next().await).needs_all);
        remote.receive(reports.full_report());
        assert!(!remote.receive(reports.next().await).needs_all);
        assert_eq!(count(&remote, "news"), 2);
        tokio::time::advance(REPORT_TTL).await;
        assert_eq!(count(&remote, "news"), 0);
    }

    #[tokio::test]
    async fn a_node_with_too_many_subscriptions_counts_for_each_channel() {
        let reports = SubscriberReports::default();
        let remote = RemoteSubscribers::default();
        for (by, expected) in [(1, 1), (-1, 0)] {
            for number in 0..3_000 {
                change(&reports, SubscriptionKind::Pattern, "anna", &format!("{number}*"), by);
            }
            let report = reports.next().await;
            assert_eq!(report.subscriptions, []);
            remote.receive(report);
            assert_eq!(count(&remote, "other"), expected);
        }
    }
}
