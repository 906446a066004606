//! Extracts the values of an item for all indexes of its table, in one pass over its JSON.

use std::borrow::Cow;
use std::cell::RefCell;

use json::path::Step;
use json::text::Json;
use proto::v1::IndexType;
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::definition::Definition;
use super::value::Value;

/// Limit on the values of an item in one index.
pub const MAX_VALUES: usize = 64;

/// The values of an item in one index, sorted and without duplicates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Values {
    /// The values. An item without values has the missing value, unless the index is sparse.
    pub values: Vec<Value>,
    /// Whether there are more than the limit. Then `values` has only some of them.
    pub(crate) too_many: bool,
}

impl Values {
    fn add(&mut self, value: Value) {
        if !self.values.contains(&value) {
            self.too_many |= self.values.len() == MAX_VALUES;
            if !self.too_many {
                self.values.push(value);
            }
        }
    }

    /// Sorts the values, or adds the missing one if there are none.
    fn complete(&mut self, definition: &Definition) {
        self.values.sort_unstable();
        if self.values.is_empty() && !definition.sparse {
            self.values.push(Value::missing());
        }
    }
}

/// The values of an item in each index. A value that is not JSON has none.
pub fn extract(definitions: &[&Definition], json: &[u8]) -> Vec<Values> {
    let found = RefCell::new(vec![Values::default(); definitions.len()]);
    // The first byte identifies most values that are not JSON.
    let may_be = json
        .iter()
        .find(|byte| !byte.is_ascii_whitespace())
        .is_some_and(|first| matches!(first, b'{' | b'[' | b'"' | b'-' | b'0'..=b'9' | b't' | b'f' | b'n'));
    let text = if may_be { std::str::from_utf8(json).ok() } else { None };
    let Some(text) = text.filter(|_| !definitions.is_empty()) else { return found.into_inner() };
    let at = (0..definitions.len()).map(|index| (index, 0)).collect();
    let walk = Walk { definitions, found: &found, at };
    let mut reader = serde_json::Deserializer::from_str(text);
    let whole = walk.deserialize(&mut reader).and_then(|()| reader.end());
    let mut found = found.into_inner();
    if whole.is_err() {
        return extract_separately(definitions, json);
    }
    for (values, definition) in found.iter_mut().zip(definitions) {
        values.complete(definition);
    }
    found
}

/// Extracts again after an error, for each index alone. Parts of the JSON that no path leads through
/// are skipped, so one index may succeed where another one fails.
fn extract_separately(definitions: &[&Definition], json: &[u8]) -> Vec<Values> {
    match definitions {
        [definition] => vec![extract_by_path(definition, json)],
        several => several.chunks(1).flat_map(|one| extract(one, json)).collect(),
    }
}

/// Extracts from JSON that a single pass cannot read, such as an object with two members of the
/// same name, of which the last one counts.
fn extract_by_path(definition: &Definition, json: &[u8]) -> Values {
    let mut values = Values::default();
    let Ok(json) = Json::parse(json) else { return values };
    definition.path.for_each(json, |selected| {
        let json = serde_json::from_str::<&RawValue>(selected.text());
        if let Some(value) = json.ok().and_then(|json| Value::of_json(definition.kind, json)) {
            values.add(value);
        }
    });
    values.complete(definition);
    values
}

/// A position in the JSON, with the indexes whose paths lead through it. For each, it has the
/// number of steps taken.
struct Walk<'a> {
    definitions: &'a [&'a Definition],
    found: &'a RefCell<Vec<Values>>,
    at: Vec<(usize, usize)>,
}

