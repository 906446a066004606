//! Whether a table has this node to itself.

use std::time::Duration;

use parking_lot::Mutex;
use placement::TableId;
use tokio::time::Instant;

/// A table counts as active for this long after a write.
const ACTIVE_TIME: Duration = Duration::from_secs(30);

/// The last two tables whose entries this node has applied, as a leader or as a follower.
#[derive(Debug, Default)]
pub struct RecentWrites {
    /// The newest first.
    tables: Mutex<[Option<(TableId, Instant)>; 2]>,
}

impl RecentWrites {
    /// Records a write.
    pub fn record(&self, table: TableId, now: Instant) {
        let [last, other] = &mut *self.tables.lock();
        *other = last.replace((table, now)).filter(|(last, _)| *last != table).or(*other);
    }

    /// Whether another table is active.
    pub fn has_neighbour(&self, table: TableId, now: Instant) -> bool {
        self.tables.lock().iter().flatten().any(|(other, at)| *other != table && now < *at + ACTIVE_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    #[test]
    fn a_single_write_makes_a_neighbour_for_a_while() {
        let writes = RecentWrites::default();
        let now = clock::now();
        let busy = TableId(1);
        writes.record(busy, now);
        assert!(!writes.has_neighbour(busy, now));
        [TableId(2), busy, busy].into_iter().for_each(|table| writes.record(table, now));
        assert!(writes.has_neighbour(busy, now));
        writes.record(busy, now + ACTIVE_TIME);
        assert!(!writes.has_neighbour(busy, now + ACTIVE_TIME));
    }
}
