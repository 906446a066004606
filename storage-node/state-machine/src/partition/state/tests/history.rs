use internal::{Configure, EnableHistory, TrimHistory};
use proto::v1::history_settings::Keep;
use proto::v1::{CopyRequest, HistorySettings, TableSettings};

use super::*;
use crate::partition::history::{Retention, trim_revision, trim_saved};
use crate::watch::interest::Interest;
use crate::watch::reader::{HistoryError, read};
use crate::watch::resume_token::RangePosition;

fn configure(version: u64, keep: Keep, before: bool) -> Proposal {
    let history = HistorySettings { keep: keep.into(), before, ..HistorySettings::default() };
    let settings = TableSettings { version, history: Some(history), ..TableSettings::default() };
    command::Command::Configure(Configure { settings: Some(settings.into()) }).into()
}

fn trim(up_to: u64) -> Proposal {
    command::Command::TrimHistory(TrimHistory { up_to }).into()
}

/// The changes after a revision, and the revision up to which they are complete. The error is the
/// oldest revision after which changes are kept.
fn since(it: &Fixture, after: u64, most: usize) -> Result<(Vec<String>, u64), u64> {
    let run = RangePosition { buckets: descriptor().buckets, after };
    let all = Interest::Prefix(Bytes::new());
    match read(&*it.engine, GROUP, descriptor().table, &[run], &[&all], most) {
        Ok(page) => {
            Ok((page.changes.iter().map(|seen| described(seen.change().unwrap())).collect(), page.up_to))
        }
        Err(HistoryError::Compacted { oldest, .. }) => Err(oldest),
        Err(HistoryError::State(error)) => panic!("{error}"),
    }
}

fn described(change: &StoredChange) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let was = |before: &Option<crate::item::StoredItem>| {
        before.as_ref().map_or_default(|item| format!(" was {}", text(&item.value)))
    };
    let what = match &change.kind {
        ChangeKind::Put { key, item, before, .. } => {
            assert_eq!(item.version, change.revision);
            format!("{}={}{}", text(key), text(&item.value), was(before))
        }
        ChangeKind::Removed { key, expired: false, before } => {
            format!("{} deleted{}", text(key), was(before))
        }
        ChangeKind::Removed { key, expired: true, before } => format!("{} expired{}", text(key), was(before)),
        ChangeKind::Cleared => "cleared".to_owned(),
        ChangeKind::Message(message) => format!("{} published", text(&message.payload)),
    };
    format!("{} {what}", change.revision)
}

fn delete(key: &'static str) -> OperationKind {
    OperationKind::Delete(DeleteRequest { key: key.into(), ..DeleteRequest::default() })
}

#[test]
fn every_change_is_kept_once_in_order_and_with_the_previous_item() {
    let mut it = fixture();
    it.run(1, put("early", "0"));
    it.entry(1, vec![configure(1, Keep::Default, true)]);
    it.entry(
        2,
        vec![
            operation(put("a", "1")),
            operation(put("b", "2")),
            operation(put("a", "3")),
            operation(delete("b")),
            operation(delete("missing")),
        ],
    );
    it.run(3, PutRequest { ttl_ms: 10, ..put("short", "4") });
    it.expire(13);
    let from = |from: &'static str, to: &'static str| CopyRequest {
        source: from.into(),
        destination: to.into(),
        remove_source: true,
        ..CopyRequest::default()
    };
    it.run(14, from("a", "{a}c"));
    let all = [
        "2 a=1",
        "3 b=2",
        "4 a=3 was 1",
        "5 b deleted was 2",
        "6 short=4",
        "7 short expired was 4",
        "8 a deleted was 3",
        "9 {a}c=3",
    ];
    assert_eq!(since(&it, 1, usize::MAX).unwrap(), (all.map(str::to_owned).to_vec(), 9));
    assert_eq!(since(&it, 0, usize::MAX), Err(1), "no history before it was enabled");
    // Pages of one change each have the same changes.
    let mut after = 1;
    let mut pages = Vec::new();
    while after < 9 {
        let (page, up_to) = since(&it, after, 1).unwrap();
        assert!(up_to > after);
        pages.extend(page);
        after = up_to;
    }
    assert_eq!(pages, all);
    it.reload();
    it.run(15, put("late", "5"));
    assert_eq!(since(&it, 9, usize::MAX).unwrap().0, ["10 late=5"]);
}

#[test]
fn a_batch_that_was_rolled_back_leaves_no_history() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, Keep::Default, false)]);
    let conditional = PutRequest { condition: Some(when(Is::Exists(true))), ..put("b", "2") };
    let parts = [OperationKind::Put(put("a", "1")), OperationKind::Put(conditional)];
    let operations = parts.map(Operation::from).to_vec();
    let batch = BatchRequest { operations, atomic: true, ..BatchRequest::default() };
    it.run(1, batch);
    it.run(1, put("c", "3"));
    assert_eq!(since(&it, 0, usize::MAX).unwrap(), (vec!["1 c=3".to_owned()], 1));
}

