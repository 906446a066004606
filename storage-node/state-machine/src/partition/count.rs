//! Counts and estimates of a partition's items that have not expired.
//!
//! Limits are numbers of items and of bytes; 0: no limit.

use bytes::Bytes;
use internal::ScanPage;

use super::descriptor::Descriptor;
use super::overlay::damaged;
use super::read::item_ranges;
use crate::engine::{PinnedState, StateResult, StateView};
use crate::item::{self, StoredItem};
use crate::keys::{self, KeyRange};

/// An estimate divides its limits into this many samples. Each needs several reads from the disk.
const SAMPLES: u64 = 32;
/// The database knows the size of a few such items only roughly, because their values are in blob files.
const LARGE_ITEM_BYTES: u64 = 4 << 10;

/// Counts from a position on. If there are more items, `last_examined_key` is the next position.
pub fn count_items(
    state: &dyn StateView,
    descriptor: &Descriptor,
    position: &Bytes,
    limits: (u64, u64),
    clock_ms: u64,
) -> StateResult<ScanPage> {
    let ranges = item_ranges(descriptor).filter_map(|range| range.starting_at(position));
    Ok(count_ranges(state, descriptor, ranges, limits, clock_ms)?.0)
}

/// Also returns the bytes that were read.
fn count_ranges(
    state: &dyn StateView,
    descriptor: &Descriptor,
    ranges: impl IntoIterator<Item = KeyRange>,
    (max_items, max_bytes): (u64, u64),
    clock_ms: u64,
) -> StateResult<(ScanPage, u64)> {
    let mut page = ScanPage::default();
    let mut bytes = 0;
    for range in ranges {
        let mut items = state.iterate_uncached(&range)?;
        while let Some((record, value)) = items.current() {
            let key = keys::user_key(record);
            let (_, expires_at_ms) =
                StoredItem::decode_head(value).map_err(|why| damaged(descriptor.table, key, &why))?;
            if !item::is_due(expires_at_ms, clock_ms) && descriptor.includes(key) {
                if (max_items > 0 && page.count >= max_items) || (max_bytes > 0 && bytes >= max_bytes) {
                    let last_examined_key = Bytes::copy_from_slice(record);
                    return Ok((ScanPage { more: true, last_examined_key, ..page }, bytes));
                }
                page.count += 1;
                page.expiring_count += u64::from(expires_at_ms > 0);
                page.deadline_sum_ms += expires_at_ms as f64;
            }
            bytes += (record.len() + value.len()) as u64;
            items.advance()?;
        }
    }
    Ok((page, bytes))
}

/// Counts up to the limits, and estimates the other items by the sizes of their files. Then `more` is set.
pub fn estimate_items(
    state: &dyn PinnedState,
    descriptor: &Descriptor,
    limits: (u64, u64),
    clock_ms: u64,
) -> StateResult<ScanPage> {
    let all: Vec<_> = item_ranges(descriptor).collect();
    let mut sampler = Sampler {
        state,
        descriptor,
        limits,
        clock_ms,
        counted: ScanPage::default(),
        bytes: 0,
        gaps: Vec::new(),
    };
    let mut sampled = 0;
    while sampled < all.len() && !sampler.is_exhausted() {
        sampler.sample(all[sampled].clone())?;
        sampler.split_gaps()?;
        sampled += 1;
    }
    let mut estimate = ScanPage { more: sampled < all.len() || !sampler.gaps.is_empty(), ..sampler.counted };
    for gap in &sampler.gaps {
        add(&mut estimate, &gap.sample, gap.factor);
    }
    if sampled < all.len() {
        // Keys are spread over the buckets by their hash.
        let factor = match state.approximate_bytes(&all[..sampled]) {
            0 => (all.len() - sampled) as f64 / sampled as f64,
            bytes => state.approximate_bytes(&all[sampled..]) as f64 / bytes as f64,
        };
        let sample = estimate.clone();
        add(&mut estimate, &sample, factor);
    }
    Ok(estimate)
}

fn add(total: &mut ScanPage, sample: &ScanPage, factor: f64) {
    let expiring_count = (sample.expiring_count as f64 * factor) as u64;
    total.count += (sample.count as f64 * factor) as u64;
    total.expiring_count += expiring_count;
    total.deadline_sum_ms +=
        sample.deadline_sum_ms / sample.expiring_count.max(1) as f64 * expiring_count as f64;
}

/// Reads samples all over a range. Its first items would not do: their prefix may be for much larger or smaller
/// values than the others.
struct Sampler<'a> {
    state: &'a dyn PinnedState,
    descriptor: &'a Descriptor,
    limits: (u64, u64),
    clock_ms: u64,
    /// The items of all samples, and their size.
    counted: ScanPage,
    bytes: u64,
    gaps: Vec<Gap>,
}

/// The items after a sample that were not read.
struct Gap {
    range: KeyRange,
    bytes: u64,
    sample: ScanPage,
    /// How many times as large as the sample it is.
    factor: f64,
}

