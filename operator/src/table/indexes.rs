//! The secondary indexes of a table, as declared and as they exist in the cluster.

use crds::table::index::{Index as Declared, IndexType as DeclaredType};
use proto::v1::IndexType;

use crate::dataplane::Index;

/// The changes that make the existing indexes match the declared ones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Difference {
    /// The names of the indexes to drop.
    pub drop: Vec<String>,
    /// The indexes to add.
    pub add: Vec<Index>,
}

impl From<&Declared> for Index {
    fn from(declared: &Declared) -> Self {
        let kind = match declared.kind {
            DeclaredType::String => IndexType::String,
            DeclaredType::Number => IndexType::Number,
            DeclaredType::Bool => IndexType::Bool,
            DeclaredType::Timestamp => IndexType::Timestamp,
        };
        let name = declared.name.clone();
        let path = declared.path.clone();
        Self { name, path, kind, unique: declared.unique.is_enabled(), sparse: declared.sparse.is_enabled() }
    }
}

/// The difference between declared and existing indexes, if there is one.
pub fn difference(declared: &[Index], present: &[Index]) -> Option<Difference> {
    let drop = present.iter().filter(|index| !declared.contains(index)).map(|index| index.name.clone());
    let add = declared.iter().filter(|index| !present.contains(index)).cloned();
    let difference = Difference { drop: drop.collect(), add: add.collect() };
    (difference != Difference::default()).then_some(difference)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(name: &str, path: &str) -> Index {
        let name = name.to_owned();
        let path = path.to_owned();
        Index { name, path, kind: IndexType::String, unique: false, sparse: false }
    }

    #[test]
    fn changed_indexes_are_dropped_and_added() {
        let a = index("a", "$.a");
        let b = index("b", "$.b");
        assert_eq!(difference(&[a.clone(), b.clone()], &[b.clone(), a.clone()]), None);
        let other = index("a", "$.c");
        assert_eq!(
            difference(std::slice::from_ref(&other), &[a, b]),
            Some(Difference { drop: vec!["a".to_owned(), "b".to_owned()], add: vec![other] })
        );
    }
}
