//! EXPORTPART and IMPORTPART, with which `trilith export` and `trilith import` move a collection in parts. Redis
//! does not have them.
//!
//! ```text
//!   EXPORTPART key cursor  ─▶  type │ TTL in ms or null │ next cursor │ [[word …] …] │ expiry time or null
//!   IMPORTPART key type id part [NX] [MORE] [PX ms | PXAT ms] ELEMENTS (count word …) …
//! ```
//!
//! An element consists of words: one in a list or set, a field and its value, or a member and its score. Those of a
//! stream are in `streams/transfer.rs`.
//!
//! Until its last part, a collection has an expiry time in the year 9004 that encodes the id of the import and the
//! number of the next part. So it cannot expire meanwhile, no part is added twice or to another value, and an
//! interrupted import is recognised without a second key.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::arguments::{is, non_negative, rest, word};
use crate::collection::{Collection, Entry};
use crate::expiry::Unit;
use crate::members::{MAX_SMALL_MEMBERS, all_entries, key_of, member_of};
use crate::rdb::Element;
use crate::spec::Access::{Read, Write};
use crate::spec::Keys;
use crate::{Command, Context, Error, Kind, Reply, Result, hashes, sorted_sets, streams};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("exportpart", 3, Read, Keys::FIRST, export_part),
    Command::new("importpart", -6, Write, Keys::FIRST, import_part).blind(),
];

const KINDS: [Kind; 5] = [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream];
/// The expiry times of collections whose last part is missing.
pub const INCOMPLETE_MS: Range<u64> = 222_000_000_000_000..222_000_000_000_000 + (1 << 32);
/// A reply ends before the element with which it would need more memory than this, unless that is its first one.
const MAX_PART_BYTES: usize = 4 << 20;

/// The options of IMPORTPART.
#[derive(Default)]
struct ImportOptions {
    only_if_absent: bool,
    has_more: bool,
    expires_at_ms: Option<u64>,
}