impl Walk<'_> {
    /// The next step of an index's path from here.
    fn step(&self, (index, taken): (usize, usize)) -> Option<&Step> {
        self.definitions.get(index)?.path.steps().get(taken)
    }

    /// The indexes whose next step matches.
    fn onward(&self, takes: impl Fn(&Step) -> bool) -> Self {
        let goes = |at: &&(usize, usize)| self.step(**at).is_some_and(&takes);
        let at = self.at.iter().filter(goes).map(|(index, taken)| (*index, taken + 1)).collect();
        Self { definitions: self.definitions, found: self.found, at }
    }

    /// Adds a value for each path that ends here.
    fn take(&self, json: &RawValue) {
        for (index, _) in self.at.iter().filter(|at| self.step(**at).is_none()) {
            let kind = self.definitions.get(*index).map_or(IndexType::String, |definition| definition.kind);
            let Some(value) = Value::of_json(kind, json) else { continue };
            if let Some(found) = self.found.borrow_mut().get_mut(*index) {
                found.add(value);
            }
        }
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        if self.at.is_empty() {
            return reader.deserialize_ignored_any(IgnoredAny).map(|_| ());
        }
        let ends = self.at.iter().any(|at| self.step(*at).is_none());
        if !ends {
            return reader.deserialize_any(self);
        }
        let json: &RawValue = serde::Deserialize::deserialize(reader)?;
        self.take(json);
        let on = Self { at: self.at.iter().copied().filter(|at| self.step(*at).is_some()).collect(), ..self };
        if on.at.is_empty() {
            return Ok(());
        }
        on.deserialize(&mut serde_json::Deserializer::from_str(json.get())).map_err(D::Error::custom)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("JSON")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut members: M) -> Result<(), M::Error> {
        let mut names = Vec::new();
        while let Some(name) = members.next_key_seed(Name)? {
            let inner = self.onward(|step| match step {
                Step::Member(wanted) => wanted[..] == name[..],
                Step::All => true,
                Step::Element(_) => false,
            });
            if !inner.at.is_empty() {
                names.push(name);
            }
            members.next_value_seed(inner)?;
        }
        names.sort_unstable();
        if names.windows(2).any(|pair| pair.first() == pair.last()) {
            return Err(M::Error::custom("two members have the same name"));
        }
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut elements: S) -> Result<(), S::Error> {
        let mut position = 0;
        loop {
            let inner = self.onward(|step| match step {
                Step::Element(at) => *at == position,
                Step::All => true,
                Step::Member(_) => false,
            });
            if elements.next_element_seed(inner)?.is_none() {
                return Ok(());
            }
            position += 1;
        }
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

/// Reads the name of a member, without copying it if possible.
struct Name;

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Cow<'de, str>, D::Error> {
        reader.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for Name {
    type Value = Cow<'de, str>;

    fn expecting(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("a name")
    }

    fn visit_borrowed_str<E>(self, name: &'de str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E>(self, name: &str) -> Result<Cow<'de, str>, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::v1::IndexSettings;

    use super::*;

    fn index(path: &str, kind: IndexType, sparse: bool) -> Definition {
        let settings = IndexSettings {
            name: "i".to_owned(),
            path: path.to_owned(),
            r#type: kind.into(),
            sparse,
            ..IndexSettings::default()
        };
        Definition::parse(&settings).unwrap()
    }

    fn strings(definitions: &[Definition], json: &str) -> Vec<Vec<String>> {
        let definitions: Vec<_> = definitions.iter().collect();
        let shown = |value: &Value| match value.is_missing() {
            true => "missing".to_owned(),
            false => String::from_utf8(value.encoded[1..value.encoded.len() - 2].to_vec()).unwrap(),
        };
        let values = extract(&definitions, json.as_bytes());
        values.iter().map(|values| values.values.iter().map(shown).collect()).collect()
    }

    #[test]
    fn json_that_one_index_cannot_read_does_not_affect_the_others() {
        let definitions = ["$.city", "$.n[*]"].map(|path| index(path, IndexType::String, true));
        for odd in ["1e400", r#""\ud83d""#] {
            let json = format!(r#"{{"city": "Bern", "n": {odd}}}"#);
            assert_eq!(strings(&definitions, &json), [vec!["Bern".to_owned()], Vec::new()], "{odd}");
            assert!(strings(&definitions, &format!("{json}]")).concat().is_empty(), "it is not JSON");
        }
    }

    #[test]
    fn the_last_member_with_a_name_counts() {
        let definitions = ["$.a", "$.a.b", "$.*", "$.c"].map(|path| index(path, IndexType::String, true));
        let found = strings(&definitions, r#"{"a": {"b": "1"}, "c": "2", "\u0061": "3"}"#);
        let wanted: [&[&str]; 4] = [&["3"], &[], &["2", "3"], &["2"]];
        assert_eq!(found, wanted);
    }

    #[test]
    fn one_pass_extracts_the_values_of_all_paths() {
        let paths = ["$.name", "$.tags[*]", "$.stops[*].city", "$.stops[1].city", "$.by.*", "$.stops", "$"];
        let definitions: Vec<_> =
            paths.into_iter().map(|path| index(path, IndexType::String, true)).collect();
        let json = r#" {"name": "A\u006en", "tags": ["b", "a", 7, "b"], "by": {"x": "1", "y": {"z": "2"}},
            "other": {"name": "no"}, "stops": [{"city": "Bern"}, {"city": "Genf"}, "x"]} "#;
        let found = strings(&definitions, json);
        let wanted: [&[&str]; 7] = [&["Ann"], &["a", "b"], &["Bern", "Genf"], &["Genf"], &["1"], &[], &[]];
        assert_eq!(found, wanted);
        assert_eq!(strings(&definitions, "\"whole\"").last().unwrap(), &["whole"]);
    }

    #[test]
    fn invalid_json_has_no_values_and_json_without_a_value_has_the_missing_one() {
        let definitions = [index("$.a", IndexType::String, false), index("$.a", IndexType::String, true)];
        for json in ["{\"a\":\"x\"", "{\"a\":\"x\"} y", "x", "", "{\"a\":\"x\",}", "\u{1}"] {
            assert_eq!(strings(&definitions, json), [Vec::<String>::new(), Vec::new()], "{json}");
        }
        for json in ["{}", "{\"a\":1}", "{\"a\":null}", "[]", "1", "true", "\"a\"", "-1.5e3"] {
            assert_eq!(strings(&definitions, json), [vec!["missing".to_owned()], Vec::new()], "{json}");
        }
    }

    #[test]
    fn too_many_values_are_reported() {
        let definition = index("$[*]", IndexType::Number, true);
        let of = |count: usize| {
            let json = serde_json::to_vec(&(0..count).collect::<Vec<_>>()).unwrap();
            extract(&[&definition], &json).remove(0)
        };
        assert_eq!((of(MAX_VALUES).values.len(), of(MAX_VALUES).too_many), (MAX_VALUES, false));
        assert!(of(MAX_VALUES + 1).too_many);
    }

    fn any_json() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i16>().prop_map(Into::into),
            "[ab\\\\\"]{0,3}".prop_map(Into::into),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(serde_json::Value::from),
                prop::collection::hash_map("[ab]", inner, 0..3)
                    .prop_map(|members| serde_json::Value::Object(members.into_iter().collect())),
            ]
        })
    }

    proptest! {
        /// The pass finds the same values as the path in parsed JSON.
        #[test]
        fn the_pass_agrees_with_the_path(json in any_json(), path in r"\$(\.a|\.b|\[0\]|\[1\]|\[\*\]){0,3}") {
            let definition = index(&path, IndexType::String, true);
            let text = serde_json::to_string(&json).unwrap();
            let found = extract(&[&definition], text.as_bytes()).remove(0).values;
            let mut wanted: Vec<_> = definition.path.select(&json).into_iter()
                .filter_map(|value| Value::of_text(IndexType::String, value.as_str()?).ok()).collect();
            wanted.sort();
            wanted.dedup();
            prop_assert_eq!(found, wanted);
        }
    }
}
