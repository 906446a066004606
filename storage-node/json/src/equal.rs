//! Equality of JSON values (RFC 6902, section 4.6). Numbers are compared by their exact value,
//! strings by their characters, arrays element by element, and objects regardless of the order of
//! their members.

use std::cmp::Ordering;

use super::number;
use super::text::{Json, Kind};

/// Whether two values are equal.
pub(crate) fn equal(left: Json<'_>, right: Json<'_>) -> bool {
    if left.text() == right.text() {
        return true;
    }
    match (left.kind(), right.kind()) {
        (Kind::Number, Kind::Number) => number::compare(left.text(), right.text()) == Ordering::Equal,
        (Kind::String, Kind::String) => left.as_string() == right.as_string(),
        (Kind::Array, Kind::Array) => {
            let mut left = left.elements();
            let mut right = right.elements();
            loop {
                match (left.next(), right.next()) {
                    (None, None) => return true,
                    (Some(left), Some(right)) if equal(left, right) => {}
                    _ => return false,
                }
            }
        }
        (Kind::Object, Kind::Object) => {
            let left = left.members_by_name();
            let right = right.members_by_name();
            left.len() == right.len()
                && left.zip(right).all(|(left, right)| left.0 == right.0 && equal(left.1, right.1))
        }
        (left, right) => left == right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equality_does_not_depend_on_the_encoding() {
        let equals = |left: &str, right: &str| {
            equal(Json::parse(left.as_bytes()).unwrap(), Json::parse(right.as_bytes()).unwrap())
        };
        assert!(equals(r#"{"a":[1, 2.0],"b":"\u00e9"}"#, r#"{ "b":"é","a":[1.0,2] }"#));
        assert!(equals(r#"{"a":1,"a":2}"#, r#"{"a":2}"#));
        assert!(equals("[]", "[ ]"));
        for (left, right) in [
            ("1", "\"1\""),
            ("[1,2]", "[2,1]"),
            ("[1]", "[1,1]"),
            ("{}", "[]"),
            (r#"{"a":1}"#, r#"{"a":1,"b":null}"#),
            ("true", "false"),
            ("null", "0"),
            ("9007199254740993", "9007199254740992"),
        ] {
            assert!(!equals(left, right) && !equals(right, left), "{left} {right}");
        }
    }
}
