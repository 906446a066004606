//! The ranges of encoded values that a query selects.

use bytes::Bytes;
use internal::EncodedRange;
use placement::after_prefix;
use proto::v1::query_request::Which;
use proto::v1::{IndexRange, IndexType};

use super::definition::{Definition, type_name};
use super::value::{ALL_MISSING, ALL_PRESENT, MAX_STRING_BYTES, Value, string_prefix};

/// Limit on the values of an `in` query.
pub(crate) const MAX_IN_VALUES: usize = 1000;

/// A range of encoded values: `start` is included, `end` is not.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ValueRange {
    /// The first encoding of the range.
    pub(crate) start: Bytes,
    /// The first encoding after the range.
    pub(crate) end: Bytes,
    /// The lower bound for truncated strings, whose encodings alone do not decide.
    pub(crate) from: Option<Bytes>,
    /// The upper bound for truncated strings, which is not included.
    pub(crate) to: Option<Bytes>,
}

impl ValueRange {
    /// Whether the range contains a value. The encoding alone decides, unless it is truncated.
    pub(crate) fn contains(&self, value: &Value) -> bool {
        let within = self.start <= value.encoded && value.encoded < self.end;
        let whole = value.whole.as_ref();
        within
            && whole.is_none_or(|whole| {
                self.from.as_ref().is_none_or(|from| from <= whole)
                    && self.to.as_ref().is_none_or(|to| whole < to)
            })
    }

    fn between((start, end): (&'static [u8], &'static [u8])) -> Self {
        Self { start: Bytes::from_static(start), end: Bytes::from_static(end), from: None, to: None }
    }
}

impl From<EncodedRange> for ValueRange {
    fn from(range: EncodedRange) -> Self {
        Self { start: range.start, end: range.end, from: range.from, to: range.to }
    }
}

impl From<ValueRange> for EncodedRange {
    fn from(range: ValueRange) -> Self {
        Self { start: range.start, end: range.end, from: range.from, to: range.to }
    }
}

/// The ranges that a query selects, sorted and without overlaps. The error says what is wrong with
/// the query.
pub fn ranges_of(index: &Definition, which: Option<&Which>) -> Result<Vec<ValueRange>, String> {
    let value = |text: &str| {
        Value::of_text(index.kind, text).map_err(|wanted| {
            format!("index {} is of type {}: {text:?} is not {wanted}", index.name, type_name(index.kind))
        })
    };
    Ok(match which {
        None => vec![ValueRange {
            start: ValueRange::between(ALL_MISSING).start,
            ..ValueRange::between(ALL_PRESENT)
        }],
        Some(Which::Missing(_)) if index.sparse => {
            return Err(format!("index {} is sparse: items without a value are not in it", index.name));
        }
        Some(Which::Missing(_)) => vec![ValueRange::between(ALL_MISSING)],
        Some(Which::Equals(text)) => vec![exactly(value(text)?)],
        Some(Which::AnyOf(many)) => {
            if many.values.len() > MAX_IN_VALUES {
                return Err(format!(
                    "a query asks for at most {MAX_IN_VALUES} values, not {}",
                    many.values.len()
                ));
            }
            let mut values: Vec<Value> =
                many.values.iter().map(|text| value(text)).collect::<Result<_, _>>()?;
            values.sort_unstable();
            values.dedup();
            values.into_iter().map(exactly).collect()
        }
        Some(Which::Prefix(_)) if index.kind != IndexType::String => {
            let kind = type_name(index.kind);
            return Err(format!("index {} is of type {kind}: only strings have prefixes", index.name));
        }
        Some(Which::Prefix(prefix)) => vec![prefixed(prefix.as_bytes())],
        Some(Which::Range(IndexRange { start: from, end: to })) => {
            let from = from.as_deref().map(value).transpose()?;
            let to = to.as_deref().map(value).transpose()?;
            let all = ValueRange::between(ALL_PRESENT);
            let range = ValueRange {
                start: from.as_ref().map_or(all.start, |from| from.encoded.clone()),
                end: match &to {
                    None => all.end,
                    // Strings with the same truncated encoding may be below the bound.
                    Some(to) if to.whole.is_some() => after_prefix(&to.encoded),
                    Some(to) => to.encoded.clone(),
                },
                from: from.and_then(|from| from.whole),
                to: to.and_then(|to| to.whole),
            };
            if range.start < range.end { vec![range] } else { Vec::new() }
        }
    })
}

