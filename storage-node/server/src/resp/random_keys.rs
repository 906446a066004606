//! RANDOMKEY. Sorted keys have no ranks, so each call skips a random number of keys after the previous result.

use std::collections::HashMap;

use bytes::Bytes;
use internal::ScanPage;
use parking_lot::Mutex;
use placement::TableId;
use proto::v1::Failure;
use router::whole_table::FromKey;
use runtime::seams::random;

/// A call chooses from this many keys.
pub(crate) const SAMPLE_KEYS: u64 = 64;
/// With more tables, all begin at their first key again.
const MAX_TABLES: usize = 256;

/// The position after the previous result, in each table that is larger than a sample.
#[derive(Debug, Default)]
pub(crate) struct RandomKeys(Mutex<HashMap<TableId, FromKey>>);

impl RandomKeys {
    /// Chooses a key. `read_sample` returns the next keys from a position on. None: there are no keys.
    pub(crate) async fn choose<F: Future<Output = Result<ScanPage, Failure>>>(
        &self,
        table: TableId,
        read_sample: impl Fn(FromKey) -> F,
    ) -> Result<Option<Bytes>, Failure> {
        let previous = self.0.lock().get(&table).cloned();
        if let Some(previous) = previous {
            let page = read_sample(previous).await?;
            if let Some(item) = page.items.get(random_index(SAMPLE_KEYS as usize)) {
                self.set_position(table, Some(&item.key));
                return Ok(Some(item.key.clone()));
            }
        }
        let page = read_sample(FromKey::FIRST).await?;
        let key = page.items.get(random_index(page.items.len())).map(|item| &item.key);
        self.set_position(table, key.filter(|_| page.more));
        Ok(key.cloned())
    }

    fn set_position(&self, table: TableId, after: Option<&Bytes>) {
        let mut positions = self.0.lock();
        positions.remove(&table);
        if positions.len() >= MAX_TABLES {
            positions.clear();
        }
        positions.extend(after.map(|key| (table, FromKey::after(key))));
    }
}

pub(crate) fn random_index(length: usize) -> usize {
    random::between(0, length.saturating_sub(1) as u64) as usize
}

#[cfg(test)]
mod tests {
    use proto::v1::Item;

    use super::*;

    #[tokio::test]
    async fn all_keys_are_chosen_about_equally_often() {
        random::seed(1);
        for count in [3, 65, 500] {
            let keys: Vec<Bytes> = (0..count).map(|number| format!("{number:03}").into()).collect();
            let read_sample = |from| {
                let FromKey::At(start) = from else { panic!("{from:?}") };
                let rest = &keys[keys.partition_point(|key| *key < start)..];
                let items = rest
                    .iter()
                    .take(SAMPLE_KEYS as usize)
                    .map(|key| Item { key: key.clone(), ..Item::default() });
                std::future::ready(Ok(ScanPage {
                    items: items.collect(),
                    more: rest.len() as u64 > SAMPLE_KEYS,
                    ..ScanPage::default()
                }))
            };
            let random_keys = RandomKeys::default();
            let mut chosen = HashMap::<Bytes, usize>::new();
            for _ in 0..50 * count {
                let key = random_keys.choose(TableId(1), read_sample).await.unwrap();
                *chosen.entry(key.unwrap()).or_default() += 1;
            }
            assert_eq!(chosen.len(), count);
            assert!(chosen.values().all(|times| *times < 150), "{chosen:?}");
        }
    }
}
