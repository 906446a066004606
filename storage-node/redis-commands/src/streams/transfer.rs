//! The elements of a stream in EXPORTPART and IMPORTPART, in their order:
//!
//! ```text
//!   entry     id │ field │ value …
//!   ids       last id │ highest deleted id │ entries added
//!   group     name │ last delivered id │ entries read, or -1
//!   consumer  group │ name │ seen time
//!   pending   group │ id │ consumer │ delivery time │ delivery count
//! ```
//!
//! The parts of an export may be from different moments. An import accepts whatever that can cause.

use bytes::{Buf as _, Bytes};

use super::group::{self, Group, PendingEntry};
use super::id::Id;
use super::stream::{self, Stream};
use crate::arguments::{integer, non_negative};
use crate::collection::{Collection, take_block};
use crate::rdb::Element;
use crate::{Context, Error, Result};

/// The last tree is an index, which an import builds again.
pub(crate) const EXPORTED_TREES: u8 = 4;

/// The words for an entry of a tree. `None`: it is damaged.
pub(crate) fn export_element(tree: u8, mut key: Bytes, mut value: Bytes) -> Option<Element> {
    Some(match usize::from(tree) {
        group::GROUPS => {
            let group = Group::decode(&key, value)?;
            let read = group.entries_read.map_or(Bytes::from("-1"), decimal);
            vec![Bytes::from("group"), key, group.last_delivered_id.to_string().into(), read]
        }
        group::CONSUMERS => {
            let group = group::take_name(&mut key)?;
            let seen_at_ms = value.try_get_u64().ok()?;
            vec![Bytes::from("consumer"), group, key, decimal(seen_at_ms)]
        }
        group::PENDING => {
            let entry = PendingEntry::decode(Id::of_key(&key), value)?;
            let group = group::take_name(&mut key)?;
            let time = decimal(entry.delivered_at_ms);
            let count = decimal(entry.delivery_count);
            vec![Bytes::from("pending"), group, entry.id.to_string().into(), entry.consumer, time, count]
        }
        _ => {
            let fields = std::iter::from_fn(|| take_block(&mut value));
            [Bytes::from("entry"), Id::of_key(&key).to_string().into()].into_iter().chain(fields).collect()
        }
    })
}

/// The element `ids`. `None`: the stream is damaged.
pub(crate) fn export_ids(collection: &Collection) -> Option<Element> {
    let (last_id, max_deleted_id, added) = stream::decode_metadata(&collection.metadata)?;
    Some(vec![
        Bytes::from("ids"),
        last_id.to_string().into(),
        max_deleted_id.to_string().into(),
        decimal(added),
    ])
}

/// Adds elements to a stream, and saves it.
pub(crate) fn import(
    context: &mut Context<'_>,
    key: &Bytes,
    collection: Collection,
    elements: &[&[Bytes]],
) -> Result<()> {
    let mut stream = Stream::of_collection(context, key, collection)?;
    stream.is_changed = true;
    for element in elements {
        import_element(context, &mut stream, element)?;
    }
    stream.save_as("restore", context)
}

fn import_element(context: &mut Context<'_>, stream: &mut Stream, element: &[Bytes]) -> Result<()> {
    let [name, words @ ..] = element else { return Err(Error::invalid_element("stream")) };
    match (&name[..], words) {
        (b"entry", [id, fields @ ..]) if !fields.is_empty() && fields.len().is_multiple_of(2) => {
            let id = Id::parse(id)?;
            if id <= stream.last_id {
                return Err(Error::new("the entries of a stream must have increasing ids"));
            }
            stream.append(context, id, fields)
        }
        (b"ids", [last_id, max_deleted_id, added]) => {
            stream.last_id = stream.last_id.max(Id::parse(last_id)?);
            stream.max_deleted_id = Id::parse(max_deleted_id)?;
            stream.entries_added = stream.len().max(non_negative(added)?);
            Ok(())
        }
        (b"group", [name, id, read]) => {
            stream.set_group(context, &Group::new(name, Id::parse(id)?, u64::try_from(integer(read)?).ok()))
        }
        // A group is missing if it was created during the export.
        (b"consumer", [group, name, seen_at_ms]) => match stream.group(context, group)? {
            Some(group) => stream.set_consumer(context, &group, name, non_negative(seen_at_ms)?),
            None => Ok(()),
        },
        (b"pending", [group, id, consumer, time, count]) => {
            let id = Id::parse(id)?;
            let delivered_at_ms = non_negative(time)?;
            let delivery_count = non_negative(count)?;
            let Some(group) = stream.group(context, group)? else { return Ok(()) };
            if !stream.has_consumer(context, &group, consumer)? {
                stream.set_consumer(context, &group, consumer, delivered_at_ms)?;
            }
            let entry = PendingEntry { id, consumer: consumer.clone(), delivered_at_ms, delivery_count };
            stream.set_pending(context, &group, &entry)
        }
        _ => Err(Error::invalid_element("stream")),
    }
}

/// A count or time as a word. Replies show at most the highest signed integer, and so does this.
fn decimal(number: u64) -> Bytes {
    Bytes::from(i64::try_from(number).unwrap_or(i64::MAX).to_string())
}
