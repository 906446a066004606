//! The numbers of keys for `INFO keyspace`.
//!
//! A large partition is estimated from samples. That still reads megabytes, and many clients send INFO when
//! they connect. So callers share a count, and that of a large table is reused for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{Table, TableId};
use router::Context;
use router::whole_table::{Counting, ItemCount};
use runtime::seams::clock;
use runtime::security::access::Caller;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::RespServer;

const COUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// A count of fewer keys is never reused.
const MIN_REUSED_KEYS: u64 = 10_000;
/// Others are reused for this many times as long as they took.
const REUSE_FACTOR: u32 = 20;

/// By table, and by whether only the partitions count that this node leads.
#[derive(Default)]
pub(crate) struct KeyCounts(Mutex<BTreeMap<(TableId, bool), watch::Sender<CountState>>>);

#[derive(Default)]
struct CountState {
    /// None: there was no count yet, or it has failed.
    last: Option<ItemCount>,
    reused_until: Option<Instant>,
    is_running: bool,
}

impl KeyCounts {
    /// Counts a table, without a check of rights. At the deadline, it returns the previous count.
    pub(crate) async fn of(
        &self,
        server: &RespServer,
        table: &Table,
        deadline: Instant,
    ) -> Option<ItemCount> {
        let router = Arc::clone(&server.operations.member().ok()?.router);
        let only_led_here = server.redirects();
        let state = {
            let map = router.map();
            let mut all = self.0.lock();
            all.retain(|(table, _), _| map.map().tables.contains_key(table));
            all.entry((table.id, only_led_here)).or_default().clone()
        };
        let mut changes = state.subscribe();
        if state.send_if_modified(CountState::begin) {
            let context = Context::with_timeout(server.operations.protocol(), COUNT_TIMEOUT, Caller::System);
            let name = table.name.clone();
            tokio::spawn(async move {
                let counting = Counting::Estimate { stale: false };
                let last = router.count(&context, name.as_str(), only_led_here, counting).await.ok();
                state.send_replace(CountState::after(last, context.received_at.elapsed()));
            });
        }
        let _ = timeout_at(deadline, changes.wait_for(|state| !state.is_running)).await;
        changes.borrow().last
    }
}

impl CountState {
    fn after(last: Option<ItemCount>, took: Duration) -> Self {
        let factor = match last {
            Some(count) if count.keys < MIN_REUSED_KEYS => 0,
            Some(_) => REUSE_FACTOR,
            // The table had no leader, and may soon have one.
            None => REUSE_FACTOR / 4,
        };
        Self { last, reused_until: Some(clock::now() + took * factor), is_running: false }
    }

    /// Returns whether the caller must count.
    fn begin(&mut self) -> bool {
        let is_due = !self.is_running && self.reused_until.is_none_or(|until| until <= clock::now());
        self.is_running |= is_due;
        is_due
    }
}
