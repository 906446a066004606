use std::time::Duration;

use bytes::Bytes;
use placement::Bucket;
use runtime::memory::{Pool, Purpose, UserId};
use state_machine::change::{ChangeKind, ChangeSet, StoredChange};
use state_machine::watch::interest::MAX_MATCH_STEPS;

use super::queue::MAX_QUEUE_BYTES;
use super::*;

const PARTITION: PartitionId = PartitionId(7);

fn memory() -> Reservation {
    memory_in(&Pool::new(1 << 20))
}

fn memory_in(pool: &Arc<Pool>) -> Reservation {
    pool.empty_reservation(UserId::SYSTEM.holder(Purpose::Peers))
}

fn fresh(revision: u64, key: &'static str) -> Vec<FeedChanges> {
    removals(revision, [key.into()])
}

/// The changes of one entry.
fn removals(first_revision: u64, keys: impl IntoIterator<Item = Bytes>) -> Vec<FeedChanges> {
    let removal = |(revision, key)| {
        StoredChange::new(revision, ChangeKind::Removed { key, expired: false, before: None })
    };
    let changes: Vec<_> = (first_revision..).zip(keys).map(removal).collect();
    let set = ChangeSet { clock_ms: 1, entry_end: first_revision + changes.len() as u64 - 1, changes };
    vec![FeedChanges { bucket: Bucket(0), set: Arc::new(set) }]
}

fn revisions(followed: &Subscription, after: u64, up_to: u64) -> Option<Vec<u64>> {
    Some(followed.between(after, up_to)?.iter().map(|queued| queued.owned.change.revision).collect())
}

async fn sorted(feed: &Feed, revision: u64) {
    let sorted = async {
        while feed.dispatched_up_to() < revision {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_mins(4), sorted).await.expect("the change is dispatched in time");
}

#[tokio::test]
async fn subscribers_receive_exactly_the_matching_changes() {
    let feed = Arc::new(Feed::default());
    let signal = Arc::new(Signal::default());
    feed.publish(fresh(1, "before"), 1);
    let subscribe = |interest| feed.subscribe(&interest, PARTITION, &signal, memory());
    let of_a = subscribe(Interest::Prefix("a".into()));
    let also_of_a = subscribe(Interest::Prefix("a".into()));
    let all = subscribe(Interest::Prefix(Bytes::new()));
    let key = subscribe(Interest::Key("b".into()));
    let range = subscribe(Interest::Range("b".into(), "c".into()));
    for (revision, name) in [(2, "a"), (3, "ab"), (4, "b"), (5, "c")] {
        feed.publish(fresh(revision, name), revision);
    }
    sorted(&feed, 5).await;
    assert_eq!(signal.take().await.into_iter().collect::<Vec<_>>(), [PARTITION]);
    assert_eq!(revisions(&of_a, 1, 5), Some(vec![2, 3]));
    assert_eq!(revisions(&also_of_a, 2, 5), Some(vec![3]));
    assert_eq!(revisions(&all, 1, 4), Some(vec![2, 3, 4]));
    assert_eq!(revisions(&key, 1, 5), Some(vec![4]));
    assert_eq!(revisions(&range, 1, 5), Some(vec![4]));
    assert_eq!(revisions(&all, 0, 5), None, "earlier changes are only in history");
}

#[tokio::test]
async fn a_full_queue_drops_its_oldest_changes_and_reports_it() {
    let feed = Arc::new(Feed::default());
    let signal = Arc::new(Signal::default());
    let pool = Pool::new(1 << 20);
    let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory_in(&pool));
    let count = 10_000;
    for revision in 1..=count {
        feed.publish(fresh(revision, "key"), revision);
        if revision % 100 == 0 {
            sorted(&feed, revision).await;
        }
    }
    sorted(&feed, count).await;
    assert_eq!(all.between(0, count).map(|seen| seen.len()), None);
    assert_eq!(revisions(&all, count - 2, count), Some(vec![count - 1, count]));
    assert!((1..=MAX_QUEUE_BYTES * 9 / 8).contains(&pool.used()));
    drop(all);
    assert_eq!(pool.used(), 0);
}

