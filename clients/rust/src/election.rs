//! Leader elections. The leader is the holder of a lock.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use keys::Slot;
use proto::v1::Item;
use proto::v1::event::Kind;

use crate::error::Error;
use crate::lock::{Lock, LockOptions};
use crate::table::Table;
use crate::watch::{Changes, Interest, Keys, WatchOptions};

/// An election among the clients that use the same key. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Election {
    table: Table,
    key: Bytes,
}

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The value of its campaign, such as its address.
    pub value: Bytes,
    /// The fencing token of its lock.
    pub token: u64,
}

/// Converts the responses of a watch to changes of the leader.
#[derive(Debug, Default)]
struct Observation {
    slot: u32,
    leader: Option<Leader>,
    /// Whether the initial item is known.
    is_synced: bool,
    /// The changes of the last response that the caller has not received yet.
    unreported: VecDeque<Option<Leader>>,
    /// The token of the last change, which is 0 for no leader. None before the first one.
    last_token: Option<u64>,
}

impl Table {
    /// The election with this key.
    pub fn election(&self, key: impl Into<Bytes>) -> Election {
        Election { table: self.clone(), key: key.into() }
    }
}

impl Election {
    /// Waits until this client is the leader. It leads until the lock is lost: release it to resign. After
    /// a crash, there is no leader for the time of `ttl`. See [`Table::lock`].
    pub async fn campaign(&self, value: impl Into<Bytes>, ttl: Duration) -> Result<Lock, Error> {
        let options = LockOptions { ttl, value: value.into() };
        self.table.lock(self.key.clone(), options).await
    }

    /// Like [`Election::campaign`], but waits at most for this time. None: another client is the leader.
    pub async fn try_campaign_for(
        &self,
        value: impl Into<Bytes>,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<Lock>, Error> {
        let options = LockOptions { ttl, value: value.into() };
        self.table.try_lock_for(self.key.clone(), options, wait).await
    }

    /// The current leader, if there is one.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(self.table.get(self.key.clone()).await?.map(Leader::of))
    }

    /// The current leader or none, and then each change. The stream continues after an error that says that
    /// the cluster is unavailable, and ends after any other.
    pub fn observe(&self) -> BoxStream<'static, Result<Option<Leader>, Error>> {
        let watch = self.table.watch(WatchOptions {
            interests: vec![Interest::new(0, Keys::Key(self.key.clone()))],
            with_items: true,
            restart_if_compacted: true,
            ..WatchOptions::default()
        });
        let slot = u32::from(Slot::of_key(&self.key).number());
        let start = Some((watch, Observation { slot, ..Observation::default() }));
        let leaders = futures::stream::unfold(start, |state| async move {
            let (mut watch, mut observation) = state?;
            loop {
                if let Some(leader) = observation.unreported.pop_front() {
                    return Some((Ok(leader), Some((watch, observation))));
                }
                match watch.next().await {
                    Ok(changes) => observation.record(changes),
                    Err(error) => {
                        let next = error.is_transient().then_some((watch, observation));
                        return Some((Err(error), next));
                    }
                }
            }
        });
        leaders.boxed()
    }
}

impl Leader {
    fn of(item: Item) -> Self {
        Self { value: item.value, token: item.version }
    }
}

impl Observation {
    fn record(&mut self, changes: Changes) {
        if changes.restarted {
            self.leader = None;
            self.is_synced = false;
        }
        for event in changes.events {
            self.leader = match event.kind() {
                Kind::Put | Kind::Item => event.item.map(Leader::of),
                // Each interest gets the clears of all slots.
                Kind::Clear if !(event.first_slot..=event.last_slot).contains(&self.slot) => continue,
                Kind::Delete | Kind::Expire | Kind::Clear => None,
                Kind::Unspecified => continue,
            };
            self.report();
        }
        self.is_synced |= changes.items_sent;
        self.report();
    }

    fn report(&mut self) {
        let token = Some(self.leader.as_ref().map_or(0, |leader| leader.token));
        if self.is_synced && self.last_token != token {
            self.last_token = token;
            self.unreported.push_back(self.leader.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::Event;

    use super::*;

    fn event(kind: Kind, version: u64) -> Event {
        let item = (version > 0).then(|| Item { version, ..Item::default() });
        Event { kind: kind.into(), item, ..Event::default() }
    }

    #[test]
    fn an_observer_reports_each_change_of_the_leader_once() {
        let mut observation = Observation { slot: 7, ..Observation::default() };
        let mut reported = |events: Vec<Event>, restarted: bool, items_sent: bool| -> Vec<Option<u64>> {
            observation.record(Changes { events, items_sent, restarted, ..Changes::default() });
            observation.unreported.drain(..).map(|leader| leader.map(|leader| leader.token)).collect()
        };
        assert!(reported(vec![], false, false).is_empty(), "the initial item is not known yet");
        assert_eq!(reported(vec![], false, true), [None]);
        let changes = vec![event(Kind::Put, 1), event(Kind::Expire, 0), event(Kind::Put, 3)];
        assert_eq!(reported(changes, false, false), [Some(1), None, Some(3)]);
        assert!(reported(vec![], true, false).is_empty());
        assert!(reported(vec![event(Kind::Item, 3)], false, true).is_empty(), "the leader is the same");
        let clear = |last_slot| vec![Event { last_slot, ..event(Kind::Clear, 0) }];
        assert!(reported(clear(6), false, false).is_empty(), "the key is in another slot");
        assert_eq!(reported(clear(7), false, false), [None]);
        assert_eq!(reported(vec![event(Kind::Put, 5)], false, false), [Some(5)]);
        assert_eq!(reported(vec![], true, true), [None], "the leader has resigned before the restart");
    }
}
