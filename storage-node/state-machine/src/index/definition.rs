//! The definition of an index, parsed from its settings.

use json::path::{Path, Step};
use proto::v1::{IndexSettings, IndexType};

/// Limit on the indexes of a table. Each write maintains all of them.
pub const MAX_INDEXES: usize = 16;
/// Limit on the length of an index name.
const MAX_NAME_LEN: usize = 64;

/// An index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// The id, which is never reused in its table.
    pub(crate) id: u32,
    pub name: String,
    /// The path to its values in an item's JSON.
    pub(crate) path: Path,
    /// The type of its values.
    pub(crate) kind: IndexType,
    /// Whether a value may belong to only one key of a `{tag}`.
    pub(crate) unique: bool,
    /// Whether items without a value are left out.
    pub(crate) sparse: bool,
}

impl Definition {
    /// Parses settings. The error says what is wrong with them.
    pub fn parse(settings: &IndexSettings) -> Result<Self, String> {
        let name = &settings.name;
        let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '_' || letter == '-';
        if name.is_empty() || name.len() > MAX_NAME_LEN || !name.chars().all(plain) || name.starts_with('-') {
            return Err(format!(
                "{name:?} is not a valid index name: use 1 to {MAX_NAME_LEN} letters, digits, _ and -, and do \
                 not begin with -"
            ));
        }
        let path = Path::parse(&settings.path)
            .map_err(|error| format!("the path {:?} of index {name} is not valid: {error}", settings.path))?;
        let from_end = |step: &Step| matches!(step, Step::Element(position) if *position < 0);
        if path.steps().iter().any(from_end) {
            return Err(format!(
                "the path of index {name} counts from the end of an array, which indexes do not support"
            ));
        }
        let kind = IndexType::try_from(settings.r#type)
            .map_err(|_| format!("index {name} has a type that this version does not know"))?;
        let IndexSettings { id, unique, sparse, .. } = *settings;
        Ok(Self { id, name: name.clone(), path, kind, unique, sparse })
    }

    /// Parses all indexes of a table. Settings that do not parse come from a newer version, which
    /// the cluster version should prevent. They are skipped.
    pub(crate) fn all(settings: &[IndexSettings]) -> Vec<Self> {
        settings.iter().filter_map(|settings| Self::parse(settings).ok()).collect()
    }
}

/// The name of a type, as users read and write it.
pub(crate) fn type_name(kind: IndexType) -> &'static str {
    match kind {
        IndexType::String => "string",
        IndexType::Number => "number",
        IndexType::Bool => "bool",
        IndexType::Timestamp => "timestamp",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, path: &str) -> IndexSettings {
        IndexSettings { name: name.to_owned(), path: path.to_owned(), ..IndexSettings::default() }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let why = |name, path| Definition::parse(&settings(name, path)).unwrap_err();
        assert!(why("", "$.a").contains("not a valid index name"));
        assert!(why("-a", "$.a").contains("not a valid index name"));
        assert!(why("ä", "$.a").contains("not a valid index name"));
        assert!(why("a", "$..a").contains("index a is not valid: at character 3"));
        assert!(why("a", "$.a[-1]").contains("from the end"));
        let odd = IndexSettings { r#type: 9, ..settings("a", "$.a") };
        assert!(Definition::parse(&odd).unwrap_err().contains("type"));
        assert_eq!(Definition::parse(&settings("by-city_2", "$.a[*]")).unwrap().kind, IndexType::String);
    }
}