#[tokio::test]
async fn a_queued_change_counts_once_and_does_not_keep_its_entry() {
    let feed = Arc::new(Feed::default());
    let pool = Pool::new(1 << 20);
    let entry = Bytes::from(vec![b'k'; 1 << 20]);
    let subscribe = |length| {
        let prefix = Interest::Prefix(vec![b'k'; length].into());
        feed.subscribe(&prefix, PARTITION, &Arc::default(), memory_in(&pool))
    };
    let subscriptions: Vec<_> = (0..10).map(subscribe).collect();
    feed.publish(removals(1, [entry.slice(..4000)]), 1);
    sorted(&feed, 1).await;
    assert!(subscriptions.iter().all(|subscription| revisions(subscription, 0, 1) == Some(vec![1])));
    assert!(entry.is_unique());
    assert!((4000..6000).contains(&pool.used()), "{}", pool.used());
}

#[tokio::test]
async fn a_change_without_memory_displaces_older_ones_or_is_reported_as_missing() {
    let feed = Arc::new(Feed::default());
    let pool = Pool::new(16 << 10);
    let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &Arc::default(), memory_in(&pool));
    feed.publish(removals(1, vec![Bytes::from(vec![b'k'; 1000]); 100]), 100);
    sorted(&feed, 100).await;
    assert_eq!([revisions(&all, 0, 100), revisions(&all, 99, 100)], [None, Some(vec![100])]);
    feed.publish(removals(101, [vec![b'k'; 20 << 10].into()]), 101);
    sorted(&feed, 101).await;
    assert_eq!([revisions(&all, 100, 101), revisions(&all, 101, 101)], [None, Some(Vec::new())]);
}

#[tokio::test]
async fn too_many_ranges_must_use_history_and_keys_need_not() {
    let feed = Arc::new(Feed::default());
    let signal = Arc::new(Signal::default());
    let subscribe = |number: usize| {
        feed.subscribe(
            &Interest::Range("a".into(), format!("z{number}").into()),
            PARTITION,
            &signal,
            memory(),
        )
    };
    let ranges: Vec<_> = (0..MAX_MATCH_STEPS / 100).map(subscribe).collect();
    let key = feed.subscribe(&Interest::Key("k7".into()), PARTITION, &Arc::default(), memory());
    feed.publish(removals(1, (1..=200).map(|number| format!("k{number}").into())), 200);
    sorted(&feed, 200).await;
    assert!(ranges.iter().all(|range| revisions(range, 199, 200).is_none()));
    assert_eq!(signal.take().await.len(), 1);
    assert_eq!(revisions(&key, 0, 200), Some(vec![7]));
    feed.publish(fresh(201, "k"), 201);
    sorted(&feed, 201).await;
    assert!(ranges.iter().all(|range| revisions(range, 200, 201) == Some(vec![201])));
}

#[tokio::test]
async fn too_many_matches_of_prefixes_must_use_history() {
    let feed = Arc::new(Feed::default());
    let pool = Pool::new(1 << 30);
    let subscribe = |length| {
        let prefix = Interest::Prefix(vec![b'k'; length].into());
        feed.subscribe(&prefix, PARTITION, &Arc::default(), memory_in(&pool))
    };
    let prefixes: Vec<_> = (0..1000).map(subscribe).collect();
    feed.publish(removals(1, vec![Bytes::from(vec![b'k'; 1000]); 200]), 200);
    sorted(&feed, 200).await;
    assert!(prefixes.iter().all(|prefix| revisions(prefix, 199, 200).is_none()));
}

#[tokio::test]
async fn after_a_gap_all_subscribers_must_use_history() {
    let feed = Arc::new(Feed::default());
    let signal = Arc::new(Signal::default());
    let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory());
    feed.publish(fresh(1, "a"), 1);
    feed.mark_incomplete(50);
    // The first change has woken the dispatcher.
    sorted(&feed, 1).await;
    feed.publish(Vec::new(), 50);
    sorted(&feed, 50).await;
    assert_eq!(revisions(&all, 1, 50), None);
    feed.publish(fresh(51, "a"), 51);
    sorted(&feed, 51).await;
    assert_eq!(revisions(&all, 50, 51), Some(vec![51]));
}

#[tokio::test]
async fn queues_are_removed_with_the_last_subscriber_and_created_again() {
    let feed = Arc::new(Feed::default());
    let signal = Arc::new(Signal::default());
    for round in 0..3_u64 {
        let base = round * 10;
        let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory());
        let since = feed.dispatched_up_to();
        feed.publish(fresh(base + 1, "a"), base + 1);
        sorted(&feed, base + 1).await;
        assert_eq!(revisions(&all, since, base + 1), Some(vec![base + 1]));
        drop(all);
        feed.publish(fresh(base + 2, "a"), base + 2);
        sorted(&feed, base + 2).await;
    }
    assert!(feed.index.lock().is_empty());
}