#[test]
fn trimmed_history_is_reported_and_disabled_history_is_deleted() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, Keep::Default, false)]);
    for value in ["1", "2", "3"] {
        it.run(2, put("a", value));
    }
    it.entry(3, vec![trim(2)]);
    assert_eq!(since(&it, 1, usize::MAX), Err(2));
    assert_eq!(since(&it, 2, usize::MAX).unwrap().0, ["3 a=3"]);
    // Disabled in the same entry as a change: earlier changes are deleted too.
    it.entry(4, vec![operation(put("a", "4")), configure(2, Keep::Off, false)]);
    it.run(5, put("a", "5"));
    assert_eq!(it.partition.progress.history_from, 4);
    it.entry(6, vec![configure(1, Keep::Default, false)]);
    assert!(!it.partition.history.is_on(), "older settings change nothing");
    it.entry(7, vec![configure(3, Keep::Default, false)]);
    it.run(8, put("a", "6"));
    assert_eq!(since(&it, 4, usize::MAX), Err(5));
    assert_eq!(since(&it, 5, usize::MAX).unwrap().0, ["6 a=6"]);
}

#[test]
fn there_is_no_history_before_the_first_watcher() {
    let unwatched = |version: u64, keep: Keep| {
        let Proposal::Command(command::Command::Configure(mut configure)) = configure(version, keep, false)
        else {
            unreachable!()
        };
        configure.settings.as_mut().unwrap().unwatched = true;
        command::Command::Configure(configure).into()
    };
    let watch = || command::Command::EnableHistory(EnableHistory {}).into();
    let mut it = fixture();
    it.entry(1, vec![unwatched(1, Keep::Default)]);
    it.run(2, put("a", "1"));
    assert_eq!(it.partition.progress.history_bytes, 0);
    it.reload();
    it.run(2, put("a", "2"));
    assert!(!it.partition.take_feed_reset());
    it.entry(3, vec![watch()]);
    assert!(it.partition.take_feed_reset());
    it.reload();
    it.run(4, put("a", "3"));
    assert_eq!(since(&it, 1, usize::MAX), Err(2));
    assert_eq!(since(&it, 2, usize::MAX).unwrap().0, ["3 a=3"]);
    // New settings from a node that does not know of the watcher, followed by another watch.
    it.entry(5, vec![unwatched(2, Keep::Default), watch()]);
    it.run(5, put("a", "4"));
    assert_eq!(since(&it, 2, usize::MAX).unwrap().0, ["3 a=3", "4 a=4"]);
    assert!(!it.partition.take_feed_reset());
    // After history was disabled, there are no watchers any more.
    it.entry(6, vec![unwatched(3, Keep::Off), watch()]);
    it.entry(7, vec![unwatched(4, Keep::Default)]);
    it.run(7, put("a", "5"));
    it.entry(8, vec![watch()]);
    it.run(8, put("a", "6"));
    assert_eq!(since(&it, 4, usize::MAX), Err(5));
    assert_eq!(since(&it, 5, usize::MAX).unwrap().0, ["6 a=6"]);
}

#[test]
fn marks_tell_which_history_exceeds_the_retention() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, Keep::Default, false)]);
    let large: &'static str = Box::leak("x".repeat(600 << 10).into_boxed_str());
    for step in 0..10_u64 {
        it.run(1_000 + step * 4_000, OperationKind::Put(put("a", large)));
    }
    let progress = it.partition.progress;
    let surplus = |seconds: u64, bytes: u64, now_ms: u64| {
        let time = std::time::Duration::from_secs(seconds);
        let retention = Some(Retention { time, bytes, before: false });
        trim_revision(GROUP, retention, &progress, now_ms, &*it.engine).unwrap()
    };
    assert_eq!(surplus(3600, u64::MAX, 40_000), None);
    // There is a mark after every two values.
    assert_eq!(surplus(3600, 3 << 20, 40_000), Some(4));
    assert_eq!(surplus(20, u64::MAX, 40_000), Some(4));
    assert_eq!(surplus(0, u64::MAX, 40_000), Some(10));
    // Changes that a continuous backup lacks are kept, up to a limit.
    let trimmed = |saved, max_bytes| trim_saved(GROUP, 10, saved, max_bytes, &progress, &*it.engine).unwrap();
    assert_eq!(trimmed(0, u64::MAX), None);
    assert_eq!(trimmed(5, u64::MAX), Some(4));
    assert_eq!(trimmed(0, 3 << 20), Some(4));
    assert_eq!(trimmed(10, u64::MAX), Some(10));
    assert_eq!(it.partition.progress.history_bytes / (600 << 10), 10);
}

#[test]
fn replicas_set_the_same_marks_even_after_a_restart() {
    let marks = |restarts: bool, up_to: u64| {
        let mut it = fixture();
        it.entry(1, vec![configure(1, Keep::Default, false)]);
        let mut seen = Vec::new();
        let steps = [20_000, 31_000, 32_000].map(|at| (at, operation(put("a", "1"))));
        let late = [33_000, 34_000, 44_000].map(|at| (at, operation(put("a", "2"))));
        for (at, command) in steps.into_iter().chain([(32_500, trim(up_to))]).chain(late) {
            it.entry(at, vec![command]);
            if restarts {
                it.reload();
            }
            let mut walk = it.engine.iterate(&keys::history_marks_of(GROUP), false).unwrap();
            let mut there = Vec::new();
            while let Some((key, _)) = walk.current() {
                there.extend(keys::history_mark_revision(key));
                walk.advance().unwrap();
            }
            seen.push(there);
        }
        seen
    };
    for up_to in 1..=3 {
        assert_eq!(marks(true, up_to), marks(false, up_to), "trimmed up to {up_to}");
    }
    assert_eq!(marks(false, 1).last(), Some(&vec![2, 6]));
    assert_eq!(marks(false, 2).last(), Some(&vec![4, 6]));
}
