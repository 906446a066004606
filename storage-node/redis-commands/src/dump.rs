//! DUMP and RESTORE.
//!
//! ```text
//!   payload   type u8 │ value, as in an RDB file │ version u16 │ CRC-64
//! ```
//!
//! A payload is untrusted input. It is decoded to its elements, which are added like those of any other command.

use std::ops::ControlFlow;

use bytes::{BufMut as _, Bytes};

use crate::arguments::{integer, is, non_negative, rest, word};
use crate::collection::Collection;
use crate::members::all_entries;
use crate::rdb::{self, CollectionEncoder, Element, ElementReader, RdbInput};
use crate::spec::Access::{Read, Write};
use crate::spec::Keys;
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::strings::check_length;
use crate::transfer::{self, element_of};
use crate::{Command, Context, Error, Item, Kind, Reply, Result, streams};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("dump", 2, Read, Keys::FIRST, dump),
    Command::new("restore", -4, Write, Keys::FIRST, restore).blind(),
];

/// Two bytes in the node of a stream can become a word, before the entry with it is counted.
const WORD_BYTES_PER_PACKED_BYTE: usize = 16;
/// An entry has no more words than fit into this.
const MAX_PACKED_ENTRY_BYTES: usize = 1 << 20;
/// The work of decoding a byte. Deleted entries of a stream count only here.
const WORK_PER_DECODED_BYTE: usize = 8;

enum Value {
    String(Bytes),
    Collection(Kind, Vec<Element>),
}

fn dump(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key = word(words, 1);
    let Some(item) = context.store.get(key)? else { return Ok(Reply::Null) };
    let mut payload = Vec::new();
    if item.kind == Kind::String {
        context.hold(2 * item.value.len())?;
        payload.put_u8(rdb::STRING);
        rdb::put_text(&mut payload, &item.value);
    } else {
        let encoder = encode_collection(context, key, item)?;
        payload.put_u8(encoder.code());
        encoder.finish(&mut payload);
    }
    Ok(Reply::Bulk(rdb::dump_payload(payload)))
}

fn encode_collection(context: &mut Context<'_>, key: &Bytes, item: Item) -> Result<CollectionEncoder> {
    transfer::check_complete(item.expires_at_ms)?;
    let kind = item.kind;
    let mut collection = Collection::of_item(context, key, item)?;
    let mut encoder = CollectionEncoder::new(kind);
    let mut push = |context: &mut Context<'_>, element: Option<Element>| {
        let element = element.ok_or_else(|| context.store.damaged(key))?;
        context.hold(element.iter().map(|word| 2 * (word.len() + 2)).sum())?;
        encoder.push(&element).map_err(|_| context.store.damaged(key))
    };
    if transfer::keeps_order(kind, collection.len()) {
        for entry in all_entries(context, &mut collection)? {
            push(context, element_of(kind, 0, &entry))?;
        }
        return Ok(encoder);
    }
    for number in 0..transfer::exported_trees(kind) {
        let mut tree = collection.tree(context, number.into());
        let ranks = 0..tree.len();
        tree.scan(ranks, false, |context, entry| {
            push(context, element_of(kind, number, entry)).map(ControlFlow::Continue)
        })?;
    }
    if kind == Kind::Stream {
        push(context, streams::export_ids(&collection))?;
    }
    Ok(encoder)
}

/// RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]
fn restore(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key = word(words, 1);
    let mut replaces = false;
    let mut base_ms = context.store.now_ms();
    let mut options = rest(words, 4).iter();
    while let Some(option) = options.next() {
        match () {
            () if is(option, "REPLACE") => replaces = true,
            () if is(option, "ABSTTL") => base_ms = 0,
            // They only matter for eviction.
            () if is(option, "IDLETIME") || is(option, "FREQ") => {
                non_negative(options.next().ok_or_else(Error::syntax)?)?;
            }
            () => return Err(Error::syntax()),
        }
    }
    let exists = context.store.get(key)?.is_some();
    if exists && !replaces {
        return Err(Error::with_code("BUSYKEY Target key name already exists."));
    }
    let expires_at_ms = match integer(word(words, 2))? {
        ..0 => return Err(Error::new("Invalid TTL value, must be >= 0")),
        0 => context.default_expiry_ms(),
        ttl_ms => ttl_ms.saturating_add_unsigned(base_ms).unsigned_abs(),
    };
    let has_expired = (1..=context.store.now_ms()).contains(&expires_at_ms);
    match decode(context, word(words, 3))? {
        _ if has_expired && exists => context.store.set(key, None)?,
        _ if has_expired => {}
        Value::String(value) => context.set_as(
            "restore",
            key,
            Some(Item { kind: Kind::String, expires_at_ms, value, content: 0 }),
        )?,
        Value::Collection(kind, elements) => {
            let mut collection = Collection::new(context, key, kind);
            collection.expires_at_ms = expires_at_ms;
            let elements: Vec<&[Bytes]> = elements.iter().map(Vec::as_slice).collect();
            transfer::import(context, key, collection, &elements)?;
        }
    }
    Ok(Reply::OK)
}

