//! JSON Merge Patch (RFC 7396). The members of a patch replace those of the value, null removes a
//! member, and all other members are unchanged.

use super::patch::{PatchError, encode};
use super::text::{Json, Kind};
use super::tree::{MEMBER_BYTES, OBJECT_BYTES, Tree, TreeBudget};

/// Applies a patch to a value, or to a missing one. The result may have at most `max_bytes` bytes.
pub fn merge(value: Option<Json<'_>>, patch: Json<'_>, max_bytes: usize) -> Result<Vec<u8>, PatchError> {
    let mut tree = value.map(Tree::Text);
    merge_into(&mut tree, patch, &mut TreeBudget::default())?;
    encode(&tree.unwrap_or(Tree::Text(patch)), max_bytes)
}

/// Recursive. The depth is limited by that of the patch, which is limited as for every JSON value.
fn merge_into<'a>(
    target: &mut Option<Tree<'a>>,
    patch: Json<'a>,
    budget: &mut TreeBudget,
) -> Result<(), PatchError> {
    if patch.kind() != Kind::Object {
        *target = Some(Tree::Text(patch));
        return Ok(());
    }
    budget.take(OBJECT_BYTES)?;
    let tree = target.get_or_insert_with(Tree::empty_object);
    // An empty patch must not change the text of an object.
    let is_object = match tree {
        Tree::Text(json) => json.kind() == Kind::Object,
        Tree::Array(_) => false,
        Tree::Object(_) => true,
    };
    if is_object && patch.members().next().is_none() {
        return Ok(());
    }
    if !is_object {
        *tree = Tree::empty_object();
    }
    tree.open(budget)?;
    let Tree::Object(object) = tree else { return Ok(()) };
    for (name, change) in patch.members() {
        let key = name.as_string().unwrap_or_default();
        if change.kind() == Kind::Null {
            object.remove(&key);
        } else if let Some(value) = object.get_mut(&key) {
            let mut member = Some(std::mem::replace(value, Tree::Text(change)));
            merge_into(&mut member, change, budget)?;
            if let Some(merged) = member {
                *value = merged;
            }
        } else {
            budget.take(MEMBER_BYTES)?;
            let mut member = None;
            merge_into(&mut member, change, budget)?;
            if let Some(value) = member {
                object.set_encoded(name, value);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Map, Value};

    use super::*;

    const MAX_BYTES: usize = 1 << 20;

    fn merged(value: &str, patch: &str) -> String {
        let value = Json::parse(value.as_bytes()).unwrap();
        let patch = Json::parse(patch.as_bytes()).unwrap();
        String::from_utf8(merge(Some(value), patch, MAX_BYTES).unwrap()).unwrap()
    }

    /// All examples of appendix A of RFC 7396.
    #[test]
    fn the_examples_of_the_rfc_pass() {
        let all = [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, "{}"),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (r#"{"a":{"b":"c"}}"#, r#"{"a":{"b":"d","c":null}}"#, r#"{"a":{"b":"d"}}"#),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"["a","b"]"#, r#"["c","d"]"#, r#"["c","d"]"#),
            (r#"{"a":"b"}"#, r#"["c"]"#, r#"["c"]"#),
            (r#"{"a":"foo"}"#, "null", "null"),
            (r#"{"a":"foo"}"#, r#""bar""#, r#""bar""#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"e":null,"a":1}"#),
            ("[1,2]", r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#),
            ("{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ];
        for (value, patch, expected) in all {
            assert_eq!(merged(value, patch), expected, "{value} {patch}");
        }
    }

    #[test]
    fn unchanged_members_keep_their_bytes() {
        let value =
            r#"{ "n" : 1.10, "big":[ 12345678901234567890 ], "u":"\u00e9", "deep": { "x" :1e400, "y": 2 } }"#;
        let patched = merged(value, r#"{"deep":{"y":3},"new":null}"#);
        assert_eq!(
            patched,
            r#"{"n":1.10,"big":[ 12345678901234567890 ],"u":"\u00e9","deep":{"x":1e400,"y":3}}"#
        );
        assert_eq!(merged(value, "{}"), value);
        assert!(merged(value, r#"{"deep":{}}"#).contains(r#""deep":{ "x" :1e400, "y": 2 }"#));
    }

    #[test]
    fn a_missing_value_counts_as_an_empty_object() {
        let merged = merge(None, Json::parse(br#"{"a":{"b":null,"c":1}}"#).unwrap(), MAX_BYTES).unwrap();
        assert_eq!(merged, br#"{"a":{"c":1}}"#);
    }

    #[test]
    fn the_size_of_the_result_is_limited() {
        let value = Json::parse(br#"{"a":1}"#).unwrap();
        let result = merge(Some(value), Json::parse(br#"{"b":"123456"}"#).unwrap(), 18);
        assert!(matches!(result, Err(PatchError::TooLong)));
        assert!(merge(Some(value), Json::parse(br#"{"b":"12345"}"#).unwrap(), 19).is_ok());
    }

    /// The reference algorithm of RFC 7396.
    fn model(target: Value, patch: &Value) -> Value {
        let Value::Object(patch) = patch else { return patch.clone() };
        let mut object = match target {
            Value::Object(object) => object,
            _ => Map::new(),
        };
        for (name, change) in patch {
            if change.is_null() {
                object.remove(name);
            } else {
                let before = object.remove(name).unwrap_or(Value::Null);
                object.insert(name.clone(), model(before, change));
            }
        }
        Value::Object(object)
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![Just(Value::Null), any::<u8>().prop_map(Value::from)];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                1 => prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                4 => prop::collection::btree_map("[abc]", inner, 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn merging_agrees_with_the_algorithm_of_the_rfc(value in any_json(), patch in any_json()) {
            let merged = merged(&value.to_string(), &patch.to_string());
            prop_assert_eq!(serde_json::from_str::<Value>(&merged).unwrap(), model(value, &patch));
        }
    }
}
