//! Operations on JSON values. Paths, filters and patches must not cause a panic, and their results
//! must be valid JSON. Values that the parser accepts must also be valid JSON for `serde_json`.
//! Indexed values must be separable from the key that follows them.

use json::filter::Filter;
use json::json_patch::JsonPatch;
use json::merge_patch::merge;
use json::projection::Projection;
use json::text::Json;
use proto::v1::{IndexSettings, IndexType};
use state_machine::index::definition::Definition;
use state_machine::index::extract::{MAX_VALUES, extract};
use state_machine::index::value::length_in;

const MAX_BYTES: usize = 1 << 16;

pub fn run(input: (&[u8], &[u8], &str, &str)) {
    let (value, patch, filter, path) = input;
    let parsed = Json::parse(value);
    if parsed.is_ok() {
        serde_json::from_slice::<serde::de::IgnoredAny>(value).expect("serde_json accepts this value");
    }
    if let Ok(filter) = Filter::parse(filter) {
        let _ = filter.matches(value);
    }
    if let Ok(Some(projection)) = Projection::parse(&[path.to_owned(), "$".to_owned()])
        && let Ok(projection) = projection.apply(value, usize::MAX)
    {
        Json::parse(&projection).expect("a projection is valid JSON");
    }
    if let Ok(patch) = Json::parse(patch)
        && let Ok(merged) = merge(parsed.as_ref().ok().copied(), patch, MAX_BYTES)
    {
        Json::parse(&merged).expect("a merged value is valid JSON");
        assert!(merged.len() <= MAX_BYTES);
    }
    check_index_values(value, path);
    if let (Ok(value), Ok(patch)) = (parsed, JsonPatch::parse(patch))
        && let Ok(patched) = patch.apply(value, MAX_BYTES, &mut 0)
    {
        Json::parse(&patched).expect("a patched value is valid JSON");
    }
}

/// Checks that the length of an indexed value can be determined when a key follows it.
fn check_index_values(item: &[u8], path: &str) {
    for kind in [IndexType::String, IndexType::Number, IndexType::Bool, IndexType::Timestamp] {
        let name = "i".to_owned();
        let settings =
            IndexSettings { name, path: path.to_owned(), r#type: kind.into(), ..IndexSettings::default() };
        let Ok(definition) = Definition::parse(&settings) else { return };
        for extracted in extract(&[&definition], item) {
            assert!(extracted.values.len() <= MAX_VALUES && extracted.values.is_sorted());
            for value in extracted.values {
                let entry = [&value.encoded[..], b"\0\x01key"].concat();
                assert_eq!(length_in(kind, &entry), Some(value.encoded.len()));
            }
        }
    }
}
