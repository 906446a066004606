//! Applies the effects of Redis commands, which only the leader has run: see [`super::execution`].
//!
//! The requests of an entry have read each other's writes. So if one of them is a duplicate, or if the state is not
//! the one that the leader has read, the entry changes nothing, and the leader evaluates the requests again.

use bytes::Bytes;
use proto::v1::effects::Base;
use proto::v1::{ContentKind, Effects, Failure, ItemWrite, Result as OperationResult};

use super::command_result::CommandResult;
use super::operations::Evaluation;
use super::overlay::damaged;
use super::state::PartitionState;
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;

impl PartitionState {
    /// `last_effects` is the id of the effects that the previous entry has applied, or 0.
    pub(super) fn apply_effects(
        &mut self,
        effects: Effects,
        last_effects: u64,
        state: &dyn StateView,
    ) -> StateResult<CommandResult> {
        let clock_ms = self.progress.clock_ms;
        let duplicates = effects.requests.iter().map(|request| {
            request.retry.as_ref().and_then(|retry| self.sessions.judge(retry, clock_ms).into_result())
        });
        let duplicates: Vec<_> = duplicates.collect();
        let has_base = match effects.base {
            Some(Base::AfterIndex(index)) => self.progress.applied.is_some_and(|last| last.index == index),
            Some(Base::AfterEffects(id)) => id > 0 && id == last_effects,
            None => false,
        };
        let revisions = self.progress.counter..=self.progress.counter.saturating_add(u32::MAX.into());
        let is_next = revisions.contains(&effects.counter)
            && effects.writes.iter().all(|write| write.revision <= effects.counter);
        let owns_keys = effects.writes.iter().all(|write| self.descriptor.bucket_of(&write.key).is_some());
        if !has_base || !is_next || !owns_keys || duplicates.iter().any(Option::is_some) {
            return Ok(CommandResult::EffectsRejected(duplicates));
        }
        let (mut collections, mut earliest_ms) = (Vec::new(), u64::MAX);
        let written = self.evaluation(state, 0).commit_or_roll_back(|evaluation| {
            for write in effects.writes {
                let item = decode(&write, evaluation)?;
                if let Some(item) = &item {
                    earliest_ms =
                        earliest_ms.min(if item.expires_at_ms > 0 { item.expires_at_ms } else { u64::MAX });
                    collections.extend(wake_count(item).map(|count| (write.key.clone(), count)));
                }
                if let Some(rejection) = evaluation.apply_write(write, item)? {
                    return Ok(Err(rejection));
                }
            }
            Ok(Ok(OperationResult::default()))
        })?;
        // The leader has checked the indexes too, so this needs a bug. But no write may be lost silently.
        if let Err(rejection) = written {
            return Ok(CommandResult::EffectsRejected(vec![Some(rejection.into()); effects.requests.len()]));
        }
        for request in effects.requests {
            if let Some((retry, response)) = request.retry.zip(request.response) {
                self.sessions.remember(&retry, &response, clock_ms);
            }
        }
        self.next_due_ms = self.next_due_ms.min(earliest_ms);
        (self.progress.counter, self.progress.last_effects) = (effects.counter, effects.id);
        Ok(CommandResult::EffectsApplied(collections))
    }
}

impl Evaluation<'_> {
    /// Returns why an index rejects the write.
    fn apply_write(&mut self, write: ItemWrite, item: Option<StoredItem>) -> StateResult<Option<Failure>> {
        let ItemWrite { key, revision, pages, replaced_page_count, .. } = write;
        match item {
            Some(item) if item.version != revision => {
                // A renewal takes the next revision, if it needs one.
                self.progress.counter = self.progress.counter.max(revision.saturating_sub(1));
                if let Some(stored) = self.item(&key)? {
                    self.renew_quietly(key, stored, item.expires_at_ms)?;
                }
            }
            item => {
                self.progress.counter = revision;
                let pages = pages.into_iter().map(|page| (page.number, page.content));
                self.set_with_pages(key, item, pages.collect(), replaced_page_count)?;
            }
        }
        Ok(self.rejection.take())
    }
}

fn decode(write: &ItemWrite, evaluation: &Evaluation<'_>) -> StateResult<Option<StoredItem>> {
    let item = (!write.item.is_empty()).then(|| StoredItem::decode(Bytes::clone(&write.item)));
    item.transpose().map_err(|why| damaged(evaluation.descriptor.table, &write.key, &why))
}

/// How many blocked clients a changed collection can serve. All of them may read a stream.
fn wake_count(item: &StoredItem) -> Option<u64> {
    item.collection().map(|header| if item.content == ContentKind::Stream { u64::MAX } else { header.length })
}
