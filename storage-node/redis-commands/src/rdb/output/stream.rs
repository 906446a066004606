//! Encodes a stream in version 2 of the format in `rdb/stream.rs`.

use std::collections::BTreeMap;
use std::io;

use bytes::{BufMut as _, Bytes};

use super::{invalid_element, number, put_length, put_text};

/// The default limits of a node in Redis.
const MAX_NODE_ENTRIES: usize = 100;
const MAX_NODE_BYTES: usize = 4096;
const SAME_FIELDS: i64 = 2;

/// The time and the sequence number.
type Id = [u64; 2];

#[derive(Default)]
pub(crate) struct StreamEncoder {
    nodes: Vec<u8>,
    node_count: u64,
    node: Option<TreeNode>,
    length: u64,
    first_id: Option<Id>,
    last_id: Id,
    max_deleted_id: Id,
    entries_added: u64,
    groups: BTreeMap<Bytes, Group>,
}

struct TreeNode {
    base_id: Id,
    /// Those of its first entry. Entries with the same fields do not repeat them.
    fields: Vec<Bytes>,
    count: usize,
    entries: Listpack,
}

#[derive(Default)]
struct Group {
    last_id: Id,
    entries_read: i64,
    /// With the time and the count of the deliveries.
    pending: BTreeMap<Id, (u64, u64)>,
    /// With the time at which each was seen, and its pending entries.
    consumers: BTreeMap<Bytes, (u64, Vec<Id>)>,
}

/// The entries of a listpack.
#[derive(Default)]
struct Listpack {
    bytes: Vec<u8>,
    words: usize,
}

impl StreamEncoder {
    pub(crate) fn push(&mut self, element: &[Bytes]) -> io::Result<()> {
        let (name, words) = element.split_first().ok_or_else(invalid_element)?;
        match (&name[..], words) {
            (b"entry", [id, fields @ ..]) => self.add_entry(parse_id(id)?, fields.as_chunks().0),
            (b"ids", [last_id, max_deleted_id, added]) => {
                self.last_id = self.last_id.max(parse_id(last_id)?);
                self.max_deleted_id = parse_id(max_deleted_id)?;
                self.entries_added = self.length.max(number(added)?);
            }
            (b"group", [name, id, read]) => {
                let group = Group { last_id: parse_id(id)?, entries_read: number(read)?, ..Group::default() };
                self.groups.insert(name.clone(), group);
            }
            // A group is missing if it was created during an export.
            (b"consumer", [group, name, seen_at_ms]) => {
                let Some(group) = self.groups.get_mut(group) else { return Ok(()) };
                group.consumers.entry(name.clone()).or_default().0 = number(seen_at_ms)?;
            }
            (b"pending", [group, id, consumer, time, count]) => {
                let Some(group) = self.groups.get_mut(group) else { return Ok(()) };
                let id = parse_id(id)?;
                let time = number(time)?;
                if group.pending.insert(id, (time, number(count)?)).is_none() {
                    group.consumers.entry(consumer.clone()).or_insert((time, Vec::new())).1.push(id);
                }
            }
            _ => return Err(invalid_element()),
        }
        Ok(())
    }

    pub(crate) fn finish(mut self, out: &mut Vec<u8>) {
        self.end_node();
        put_length(out, self.node_count);
        out.put_slice(&self.nodes);
        put_length(out, self.length);
        for part in [self.last_id, self.first_id.unwrap_or_default(), self.max_deleted_id].concat() {
            put_length(out, part);
        }
        put_length(out, self.entries_added);
        put_length(out, self.groups.len() as u64);
        for (name, group) in self.groups {
            put_text(out, &name);
            group.finish(out);
        }
    }

