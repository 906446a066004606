//! Reads the elements of a stream. The numbers in brackets are the first version that has a field.
//!
//! ```text
//! stream    node … │ length │ last id │ [2] first id, highest deleted id, entries added │ group … │ [4] producers
//! node      base id │ listpack: count │ deleted count │ field count │ field … │ 0 │ entry …
//! entry     flags │ id minus base id │ value …, or field count │ (field │ value) … │ word count
//! group     name │ last id │ [2] entries read │ (id │ time │ count) … │ consumer … │ [5] id without consumer …
//! consumer  name │ seen time │ [3] active time │ pending id …
//! ```

use std::io::{self, BufRead};

use bytes::Bytes;

use super::Element;
use super::input::{RdbInput, invalid};
use super::layout::{PRODUCERS, Part};
use super::packed::{PackedWords, Packing};

/// The flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;
/// An entry with more fields would be larger than the largest item.
const MAX_FIELDS: i64 = 1 << 18;
/// The pending entries of a group stay in memory until their consumers are read. These take 128 MiB.
const MAX_PENDING_ENTRIES: u64 = 1 << 22;

/// The state of the stream that is being read.
#[derive(Debug)]
pub(crate) struct StreamReader {
    version: u8,
    remaining_nodes: u64,
    node: TreeNode,
    /// `None` until the ids after the last node have been read.
    remaining_groups: Option<u64>,
    group: Group,
}

#[derive(Debug, Default)]
struct TreeNode {
    base_id: u128,
    fields: Vec<Bytes>,
    entries: PackedWords,
}

#[derive(Debug, Default)]
struct Group {
    name: Bytes,
    /// The id, the delivery time and the delivery count, in the order of the ids.
    pending: Vec<(u128, i64, u64)>,
    remaining_consumers: u64,
    /// Whether a list of pending entries without a consumer follows the consumers.
    has_rejected_ids: bool,
    consumer: Bytes,
    remaining_ids: u64,
}

impl StreamReader {
    pub(crate) fn begin(input: &mut RdbInput<impl BufRead>, version: u8) -> io::Result<Self> {
        let node = TreeNode::default();
        let group = Group::default();
        Ok(Self { version, remaining_nodes: input.length()?, node, remaining_groups: None, group })
    }