impl Sampler<'_> {
    fn is_exhausted(&self) -> bool {
        let (max_items, max_bytes) = self.limits;
        (max_items > 0 && self.counted.count > max_items) || (max_bytes > 0 && self.bytes > max_bytes)
    }

    /// Counts the first items of a range. The others become a gap.
    fn sample(&mut self, range: KeyRange) -> StateResult<()> {
        let limits = match self.state.approximate_bytes(std::slice::from_ref(&range)) {
            // These items are in the memtables, so there are few of them.
            0 => (0, 0),
            _ => (self.limits.0.div_ceil(SAMPLES), self.limits.1.div_ceil(SAMPLES)),
        };
        let (sample, read_bytes) =
            count_ranges(self.state, self.descriptor, [range.clone()], limits, self.clock_ms)?;
        add(&mut self.counted, &sample, 1.0);
        self.bytes += read_bytes;
        if sample.more {
            let (read, range) = split_at(range, sample.last_examined_key.clone());
            let sample_bytes = match self.state.approximate_bytes(&[read]) {
                stored if stored > 0 && read_bytes < sample.count * LARGE_ITEM_BYTES => stored,
                _ => read_bytes,
            };
            let bytes = self.state.approximate_bytes(std::slice::from_ref(&range));
            self.gaps.push(Gap { range, bytes, sample, factor: bytes as f64 / sample_bytes as f64 });
        }
        Ok(())
    }

    /// Takes turns between the gap with the most bytes and that with the most items.
    fn split_gaps(&mut self) -> StateResult<()> {
        let weights: [fn(&Gap) -> u64; 2] =
            [|gap| gap.bytes, |gap| (gap.sample.count as f64 * gap.factor) as u64];
        for weight in weights.iter().cycle() {
            let largest = (0..self.gaps.len()).max_by_key(|position| weight(&self.gaps[*position]));
            let Some(position) = largest.filter(|_| !self.is_exhausted()) else { break };
            let range = self.gaps.swap_remove(position).range;
            let middle = match self.state.iterate(&range, true)?.current() {
                Some((last, _)) => middle_key(&range.start, last),
                None => continue,
            };
            let (first, second) = split_at(range, middle);
            for half in [first, second].into_iter().filter(|half| !half.is_empty()) {
                self.sample(half)?;
            }
        }
        Ok(())
    }
}

fn split_at(range: KeyRange, key: Bytes) -> (KeyRange, KeyRange) {
    (KeyRange { start: range.start, end: key.clone() }, KeyRange { start: key, end: range.end })
}

/// A short key after `first`, up to `last`. So a range is split between its prefixes first.
fn middle_key(first: &[u8], last: &[u8]) -> Bytes {
    let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
    let low = first.get(shared).copied().unwrap_or(0);
    let middle = last.get(shared).map(|high| high - (high - low) / 2);
    last.iter().copied().take(shared).chain(middle).collect()
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, BucketCount, BucketRange, TableId};
    use proto::v1::ContentKind;

    use super::*;
    use crate::engine::{Changes, StateEngine};
    use crate::memory::MemoryState;
    use crate::partition::layout::ItemLayout;

    #[test]
    fn items_are_counted_up_to_a_limit_and_estimated_above_it() {
        const ITEMS: u64 = 8_000;
        let descriptor = Descriptor::new(
            TableId(1),
            BucketCount::DEFAULT,
            BucketRange { first: Bucket(8), last: Bucket(15) },
        );
        let state = MemoryState::new();
        let mut changes = Changes::default();
        for number in 0..ITEMS + 10 {
            let expires_at_ms = if number < ITEMS { 0 } else { 5 };
            let item = StoredItem {
                version: number,
                expires_at_ms,
                content: ContentKind::default(),
                value: Bytes::from_static(b"value"),
            };
            let bucket = Bucket(8 + (number % 8) as u16);
            changes.put(keys::item(descriptor.table, bucket, &number.to_be_bytes()), item.encode());
        }
        state.write(changes).unwrap();
        let count = |limits| {
            let page = estimate_items(&*state.pin(), &descriptor, limits, 5).unwrap();
            (page.count, page.more)
        };
        assert_eq!(count((0, 0)), (ITEMS, false), "without the expired items");
        assert_eq!(count((ITEMS, 0)), (ITEMS, false));
        for limits in [(ITEMS / 2, 0), (ITEMS / 3, 0), (10, 0), (0, 10_000)] {
            let (estimate, more) = count(limits);
            assert!(more && estimate.abs_diff(ITEMS) < ITEMS / 20, "{estimate} with {limits:?}");
        }
    }

    #[test]
    fn an_estimate_covers_all_prefixes_of_a_single_order() {
        let all = BucketRange { first: Bucket(0), last: Bucket(63) };
        let descriptor = Descriptor {
            layout: ItemLayout::SINGLE,
            ..Descriptor::new(TableId(1), BucketCount::DEFAULT, all)
        };
        let state = MemoryState::new();
        let mut changes = Changes::default();
        for (prefix, count, bytes, expires_at_ms) in [
            ("app:avatar", 300, 20_000, 0),
            ("app:session", 20_000, 10, 9),
            ("cart", 5_000, 300, 0),
            ("upload", 400, 10_000, 0),
        ] {
            let value = Bytes::from(vec![0; bytes]);
            let item = StoredItem { version: 1, expires_at_ms, content: ContentKind::default(), value };
            for key in (0..count).map(|number| format!("{prefix}:{number}")) {
                let bucket = descriptor.bucket_of(key.as_bytes()).unwrap();
                changes.put(descriptor.item_record(bucket, key.as_bytes()), item.encode());
            }
        }
        state.write(changes).unwrap();
        let page = estimate_items(&*state.pin(), &descriptor, (5_000, 1 << 20), 5).unwrap();
        assert!(page.more && page.count.abs_diff(25_700) < 2_000, "{page:?}");
        assert!(page.expiring_count.abs_diff(20_000) < 2_000, "{page:?}");
    }
}
