//! SORT and its read-only variant. The keys in their options are undeclared, as those of a script may be.

use bytes::Bytes;

use crate::arguments::{integer, is, parse_float, rest, word};
use crate::collection::Collection;
use crate::members::{all_entries, member_of};
use crate::spec::Access::{Read, Write};
use crate::spec::Keys;
use crate::{Command, Context, Error, Kind, Reply, Result, hashes, sorted_sets};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("sort", -2, Write, Keys::FIRST, |c, words| sort(c, words, true)).any_keys(),
    Command::new("sort_ro", -2, Read, Keys::FIRST, |c, words| sort(c, words, false)).any_keys(),
];

#[derive(Default)]
struct Options<'w> {
    by: Option<&'w Bytes>,
    get: Vec<&'w Bytes>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alpha: bool,
    target: Option<&'w Bytes>,
}

impl<'w> Options<'w> {
    fn parse(mut words: &'w [Bytes], may_store: bool) -> Result<Self> {
        let mut options = Self::default();
        while let [name, others @ ..] = words {
            words = others;
            match others {
                _ if is(name, "ASC") || is(name, "DESC") => options.is_descending = is(name, "DESC"),
                _ if is(name, "ALPHA") => options.is_alpha = true,
                [offset, count, others @ ..] if is(name, "LIMIT") => {
                    options.offset = usize::try_from(integer(offset)?).unwrap_or(0);
                    options.count = usize::try_from(integer(count)?).ok();
                    words = others;
                }
                [pattern, others @ ..] if is(name, "BY") => {
                    options.by = Some(pattern);
                    words = others;
                }
                [pattern, others @ ..] if is(name, "GET") => {
                    options.get.push(pattern);
                    words = others;
                }
                [key, others @ ..] if may_store && is(name, "STORE") => {
                    options.target = Some(key);
                    words = others;
                }
                _ => return Err(Error::syntax()),
            }
        }
        Ok(options)
    }
}

/// The key after STORE, if the words are a SORT.
pub fn sort_target(words: &[Bytes]) -> Option<&Bytes> {
    Options::parse(rest(words, 2), is(word(words, 0), "sort")).ok()?.target
}

fn sort(context: &mut Context<'_>, words: &[Bytes], may_store: bool) -> Result<Reply> {
    let options = Options::parse(rest(words, 2), may_store)?;
    if let Some(target) = options.target {
        check_right(context.environment.may_write(target))?;
    }
    let mut elements = elements_of(context, word(words, 1))?;
    // A pattern without `*` is the way to ask for the stored order.
    if options.by.is_none_or(|pattern| pattern.contains(&b'*')) {
        elements = sorted(context, elements, &options)?;
    }
    if options.is_descending {
        elements.reverse();
    }
    let mut values = Vec::new();
    for element in elements.into_iter().skip(options.offset).take(options.count.unwrap_or(usize::MAX)) {
        for pattern in &options.get {
            values.push(look_up(context, pattern, &element)?);
        }
        if options.get.is_empty() {
            values.push(Some(element));
        }
    }
    let Some(target) = options.target else {
        return Ok(Reply::Array(values.into_iter().map(Reply::optional).collect()));
    };
    let mut list = Collection::new(context, target, Kind::List);
    let length = values.len();
    for (rank, value) in (0..).zip(values) {
        list.tree(context, 0).insert_at(rank, value.unwrap_or_default())?;
    }
    if length > 0 || context.store.get(target)?.is_some() {
        list.save_as("sortstore", context)?;
    }
    Ok(Reply::count(length))
}

fn elements_of(context: &mut Context<'_>, key: &Bytes) -> Result<Vec<Bytes>> {
    match context.store.get(key)?.map(|item| item.kind) {
        Some(Kind::SortedSet) => sorted_sets::all_members(context, key),
        Some(Kind::Set) => {
            let mut set = Collection::open(context, key, Kind::Set)?;
            Ok(all_entries(context, &mut set)?.iter().map(|(key, _)| member_of(key)).collect())
        }
        _ => {
            let mut list = Collection::open(context, key, Kind::List)?;
            let length = list.len();
            let entries = list.tree(context, 0).range(0..length, false)?;
            Ok(entries.into_iter().map(|(_, element)| element).collect())
        }
    }
}

/// Sorts in ascending order. Elements with equal weights are compared by their bytes.
fn sorted(context: &mut Context<'_>, elements: Vec<Bytes>, options: &Options<'_>) -> Result<Vec<Bytes>> {
    let mut weighted = Vec::new();
    for element in elements {
        let weight = match options.by {
            Some(pattern) => look_up(context, pattern, &element)?,
            None => Some(element.clone()),
        };
        weighted.push(match weight {
            _ if options.is_alpha => (0.0, (weight, element)),
            Some(text) if !text.is_empty() => {
                let score = parse_float(text.trim_ascii_start())
                    .ok_or_else(|| Error::new("One or more scores can't be converted into double"))?;
                // The addition turns -0 into 0.
                (score + 0.0, (None, element))
            }
            _ => (0.0, (None, element)),
        });
    }
    weighted
        .sort_unstable_by(|one, other| f64::total_cmp(&one.0, &other.0).then_with(|| one.1.cmp(&other.1)));
    Ok(weighted.into_iter().map(|(_, (_, element))| element).collect())
}

/// The value that a pattern names: `#` the element, `a*b` a string, and `a*b->field` a field of a hash.
fn look_up(context: &mut Context<'_>, pattern: &[u8], element: &Bytes) -> Result<Option<Bytes>> {
    context.store.charge(pattern.len())?;
    let mut parts = pattern.splitn(2, |byte| *byte == b'*');
    let value = match (parts.next().unwrap_or_default(), parts.next()) {
        (b"#", None) => Some(element.clone()),
        (_, None) => None,
        (prefix, Some(suffix)) => {
            let arrow = suffix.windows(3).position(|bytes| bytes.starts_with(b"->"));
            let (suffix, field) = suffix.split_at(arrow.unwrap_or(suffix.len()));
            let key = Bytes::from([prefix, element.as_ref(), suffix].concat());
            read(context, &key, field.strip_prefix(b"->"))?
        }
    };
    context.hold(value.as_ref().map_or(0, Bytes::len))?;
    Ok(value)
}

/// A string, or a field of a hash. A key of another type counts as absent.
fn read(context: &mut Context<'_>, key: &Bytes, field: Option<&[u8]>) -> Result<Option<Bytes>> {
    check_right(context.environment.may_read(key))?;
    match (context.store.get(key)?, field) {
        (Some(item), None) if item.kind == Kind::String => Ok(Some(item.value)),
        (Some(item), Some(field)) if item.kind == Kind::Hash => {
            let mut hash = Collection::of_item(context, key, item)?;
            // Copied, so that a short value does not keep its whole leaf.
            Ok(hashes::get(context, &mut hash, field)?.as_deref().map(Bytes::copy_from_slice))
        }
        _ => Ok(None),
    }
}

fn check_right(is_allowed: bool) -> Result<()> {
    if is_allowed {
        return Ok(());
    }
    Err(Error::with_code("NOPERM this user has no permissions to access one of the keys used as arguments"))
}

#[cfg(test)]
mod tests;
