//! A small change of a large record. The log has it in place of the new record.
//!
//! ```text
//!   delta    splice │ splice │ …                          applied in order
//!   splice   bytes before │ removed bytes │ bytes after │ length │ inserted bytes
//! ```
//!
//! All numbers are varints. Two deltas in a row are again a delta.
//!
//! A replica applies the delta of an item at once, because the history, the indexes and scans need the value. That of
//! a tree node goes into the database without a read. The database applies it when the tree node is read or
//! compacted.

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

/// A smaller record is always written as a whole.
pub(crate) const MIN_RECORD_BYTES: usize = 512;
/// A delta has at most this part of the size of its record.
const MAX_SIZE_DIVISOR: usize = 3;
/// Fewer equal bytes are not worth a further splice.
const MIN_MATCH_BYTES: usize = 8;
/// The search for equal bytes skips one further byte after each this many different ones.
const SKIP_DIVISOR: usize = 16;
/// What each read pays to find a delta, in bytes of its record.
const READ_COST_BYTES: usize = 96;
/// A splice that changes the length moves the bytes after it. This many cost as much as one byte of a delta.
const MOVED_BYTES_PER_COST: usize = 32;
/// A larger tree node can be in a blob file. A small compaction would rewrite any number of those, and fill
/// the disk.
const MAX_TREE_NODE_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub struct Delta {
    encoded: Vec<u8>,
    /// The length of the record after the splices so far.
    record_bytes: usize,
    moved_bytes: usize,
}

impl Delta {
    /// The delta between two records. None: too much has changed.
    ///
    /// It finds any changes in place, and one insertion or removal. That takes linear time.
    pub fn between(old: &[u8], new: &[u8]) -> Option<Self> {
        let max_bytes = new.len() / MAX_SIZE_DIVISOR;
        let mut delta = Self { record_bytes: old.len(), ..Self::default() };
        let mut start = common_prefix(old, new);
        let suffix = common_suffix(&old[start..], &new[start..]);
        let mut old = &old[start..old.len() - suffix];
        let mut new = &new[start..new.len() - suffix];
        while !old.is_empty() || !new.is_empty() {
            let (removed, inserted, equal) = next_match(old, new);
            if delta.encoded.len() + inserted > max_bytes {
                return None;
            }
            delta.splice(start, removed, &new[..inserted]);
            start += inserted + equal;
            old = &old[removed + equal..];
            new = &new[inserted + equal..];
        }
        Some(delta)
    }

    pub fn into_bytes(self) -> Bytes {
        self.encoded.into()
    }

    /// The same for a tree node. None: the whole tree node is written.
    ///
    /// Each read applies all deltas since then. Nothing counts them, so a random number decides. On average, they
    /// cost as much as the record.
    pub(crate) fn for_tree_node(self, random: u64) -> Option<Bytes> {
        let cost = READ_COST_BYTES + self.encoded.len() + self.moved_bytes / MOVED_BYTES_PER_COST;
        let writes_per_tree_node = (self.record_bytes / cost).max(1) as u64;
        (self.record_bytes <= MAX_TREE_NODE_BYTES && !random.is_multiple_of(writes_per_tree_node))
            .then(|| self.into_bytes())
    }

    fn splice(&mut self, before: usize, removed: usize, inserted: &[u8]) {
        let after = self.record_bytes - before - removed;
        self.encoded.reserve(inserted.len() + 4 * size_of::<u32>());
        for number in [before, removed, after, inserted.len()] {
            encode_varint(number as u64, &mut self.encoded);
        }
        self.encoded.extend_from_slice(inserted);
        self.record_bytes = before + inserted.len() + after;
        if removed != inserted.len() {
            self.moved_bytes += after;
        }
    }
}

/// Applies deltas to a record. None: they do not fit.
pub(crate) fn apply(record: &[u8], deltas: &[&[u8]]) -> Option<Vec<u8>> {
    let mut changed =
        Vec::with_capacity(record.len() + deltas.iter().map(|delta| delta.len()).sum::<usize>());
    changed.extend_from_slice(record);
    deltas.iter().try_for_each(|delta| apply_one(&mut changed, delta))?;
    Some(changed)
}

/// The same in the database. After damage, the tree node is empty, which its reader reports. An error in a
/// compaction would stop all tables.
pub fn merge(tree_node: Option<&[u8]>, deltas: &[&[u8]]) -> Vec<u8> {
    tree_node.and_then(|tree_node| apply(tree_node, deltas)).unwrap_or_default()
}

