//! Decides whose writes leave the queue of a group next.
//!
//! The queue is first in, first out, but a user can lose its place:
//!
//! - After a long evaluation, its writes count as queued no earlier than the same time later. So those that other
//!   users send meanwhile go first. This is the virtual clock of fair queueing. A user that is alone never waits.
//! - While it waits for the memory of an evaluation, all others pass.
//! - They also pass a write whose keys are being prefetched.
//!
//! The writes of a connection keep their order, and no write passes a command.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use runtime::memory::UserId;
use state_machine::partition::execution::WriteRequest;
use tokio::time::Instant;

use super::QueuedProposal;

#[derive(Debug, Default)]
pub(super) struct FairOrder {
    /// The virtual clocks that may be ahead of a queued proposal.
    pub virtual_clocks: BTreeMap<UserId, Instant>,
    pub awaiting_memory: BTreeSet<UserId>,
    /// The users and the numbers of the writes whose keys are being prefetched.
    pub prefetching: BTreeSet<(UserId, u64)>,
}

impl FairOrder {
    /// Whether a proposal may leave the queue once it has its turn.
    pub(crate) fn is_ready(&self, queued: &QueuedProposal) -> bool {
        queued.user().is_none_or(|user| !self.awaiting_memory.contains(&user))
            && !self.awaits_prefetch(queued)
    }

    /// An operation also waits for the earlier ones of its user, which may be from the same pipeline. A Redis
    /// connection has only one request at a time in a partition.
    pub(crate) fn awaits_prefetch(&self, queued: &QueuedProposal) -> bool {
        let Some(WriteRequest::Operation { request, user, .. }) = queued.proposal.write() else {
            return false;
        };
        let first = if request.execute().is_some() { queued.number } else { 0 };
        self.prefetching.range((UserId(*user), first)..=(UserId(*user), queued.number)).next().is_some()
    }

    /// The users whose writes stay in the queue for now.
    pub(crate) fn skipped_users(&mut self, queue: &VecDeque<QueuedProposal>) -> Vec<UserId> {
        let mut skipped: Vec<_> = self.awaiting_memory.iter().copied().collect();
        let Some(oldest) = queue.front().filter(|_| !self.virtual_clocks.is_empty()) else { return skipped };
        self.virtual_clocks.retain(|_, at| *at > oldest.queued_at);
        if let Some(first) = self.first_turn(queue) {
            skipped.extend(self.virtual_clocks.iter().filter(|(_, at)| **at > first).map(|(user, _)| *user));
        }
        skipped
    }

    /// The earliest virtual time of the proposals that are ready.
    fn first_turn(&self, queue: &VecDeque<QueuedProposal>) -> Option<Instant> {
        let mut first: Option<Instant> = None;
        for queued in queue.iter().filter(|queued| self.is_ready(queued)) {
            if first.is_some_and(|first| first <= queued.queued_at) {
                break;
            }
            let turn = queued.user().and_then(|user| self.virtual_clocks.get(&user));
            let at = turn.map_or(queued.queued_at, |turn| queued.queued_at.max(*turn));
            first = Some(first.map_or(at, |first| first.min(at)));
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use internal::{EnableHistory, command};
    use proto::v1::PutRequest;
    use state_machine::partition::execution::Proposal;
    use tokio::time::advance;

    use super::*;
    use crate::proposals::Proposals;

    const SECOND: Duration = Duration::from_secs(1);
    const ANN: UserId = UserId(10);
    const BOB: UserId = UserId(11);
    const EVE: UserId = UserId(12);

    fn push(proposals: &Proposals, users: &[UserId]) {
        for user in users {
            let request = PutRequest::default().into();
            let write = WriteRequest::Operation { request, user: user.0, no_space: None };
            drop(proposals.push(write.into(), None, None));
        }
    }

    fn take(proposals: &Proposals, user: Option<UserId>) -> Vec<u64> {
        proposals.take(usize::MAX, user).unwrap_or_default().iter().map(|queued| queued.number).collect()
    }

    #[tokio::test]
    async fn only_the_later_operations_of_its_user_wait_for_a_prefetch() {
        let proposals = std::sync::Arc::new(Proposals::default());
        let write = |request| WriteRequest::Operation { request, user: ANN.0, no_space: None }.into();
        let (finish, prefetch) = tokio::sync::oneshot::channel::<()>();
        let prefetch = async { drop(prefetch.await) };
        push(&proposals, &[ANN]);
        drop(proposals.push_with_prefetch(write(PutRequest::default().into()), None, None, prefetch));
        push(&proposals, &[ANN, BOB]);
        drop(proposals.push(write(internal::ExecuteRequest::default().into()), None, None));
        assert_eq!(take(&proposals, None), [1, 4, 5]);
        assert!(proposals.backlog().is_none());
        drop(finish);
        while proposals.backlog().is_none() {
            proposals.wait().await;
        }
        assert_eq!(take(&proposals, None), [2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn others_pass_a_slow_user_for_as_long_as_it_has_taken() {
        let proposals = Proposals::default();
        push(&proposals, &[EVE, BOB, ANN, EVE, ANN]);
        proposals.charge(EVE, SECOND);
        proposals.charge(BOB, 2 * SECOND);
        assert_eq!(take(&proposals, None), [3, 5]);
        advance(SECOND / 2).await;
        push(&proposals, &[ANN]);
        assert_eq!(take(&proposals, None), [6]);
        advance(SECOND).await;
        push(&proposals, &[ANN]);
        assert_eq!(take(&proposals, None), [1, 4, 7]);
        assert_eq!(take(&proposals, None), [2], "a user that is alone does not wait");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_passes_a_slow_user_and_no_write_passes_a_command() {
        let proposals = Proposals::default();
        push(&proposals, &[EVE, ANN]);
        drop(proposals.push(
            Proposal::Command(command::Command::EnableHistory(EnableHistory {})),
            None,
            None,
        ));
        push(&proposals, &[ANN, EVE]);
        proposals.charge(EVE, SECOND);
        assert_eq!([(); 4].map(|()| take(&proposals, None)), [vec![2], vec![3], vec![4], vec![1, 5]]);
    }

    #[tokio::test(start_paused = true)]
    async fn others_pass_a_user_that_waits_for_memory_but_do_not_get_it() {
        let proposals = Proposals::default();
        push(&proposals, &[EVE, ANN]);
        proposals.set_awaiting_memory(EVE, true);
        assert_eq!(take(&proposals, None), [2]);
        assert!(proposals.backlog().is_none());
        push(&proposals, &[ANN, EVE]);
        proposals.set_awaiting_memory(EVE, false);
        assert_eq!(take(&proposals, Some(EVE)), [1, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn writes_return_to_their_places_between_the_skipped_ones() {
        let proposals = Proposals::default();
        push(&proposals, &[EVE, ANN, EVE, ANN, EVE]);
        proposals.put_back(proposals.take(usize::MAX, Some(ANN)).unwrap());
        assert_eq!(take(&proposals, None), [1, 2, 3, 4, 5]);
    }
}