    fn add_entry(&mut self, id: Id, pairs: &[[Bytes; 2]]) {
        self.length += 1;
        self.first_id.get_or_insert(id);
        self.last_id = id;
        let fields = pairs.iter().map(|[field, _]| field);
        let node = self.node.get_or_insert_with(|| TreeNode {
            base_id: id,
            fields: fields.clone().cloned().collect(),
            count: 0,
            entries: Listpack::default(),
        });
        let has_same_fields = fields.eq(&node.fields);
        let entries = &mut node.entries;
        let earlier_words = entries.words;
        entries.integer(if has_same_fields { SAME_FIELDS } else { 0 });
        for (part, base) in id.into_iter().zip(node.base_id) {
            entries.integer(part.wrapping_sub(base).cast_signed());
        }
        if has_same_fields {
            pairs.iter().for_each(|[_, value]| entries.text(value));
        } else {
            entries.integer(pairs.len() as i64);
            pairs.as_flattened().iter().for_each(|word| entries.text(word));
        }
        entries.integer((entries.words - earlier_words) as i64);
        node.count += 1;
        if node.count == MAX_NODE_ENTRIES || entries.bytes.len() >= MAX_NODE_BYTES {
            self.end_node();
        }
    }

    fn end_node(&mut self) {
        let Some(TreeNode { base_id, fields, count, entries }) = self.node.take() else { return };
        let mut head = Listpack::default();
        [count, 0, fields.len()].into_iter().for_each(|number| head.integer(number as i64));
        fields.iter().for_each(|field| head.text(field));
        head.integer(0);
        self.node_count += 1;
        put_text(&mut self.nodes, base_id.map(u64::to_be_bytes).as_flattened());
        let bytes = head.bytes.len() + entries.bytes.len() + 7;
        put_length(&mut self.nodes, bytes as u64);
        self.nodes.put_u32_le(bytes as u32);
        self.nodes.put_u16_le(u16::try_from(head.words + entries.words).unwrap_or(u16::MAX));
        self.nodes.put_slice(&head.bytes);
        self.nodes.put_slice(&entries.bytes);
        self.nodes.put_u8(0xff);
    }
}

impl Group {
    fn finish(self, out: &mut Vec<u8>) {
        self.last_id.into_iter().for_each(|part| put_length(out, part));
        put_length(out, self.entries_read.cast_unsigned());
        put_length(out, self.pending.len() as u64);
        for (id, (time, count)) in self.pending {
            id.into_iter().for_each(|part| out.put_u64(part));
            out.put_u64_le(time);
            put_length(out, count);
        }
        put_length(out, self.consumers.len() as u64);
        for (name, (seen_at_ms, ids)) in self.consumers {
            put_text(out, &name);
            out.put_u64_le(seen_at_ms);
            put_length(out, ids.len() as u64);
            ids.into_iter().flatten().for_each(|part| out.put_u64(part));
        }
    }
}

impl Listpack {
    fn integer(&mut self, number: i64) {
        match number {
            0..0x80 => self.add(&[number as u8], &[]),
            _ => self.add(&[0xf4], &number.to_le_bytes()),
        }
    }

    fn text(&mut self, text: &[u8]) {
        match text.len() {
            length @ 0..0x40 => self.add(&[0x80 | length as u8], text),
            length @ 0x40..0x1000 => self.add(&(0xe000 | length as u16).to_be_bytes(), text),
            length => self.add(&[&[0xf0][..], &(length as u32).to_le_bytes()].concat(), text),
        }
    }

    fn add(&mut self, encoding: &[u8], data: &[u8]) {
        self.words += 1;
        self.bytes.put_slice(encoding);
        self.bytes.put_slice(data);
        // The length follows with seven bits in each byte. See `AMBIGUOUS_WORD_BYTES`.
        let length = encoding.len() + data.len();
        let last = [1 << 7, 1 << 14, 1 << 21, 1 << 28].partition_point(|bound| *bound <= length);
        for digit in (0..=last).rev() {
            self.bytes.put_u8(((length >> (7 * digit)) as u8 & 0x7f) | if digit == last { 0 } else { 0x80 });
        }
    }
}

fn parse_id(word: &[u8]) -> io::Result<Id> {
    let mut parts = word.splitn(2, |byte| *byte == b'-');
    let mut part = || number(parts.next().unwrap_or_default());
    Ok([part()?, part()?])
}