/// Any version is accepted, because the type says whether a value can be read.
fn decode(context: &mut Context<'_>, payload: &[u8]) -> Result<Value> {
    let checked = payload
        .split_last_chunk()
        .filter(|(data, sum)| crc_fast::checksum(rdb::CHECKSUM, data) == u64::from_le_bytes(**sum));
    let Some((&[code, ref value @ .., _, _], _)) = checked else {
        return Err(Error::new("DUMP payload version or checksum are wrong"));
    };
    let is_valkey = code == rdb::VALKEY_TYPE;
    let (name, layout) = rdb::value_layout(code, is_valkey).ok_or_else(bad_format)?;
    let unsupported = || Error::new(format!("a value of type {name} cannot be restored"));
    let encoding = rdb::collection_encoding(code, is_valkey);
    reserve(context, value, layout, matches!(encoding, Some((Kind::Stream, _))))?;
    let input = &mut RdbInput::new(value);
    if code == rdb::STRING {
        let text = input.word().map_err(|_| bad_format())?;
        return check_length(context, text.len()).map(|()| Value::String(text));
    }
    let encoding = encoding.ok_or_else(unsupported)?;
    let mut reader =
        ElementReader::begin(input, encoding).map_err(|_| bad_format())?.ok_or_else(unsupported)?;
    let mut elements = Vec::new();
    while let Some(element) = reader.next_element(input).map_err(|_| bad_format())? {
        context
            .store
            .hold(element.capacity() * size_of::<Bytes>() + element.len() * ELEMENT_OVERHEAD_BYTES)?;
        element.iter().try_for_each(|word| check_length(context, word.len()))?;
        elements.push(element);
    }
    if elements.is_empty() { Err(bad_format()) } else { Ok(Value::Collection(encoding.0, elements)) }
}

/// Checks the lengths in a value, and counts the decompression of its strings before it happens.
fn reserve(context: &mut Context<'_>, value: &[u8], layout: &[rdb::Part], is_stream: bool) -> Result<()> {
    context.store.charge(value.len() * WORK_PER_DECODED_BYTE)?;
    let mut input = RdbInput::new(value);
    let is_valid = input.skip(layout).is_ok() && input.offset() == value.len() as u64;
    if !is_valid || input.longest_skipped_text > rdb::MAX_TEXT_BYTES as u64 {
        return Err(bad_format());
    }
    let text_bytes = input.skipped_text_bytes as usize;
    context.store.hold(text_bytes)?;
    if is_stream {
        let entry_bytes = MAX_PACKED_ENTRY_BYTES.min(input.longest_skipped_text as usize);
        context.store.hold(entry_bytes * WORD_BYTES_PER_PACKED_BYTE)?;
    }
    context.store.charge(text_bytes.saturating_sub(value.len()) * WORK_PER_DECODED_BYTE)
}

fn bad_format() -> Error {
    Error::new("Bad data format")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::transcript::check;

    fn restore(store: &mut MemoryStore, value: &[u8]) -> Result<Reply> {
        let payload = rdb::dump_payload(value.to_vec());
        let words = ["RESTORE".into(), "copy".into(), "0".into(), payload, "REPLACE".into()];
        store.run(MemoryStore::environment(None), &words)
    }

    #[test]
    fn each_type_is_restored_and_a_damaged_payload_changes_nothing() {
        let stream =
            "XADD k 1-1 a 1; XADD k 900-0 b 2 c 3; XGROUP CREATE k g 0; XREADGROUP GROUP g c STREAMS k >";
        for lines in ["SET k v", "HSET k b 1 a 2", "RPUSH k b a", "SADD k a b", "ZADD k -inf a 0.1 b", stream]
        {
            let mut store = MemoryStore::default();
            lines.split("; ").for_each(|line| drop(store.run_line(line)));
            let Reply::Bulk(payload) = store.run_line("DUMP k") else { panic!("{lines}") };
            let value = &payload[..payload.len() - 10];
            assert_eq!(restore(&mut store, value), Ok(Reply::OK));
            assert_eq!(store.items[&b"copy"[..]], store.items[&b"k"[..]], "{lines}");
            for at in 0..value.len() {
                assert!(restore(&mut store, &value[..at]).is_err(), "{lines}: {at} bytes");
                for bit in 0..8 {
                    let mut damaged = value.to_vec();
                    damaged[at] ^= 1 << bit;
                    let before = store.items.clone();
                    assert!(restore(&mut store, &damaged).is_ok() || store.items == before);
                }
            }
        }
    }

    #[test]
    fn a_hash_of_redis_8_is_restored_once_no_field_has_a_ttl() {
        let hash = |deadline: u8| {
            [&b"\x19Zx\x1b\xd6\xa2\x01\0\0\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02"[..], &[deadline, 1, 0xff]]
                .concat()
        };
        let store = &mut MemoryStore::default();
        assert_eq!(
            restore(store, &hash(7)),
            Err(Error::new("a value of type hash with field TTLs cannot be restored"))
        );
        assert_eq!(restore(store, &hash(0)), Ok(Reply::OK));
        check(
            store,
            "HGETALL copy -> [f v]\nRESTORE copy 0 x -> -BUSYKEY\nRESTORE new 0 0123456789ab -> -ERR DUMP payload",
        );
    }

    #[test]
    fn strings_are_counted_before_they_are_decompressed() {
        let list = [&b"\x01\x10"[..], &b"\xc3\x01\x80\0\xff\0\0x".repeat(16)].concat();
        assert!(matches!(restore(&mut MemoryStore::default(), &list), Err(Error::Aborted(_))));
    }
}
