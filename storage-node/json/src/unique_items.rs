//! The keyword `uniqueItems` of JSON Schema.
//!
//! That of the library hashes numbers as floats. A writer can choose items that collide, and the check is then
//! quadratic. This one sorts a canonical text of each item.

use std::fmt::Write as _;

use jsonschema::{Keyword, ValidationError};
use serde_json::{Number, Value};

/// Whether the items must be unique.
pub(super) struct UniqueItems(pub bool);

impl<'i> Keyword<'i> for UniqueItems {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) { Ok(()) } else { Err(ValidationError::custom("an array has equal items")) }
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        let Some(items) = value.as_array().filter(|_| self.0) else { return true };
        let mut text = String::new();
        let mut ranges = Vec::with_capacity(items.len());
        for item in items {
            let start = text.len();
            write_canonical(item, &mut text);
            ranges.push(start..text.len());
        }
        ranges.sort_unstable_by_key(|range| &text[range.clone()]);
        ranges.windows(2).all(|pair| text[pair[0].clone()] != text[pair[1].clone()])
    }
}

/// Only equal values have the same text. Writing to a string cannot fail.
fn write_canonical(value: &Value, text: &mut String) {
    match value {
        Value::Null | Value::Bool(_) | Value::String(_) => drop(write!(text, "{value}")),
        Value::Number(number) => match integer_of(number) {
            Some(integer) => drop(write!(text, "{integer}")),
            None => drop(write!(text, "{:e}", number.as_f64().unwrap_or_default())),
        },
        Value::Array(items) => {
            text.push('[');
            items.iter().for_each(|item| write_canonical(item, text));
            text.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|(name, _)| *name);
            text.push('{');
            for (name, member) in members {
                let _ = write!(text, "{}:{name}", name.len());
                write_canonical(member, text);
            }
            text.push('}');
        }
    }
    text.push(',');
}

/// Also for a float such as `1.0`, if an integer can equal it.
fn integer_of(number: &Number) -> Option<i128> {
    let is_integer = |float: &f64| float.fract() == 0.0 && float.abs() <= u64::MAX as f64;
    number.as_i128().or_else(|| number.as_f64().filter(is_integer).map(|float| float as i128))
}

#[cfg(test)]
mod tests {
    use crate::schema::Schema;
    use crate::text::Json;

    fn is_unique(array: &str) -> bool {
        let schema = Schema::parse(br#"{"uniqueItems": true}"#).unwrap();
        schema.check(Json::parse(array.as_bytes()).unwrap()).is_ok()
    }

    #[test]
    fn items_are_compared_by_their_values() {
        for array in ["[1, 1.0]", "[0, -0.0]", "[0.5, 5e-1]", r#"[{"a":1,"b":[2]}, 3, {"b":[2.0],"a":1}]"#] {
            assert!(!is_unique(array), "{array}");
        }
        for array in
            ["[]", r#"[1, "1", true, null, [1], {"1":1}]"#, "[[1,2], [12], [[1],2]]", "[1e300, 1e301]"]
        {
            assert!(is_unique(array), "{array}");
        }
    }

    /// With a hash of floats, this takes billions of comparisons.
    #[test]
    fn integers_that_round_to_one_float_are_sorted() {
        let large = |number: u64| (1 << 63) + number;
        let pairs: Vec<_> =
            (0..100_000).map(|number| [large(number / 1_000), large(number % 1_000)]).collect();
        assert!(is_unique(&format!("{pairs:?}")));
    }
}