    /// Reads the next element. It must not be called after it has returned `None`.
    pub(crate) fn next_element(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<Option<Element>> {
        loop {
            if let Some(entry) = self.node.next_entry()? {
                return Ok(Some(entry));
            }
            let Some(remaining) = self.remaining_nodes.checked_sub(1) else { break };
            self.node = TreeNode::read(input)?;
            self.remaining_nodes = remaining;
        }
        let Some(groups) = self.remaining_groups else { return self.read_ids(input).map(Some) };
        if let Some(element) = self.group.next_element(input, self.version)? {
            return Ok(Some(element));
        }
        if groups > 0 {
            self.remaining_groups = Some(groups - 1);
            return self.read_group(input).map(Some);
        }
        if self.version >= 4 {
            input.skip(&[Part::Numbers(2), PRODUCERS, Part::Numbers(2)])?;
        }
        Ok(None)
    }

    fn read_ids(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<Element> {
        let mut added = input.length()?;
        let last_id = read_id(input)?;
        let mut max_deleted_id = id_word(0);
        if self.version >= 2 {
            read_id(input)?;
            max_deleted_id = read_id(input)?;
            added = input.length()?;
        }
        self.remaining_groups = Some(input.length()?);
        Ok(vec!["ids".into(), last_id, max_deleted_id, added.to_string().into()])
    }

    fn read_group(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<Element> {
        let name = input.word()?;
        let last_id = read_id(input)?;
        let entries_read = if self.version >= 2 { input.length()? as i64 } else { -1 };
        let count = input.length()?;
        if count > MAX_PENDING_ENTRIES {
            let why =
                format!("a group has {count} pending entries, but the maximum is {MAX_PENDING_ENTRIES}");
            return Err(invalid(why));
        }
        let mut pending = Vec::new();
        for _ in 0..count {
            pending.push((u128::from_be_bytes(input.array()?), read_time(input)?, input.length()?));
        }
        self.group = Group {
            name: name.clone(),
            pending,
            remaining_consumers: input.length()?,
            has_rejected_ids: self.version >= 5,
            ..Group::default()
        };
        Ok(vec!["group".into(), name, last_id, entries_read.to_string().into()])
    }
}

impl TreeNode {
    fn read(input: &mut RdbInput<impl BufRead>) -> io::Result<Self> {
        let base_id = <[u8; 16]>::try_from(&input.word()?[..]).map_err(|_| damaged())?;
        let mut entries = PackedWords::open(Packing::Listpack, input.word()?)?;
        entries.integer()?;
        entries.integer()?;
        let fields = counted_words(&mut entries, 1)?;
        entries.integer()?;
        Ok(Self { base_id: u128::from_be_bytes(base_id), fields, entries })
    }

    fn next_entry(&mut self) -> io::Result<Option<Element>> {
        while !self.entries.is_empty() {
            let flags = self.entries.integer()?;
            let ms = ((self.base_id >> 64) as u64).wrapping_add_signed(self.entries.integer()?);
            let sequence = (self.base_id as u64).wrapping_add_signed(self.entries.integer()?);
            let mut entry: Element = vec!["entry".into(), format!("{ms}-{sequence}").into()];
            if flags & SAME_FIELDS == 0 {
                entry.extend(counted_words(&mut self.entries, 2)?);
            } else {
                for field in &self.fields {
                    entry.extend([field.clone(), self.entries.word()?]);
                }
            }
            self.entries.integer()?;
            if flags & DELETED == 0 {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}

impl Group {
    /// Reads the next consumer, or its next pending entry.
    fn next_element(
        &mut self,
        input: &mut RdbInput<impl BufRead>,
        version: u8,
    ) -> io::Result<Option<Element>> {
        if self.remaining_ids == 0 && self.remaining_consumers > 0 {
            self.remaining_consumers -= 1;
            self.consumer = input.word()?;
            let seen = read_time(input)?.to_string();
            if version >= 3 {
                read_time(input)?;
            }
            self.remaining_ids = input.length()?;
            return Ok(Some(vec!["consumer".into(), self.name.clone(), self.consumer.clone(), seen.into()]));
        }
        if self.remaining_ids == 0 && std::mem::take(&mut self.has_rejected_ids) {
            // Each pending entry needs a consumer here. Others can claim them from this one.
            self.remaining_ids = input.length()?;
            self.consumer = Bytes::new();
        }
        let Some(remaining) = self.remaining_ids.checked_sub(1) else { return Ok(None) };
        self.remaining_ids = remaining;
        let id = u128::from_be_bytes(input.array()?);
        let found = self.pending.binary_search_by_key(&id, |(id, ..)| *id).ok();
        let (_, time, count) = found.and_then(|at| self.pending.get(at)).ok_or_else(damaged)?;
        let time: Bytes = time.to_string().into();
        let count: Bytes = count.to_string().into();
        Ok(Some(vec!["pending".into(), self.name.clone(), id_word(id), self.consumer.clone(), time, count]))
    }
}

/// Reads a number of fields, and this many words for each.
fn counted_words(words: &mut PackedWords, width: i64) -> io::Result<Vec<Bytes>> {
    let count = words.integer()?;
    if !(0..=MAX_FIELDS).contains(&count) {
        return Err(invalid(format!(
            "an entry of a stream has {count} fields, but the maximum is {MAX_FIELDS}"
        )));
    }
    (0..count * width).map(|_| words.word()).collect()
}

fn read_id(input: &mut RdbInput<impl BufRead>) -> io::Result<Bytes> {
    let ms = input.length()?;
    let sequence = input.length()?;
    Ok(format!("{ms}-{sequence}").into())
}

fn id_word(id: u128) -> Bytes {
    format!("{}-{}", id >> 64, id as u64).into()
}

/// Reads milliseconds since 1970.
fn read_time(input: &mut RdbInput<impl BufRead>) -> io::Result<i64> {
    Ok(i64::from_le_bytes(input.array()?).max(0))
}

fn damaged() -> io::Error {
    invalid("damaged: a stream has an invalid id".to_owned())
}