/// Reads the next elements. The first cursor is empty, and so is the one after the last element. Others are the number
/// of a tree and a key in it, or a rank in a list. The TTL is not extended.
fn export_part(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key = word(words, 1);
    let Some(item) = context.store.get(key)? else { return Ok(Reply::Null) };
    let kind = item.kind;
    let expires_at_ms = item.expires_at_ms;
    if kind == Kind::String {
        return Err(Error::wrong_type());
    }
    check_complete(expires_at_ms)?;
    let mut collection = Collection::of_item(context, key, item)?;
    let (first_tree, mut from) =
        word(words, 2).split_first().map_or((0, &[][..]), |(tree, from)| (*tree, from));
    let mut elements = Vec::new();
    let mut bytes = 0;
    let mut cursor = Vec::new();
    for number in first_tree..exported_trees(kind) {
        let mut tree = collection.tree(context, number.into());
        let mut rank = match kind {
            Kind::List => from.try_into().map_or(0, u64::from_be_bytes).min(tree.len()),
            _ => tree.rank(from)?,
        };
        let ranks = rank..tree.len();
        tree.scan(ranks, false, |context, entry| {
            let element = element_of(kind, number, entry).ok_or_else(|| context.store.damaged(key))?;
            let element = reply_of(element);
            bytes += element.held_bytes();
            if bytes > MAX_PART_BYTES && !elements.is_empty() {
                let rank = rank.to_be_bytes();
                cursor = [&[number][..], if kind == Kind::List { &rank[..] } else { &entry.0[..] }].concat();
                return Ok(ControlFlow::Break(()));
            }
            context.hold(element.held_bytes())?;
            elements.push(element);
            rank += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        if !cursor.is_empty() {
            break;
        }
        if kind == Kind::Stream && number == 0 {
            elements.push(
                streams::export_ids(&collection).map(reply_of).ok_or_else(|| context.store.damaged(key))?,
            );
        }
        from = &[];
    }
    let length = collection.len();
    if keeps_order(kind, length) && elements.len() as u64 == length {
        let entries = all_entries(context, &mut collection)?;
        elements = entries.iter().filter_map(|entry| element_of(kind, 0, entry)).map(reply_of).collect();
    }
    let [ttl, deadline] = match expires_at_ms {
        0 => [Reply::Null, Reply::Null],
        _ => [expires_at_ms.saturating_sub(context.store.now_ms()), expires_at_ms].map(Reply::length),
    };
    Ok(Reply::Array(vec![
        Reply::bulk(kind.name()),
        ttl,
        Reply::bulk(cursor),
        Reply::Array(elements),
        deadline,
    ]))
}

/// Fails for a collection whose import has not ended.
pub(crate) fn check_complete(expires_at_ms: u64) -> Result<()> {
    if INCOMPLETE_MS.contains(&expires_at_ms) {
        return Err(Error::new("the collection is incomplete: finish its import, or delete it"));
    }
    Ok(())
}

/// The number of trees that have the elements of a collection.
pub(crate) fn exported_trees(kind: Kind) -> u8 {
    if kind == Kind::Stream { streams::EXPORTED_TREES } else { 1 }
}

/// Whether the elements must be exported in the order of [`all_entries`], and not in that of their tree. Applications
/// rely on the order of a small hash.
pub(crate) fn keeps_order(kind: Kind, length: u64) -> bool {
    kind == Kind::Hash && length <= MAX_SMALL_MEMBERS
}

/// The words for an entry of a tree. `None`: it is damaged.
pub(crate) fn element_of(kind: Kind, tree: u8, (key, value): &Entry) -> Option<Element> {
    Some(match kind {
        Kind::String | Kind::List => vec![value.clone()],
        Kind::Set => vec![member_of(key)],
        Kind::Hash => vec![member_of(key), hashes::value_of(value)],
        Kind::SortedSet => vec![member_of(key), sorted_sets::export_score(value)],
        Kind::Stream => streams::export_element(tree, key.clone(), value.clone())?,
    })
}

fn reply_of(element: Element) -> Reply {
    Reply::Array(element.into_iter().map(Reply::Bulk).collect())
}

/// Part 0 replaces any value of the key. With NX it replaces only an incomplete collection, and otherwise replies 0.
/// The other parts add elements. MORE says that a part follows. An invalid element changes nothing.
fn import_part(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let key = word(words, 1);
    let kind = KINDS.into_iter().find(|kind| is(word(words, 2), kind.name())).ok_or_else(Error::syntax)?;
    let id = non_negative(word(words, 3))?;
    let part = non_negative(word(words, 4))?;
    let (options, elements) = parse_options(context, rest(words, 5))?;
    let elements = split_elements(elements)?;
    let waiting_for = |part: u64| INCOMPLETE_MS.start + u64::from(id.wrapping_add(part) as u32);

    let mut collection = match (part, context.store.get(key)?) {
        (0, Some(item)) if options.only_if_absent && !INCOMPLETE_MS.contains(&item.expires_at_ms) => {
            return Ok(Reply::Integer(0));
        }
        (0, _) => Collection::new(context, key, kind),
        (_, Some(item)) if item.kind == kind && item.expires_at_ms == waiting_for(part) => {
            Collection::of_item(context, key, item)?
        }
        _ => return Err(Error::with_code("CONFLICT another client has changed a key during its import")),
    };
    collection.expires_at_ms = match options.has_more {
        true => waiting_for(part + 1),
        false => options.expires_at_ms.unwrap_or_else(|| context.default_expiry_ms()),
    };
    import(context, key, collection, &elements).map(|()| Reply::Integer(1))
}

/// Adds elements to a collection, and saves it.
pub(crate) fn import(
    context: &mut Context<'_>,
    key: &Bytes,
    collection: Collection,
    elements: &[&[Bytes]],
) -> Result<()> {
    match collection.kind() {
        Kind::SortedSet => sorted_sets::import(context, collection, elements),
        Kind::Stream => streams::import(context, key, collection, elements),
        _ => import_plain(context, collection, elements),
    }
}

/// Adds elements to a hash, list or set, and saves it.
fn import_plain(context: &mut Context<'_>, mut collection: Collection, elements: &[&[Bytes]]) -> Result<()> {
    let kind = collection.kind();
    for element in elements {
        match (kind, *element) {
            (Kind::Hash, [field, value]) => {
                hashes::put(context, &mut collection, field, value)?;
            }
            (Kind::Set, [member]) => {
                collection.tree(context, 0).insert(key_of(member), Bytes::new())?;
            }
            (Kind::List, [value]) => {
                let length = collection.len();
                collection.tree(context, 0).insert_at(length, value.clone())?;
            }
            _ => return Err(Error::invalid_element(kind.name())),
        }
    }
    collection.save_as("restore", context)
}

/// Parses the options. Returns the words after ELEMENTS too.
fn parse_options<'w>(context: &Context<'_>, mut words: &'w [Bytes]) -> Result<(ImportOptions, &'w [Bytes])> {
    let mut options = ImportOptions::default();
    loop {
        words = match words {
            [name, others @ ..] if is(name, "ELEMENTS") => return Ok((options, others)),
            [name, others @ ..] if is(name, "NX") => {
                options.only_if_absent = true;
                others
            }
            [name, others @ ..] if is(name, "MORE") => {
                options.has_more = true;
                others
            }
            [name, ttl, others @ ..] => {
                let unit = Unit::of_option(name).ok_or_else(Error::syntax)?;
                options.expires_at_ms = Some(unit.parse_positive(context, ttl, b"importpart")?);
                others
            }
            _ => return Err(Error::syntax()),
        };
    }
}

/// Splits words into elements, each of which follows the number of its words.
fn split_elements(mut words: &[Bytes]) -> Result<Vec<&[Bytes]>> {
    let mut elements = Vec::new();
    while let [count, others @ ..] = words {
        let (element, others) =
            others.split_at_checked(non_negative(count)? as usize).ok_or_else(Error::syntax)?;
        elements.push(element);
        words = others;
    }
    Ok(elements)
}

#[cfg(test)]
mod tests;