/// The range of a single value.
fn exactly(value: Value) -> ValueRange {
    let to = value.whole.as_ref().map(|whole| [&whole[..], &[0]].concat().into());
    ValueRange { end: after_prefix(&value.encoded), start: value.encoded, from: value.whole, to }
}

fn prefixed(prefix: &[u8]) -> ValueRange {
    let Some(kept) = prefix.get(..MAX_STRING_BYTES).filter(|kept| kept.len() < prefix.len()) else {
        let start =
            if prefix.is_empty() { ValueRange::between(ALL_PRESENT).start } else { string_prefix(prefix) };
        return ValueRange { end: after_prefix(&start), start, from: None, to: None };
    };
    // Only truncated strings can begin with such a long prefix.
    let start: Bytes = [&string_prefix(kept)[..], &[0, 2]].concat().into();
    let to = Some(after_prefix(prefix)).filter(|to| !to.is_empty());
    ValueRange { end: after_prefix(&start), start, from: Some(Bytes::copy_from_slice(prefix)), to }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::v1::query_request::Missing;
    use proto::v1::{IndexSettings, IndexValues};

    use super::*;

    fn index(kind: IndexType, sparse: bool) -> Definition {
        let settings = IndexSettings {
            name: "i".to_owned(),
            path: "$".to_owned(),
            r#type: kind.into(),
            sparse,
            ..IndexSettings::default()
        };
        Definition::parse(&settings).unwrap()
    }

    #[test]
    fn invalid_queries_are_rejected() {
        let why = |kind, which: Which| ranges_of(&index(kind, true), Some(&which)).unwrap_err();
        let number = |text: &str| why(IndexType::Number, Which::Equals(text.to_owned()));
        assert!(number("ten").contains("\"ten\" is not a number"), "{}", number("ten"));
        assert!(why(IndexType::Bool, Which::Prefix("t".to_owned())).contains("only strings"));
        assert!(why(IndexType::Bool, Which::Missing(Missing {})).contains("sparse"));
        let many = IndexValues { values: vec!["1".to_owned(); MAX_IN_VALUES + 1] };
        assert!(why(IndexType::Number, Which::AnyOf(many)).contains("at most 1000"));
        let range = IndexRange { start: Some("x".to_owned()), end: None };
        assert!(why(IndexType::Timestamp, Which::Range(range)).contains("RFC 3339"));
    }

    #[test]
    fn all_includes_missing_values_and_an_open_range_does_not() {
        let all = ranges_of(&index(IndexType::Number, false), None).unwrap();
        let open = Which::Range(IndexRange::default());
        let open = ranges_of(&index(IndexType::Number, false), Some(&open)).unwrap();
        let missing = ranges_of(&index(IndexType::Number, false), Some(&Which::Missing(Missing {}))).unwrap();
        let number = Value::of_text(IndexType::Number, "5").unwrap();
        assert!(all[0].contains(&Value::missing()) && all[0].contains(&number));
        assert!(!open[0].contains(&Value::missing()) && open[0].contains(&number));
        assert!(missing[0].contains(&Value::missing()) && !missing[0].contains(&number));
    }

    /// Short strings, and long ones that differ only after the encoded part.
    fn any_text() -> impl Strategy<Value = String> {
        let long = (254_usize..259, "[\0ab]{0,2}").prop_map(|(length, end)| "x".repeat(length) + &end);
        prop_oneof!["[\0ab\u{10ffff}]{0,3}", long]
    }

    proptest! {
        #[test]
        fn ranges_contain_what_a_query_selects(text in any_text(), one in any_text(), other in any_text()) {
            let index = index(IndexType::String, true);
            let value = Value::of_text(IndexType::String, &text).unwrap();
            let holds = |which: Which| {
                let ranges = ranges_of(&index, Some(&which)).unwrap();
                ranges.iter().any(|range| range.contains(&value))
            };
            prop_assert_eq!(holds(Which::Equals(one.clone())), text == one);
            prop_assert_eq!(holds(Which::Prefix(one.clone())), text.starts_with(&one));
            let many = IndexValues { values: vec![one.clone(), other.clone()] };
            prop_assert_eq!(holds(Which::AnyOf(many)), text == one || text == other);
            let range = IndexRange { start: Some(one.clone()), end: Some(other.clone()) };
            prop_assert_eq!(holds(Which::Range(range)), one <= text && text < other);
            let below = IndexRange { start: None, end: Some(other.clone()) };
            prop_assert_eq!(holds(Which::Range(below)), text < other);
        }
    }
}