fn apply_one(record: &mut Vec<u8>, mut delta: &[u8]) -> Option<()> {
    while !delta.is_empty() {
        let mut number = || u32::try_from(decode_varint(&mut delta).ok()?).ok().map(|number| number as usize);
        let [before, removed, after, length] = [number()?, number()?, number()?, number()?];
        let inserted = delta.split_off(..length)?;
        if before + removed + after != record.len() {
            return None;
        }
        if length != removed {
            record.resize(before + length.max(removed) + after, 0);
            record.copy_within(before + removed..before + removed + after, before + length);
            record.truncate(before + length + after);
        }
        record[before..before + length].copy_from_slice(inserted);
    }
    Some(())
}

/// Where the next equal bytes begin in both, and their number. They have the same distance from the start, or from
/// the end. Without any, these are the ends.
fn next_match(old: &[u8], new: &[u8]) -> (usize, usize, usize) {
    let shared = old.len().min(new.len());
    let mut skipped = 0;
    while skipped + MIN_MATCH_BYTES <= shared {
        let at =
            |in_old: usize, in_new: usize| (in_old, in_new, common_prefix(&old[in_old..], &new[in_new..]));
        let in_place = at(skipped, skipped);
        let shifted = at(skipped + old.len() - shared, skipped + new.len() - shared);
        let longer = if shifted.2 > in_place.2 { shifted } else { in_place };
        if longer.2 >= MIN_MATCH_BYTES {
            return longer;
        }
        skipped += 1 + skipped / SKIP_DIVISOR;
    }
    (old.len(), new.len(), 0)
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.as_chunks::<32>().0.iter().zip(other.as_chunks::<32>().0);
    let bytes = 32 * blocks.take_while(|(one, other)| one == other).count();
    bytes + one[bytes..].iter().zip(&other[bytes..]).take_while(|(one, other)| one == other).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.as_rchunks::<32>().1.iter().rev().zip(other.as_rchunks::<32>().1.iter().rev());
    let bytes = 32 * blocks.take_while(|(one, other)| one == other).count();
    let [one, other] = [one, other].map(|all| all[..all.len() - bytes].iter().rev());
    bytes + one.zip(other).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn record(bytes: usize) -> Vec<u8> {
        (0..bytes).map(|at| crc32c::crc32c(&at.to_be_bytes()) as u8).collect()
    }

    proptest! {
        #[test]
        fn deltas_in_a_row_lead_to_the_last_record(
            first in vec(0..2_u8, 300..900),
            versions in vec(vec((0..900_usize, 0..20_usize, vec(0..3_u8, 0..20)), 0..3), 1..5),
        ) {
            let mut last = first.clone();
            let mut deltas = Vec::new();
            for edits in versions {
                let mut next = last.clone();
                for (at, removed, inserted) in edits {
                    next.splice(at.min(next.len())..(at + removed).min(next.len()), inserted);
                }
                if let Some(delta) = Delta::between(&last, &next) {
                    deltas.extend(delta.encoded);
                    last = next;
                }
            }
            prop_assert_eq!(merge(Some(&first), &[&deltas]), last);
        }

        #[test]
        fn a_damaged_delta_cannot_inflate_its_record(delta in vec(prop_oneof![0..4_u8, any::<u8>()], 0..20)) {
            prop_assert!(merge(Some(&[1, 2, 3]), &[&delta]).len() <= 3 + delta.len());
        }
    }

    #[test]
    fn changes_on_both_sides_of_an_insertion_take_few_bytes() {
        let old = record(100_000);
        let mut new = old.clone();
        [10, 20_000, 70_000, 99_990].into_iter().for_each(|at| new[at] ^= 1);
        new.splice(50_000..50_000, [7; 20]);
        for (from, to) in [(&old, &new), (&new, &old)] {
            let delta = Delta::between(from, to).unwrap().encoded;
            assert!(delta.len() < 80, "{}", delta.len());
            assert_eq!(merge(Some(from), &[&delta]), *to);
            assert_eq!(merge(Some(to), &[&delta]), [0; 0]);
            assert_eq!(merge(None, &[&delta]), [0; 0]);
        }
        assert!(Delta::between(&old, &vec![0; old.len()]).is_none());
    }

    #[test]
    fn the_whole_tree_node_is_written_again_sooner_if_its_deltas_cost_more() {
        let deltas_between_records = |bytes, at| {
            let old = vec![0; bytes];
            let mut new = old.clone();
            new.insert(at, 1);
            (1..1_000)
                .take_while(|random| Delta::between(&old, &new).unwrap().for_tree_node(*random).is_some())
                .count()
        };
        assert_eq!(deltas_between_records(100_000, 100_000), 0);
        assert_eq!(deltas_between_records(1_000, 0), 6);
        assert_eq!(deltas_between_records(1_000, 1_000), 8);
    }
}
