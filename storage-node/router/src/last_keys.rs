//! The last keys of recent pages, by their hash.
//!
//! A cursor of SCAN is an integer, so it has only that hash. The node of the client and the leader of the partition
//! both remember the key. If neither does, the leader must search for it.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use internal::{ScanPage, ScanPageRequest};
use parking_lot::Mutex;
use placement::TableId;
use state_machine::partition::read::key_hash;

use super::scan::next_key;

const MAX_KEYS: usize = 4096;
/// A client may repeat a request, and two scans may be at the same key.
const MIN_USED_KEYS: usize = 256;

/// The table, the first bucket of the page, and the hash.
type Name = (TableId, Option<u32>, u64);

#[derive(Debug, Default)]
pub(super) struct LastKeys(Mutex<Keys>);

#[derive(Debug, Default)]
struct Keys {
    /// Each key has the number of its last change.
    by_name: HashMap<Name, (Bytes, u64)>,
    /// Those after which a page has begun, the oldest first. They are dropped first, so a fast scan replaces its own
    /// keys, and not those of a slow one.
    used: BTreeMap<u64, Name>,
    unused: BTreeMap<u64, Name>,
    changes: u64,
}

impl LastKeys {
    /// Replaces the hash in a request by its key, if that is known.
    pub(crate) fn resolve(&self, table: TableId, request: &mut ScanPageRequest) {
        let Some(hash) = request.after_hash else { return };
        let name = (table, request.first_bucket, hash);
        let Some((key, _)) = self.0.lock().by_name.get(&name).cloned() else { return };
        // A forged cursor must not reveal whether a scan of another user has returned a key.
        if request.start <= key && (request.end.is_empty() || key < request.end) {
            request.start = next_key(&key);
            request.after_hash = Some(0);
        }
    }

    /// Remembers the last key of a page with a numeric cursor.
    pub(crate) fn record(&self, table: TableId, request: &ScanPageRequest, page: &ScanPage) {
        if request.after_hash.is_none() {
            return;
        }
        let name_of = |key: &[u8]| (table, request.first_bucket, key_hash(key));
        let mut keys = self.0.lock();
        // The key of a resolved cursor precedes the start.
        if let Some(previous) = request.start.strip_suffix(&[0]).map(name_of)
            && let Some((key, _)) = keys.by_name.get(&previous).cloned()
        {
            keys.insert(previous, key, true);
        }
        if let Some(last) = page.items.last().filter(|_| page.more) {
            // The key is copied, because it may be a slice of a large response.
            keys.insert(name_of(&last.key), Bytes::copy_from_slice(&last.key), false);
        }
    }
}

impl Keys {
    fn insert(&mut self, name: Name, mut key: Bytes, is_used: bool) {
        if let Some((other, number)) = self.by_name.remove(&name) {
            self.used.remove(&number);
            self.unused.remove(&number);
            // If two keys have the same hash, the smaller one stays: SCAN may repeat a key, but must not skip one.
            key = key.min(other);
        }
        self.changes += 1;
        self.by_name.insert(name, (key, self.changes));
        if is_used { &mut self.used } else { &mut self.unused }.insert(self.changes, name);
        let first = if self.used.len() > MIN_USED_KEYS { &mut self.used } else { &mut self.unused };
        if self.by_name.len() > MAX_KEYS
            && let Some((_, oldest)) = first.pop_first()
        {
            self.by_name.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::Item;

    use super::*;

    const TABLE: TableId = TableId(1);

    fn after(key: &str) -> ScanPageRequest {
        ScanPageRequest { after_hash: Some(key_hash(key.as_bytes())), ..ScanPageRequest::default() }
    }

    /// Serves a page that ends with a key. Returns where it has started.
    fn serve(keys: &LastKeys, mut request: ScanPageRequest, last: &str) -> Bytes {
        keys.resolve(TABLE, &mut request);
        let items = vec![Item { key: last.to_owned().into(), ..Item::default() }];
        keys.record(TABLE, &request, &ScanPage { items, more: true, ..ScanPage::default() });
        request.start
    }

    #[test]
    fn a_fast_scan_does_not_drop_the_position_of_a_slow_one() {
        let keys = LastKeys::default();
        serve(&keys, after(""), "slow");
        for page in 0..2 * MAX_KEYS {
            serve(&keys, after(&page.to_string()), &(page + 1).to_string());
        }
        assert_eq!(keys.0.lock().by_name.len(), MAX_KEYS);
        assert_eq!(serve(&keys, after("slow"), "z"), "slow\0");
    }

    #[test]
    fn a_page_can_be_repeated_after_many_abandoned_scans() {
        let keys = LastKeys::default();
        (0..MAX_KEYS).for_each(|scan| drop(serve(&keys, after(""), &scan.to_string())));
        serve(&keys, after(""), "a");
        assert_eq!([serve(&keys, after("a"), "b"), serve(&keys, after("a"), "b")], ["a\0"; 2]);
    }

    #[test]
    fn a_position_does_not_depend_on_keys_outside_of_the_range() {
        let keys = LastKeys::default();
        serve(&keys, after(""), "secret");
        for (start, end) in [("p:", "p;"), ("t", "")] {
            let request = ScanPageRequest { start: start.into(), end: end.into(), ..after("secret") };
            assert_eq!(serve(&keys, request, start), start);
        }
    }
}
