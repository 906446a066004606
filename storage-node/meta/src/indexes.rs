//! Secondary indexes in table settings.

use internal::CreateTable;
use proto::v1::{IndexSettings, Limit, TableEntry, TableSettings};
use state_machine::index::Definition;
use state_machine::index::definition::MAX_INDEXES;

use super::rejection::Rejection;

/// Drops and adds indexes, and increases the version if anything changed. An index that exists with
/// the same definition is kept.
pub(crate) fn with_indexes(
    settings: TableSettings,
    drop: &[String],
    add: &[IndexSettings],
) -> Result<TableSettings, Rejection> {
    let invalid = |why: String| Err(Rejection::Invalid(why));
    // The search below is quadratic, and runs in the apply of the metadata.
    check_count(add)?;
    let mut changed = settings.clone();
    for name in drop {
        let before = changed.indexes.len();
        changed.indexes.retain(|index| index.name != *name);
        if changed.indexes.len() == before {
            return invalid(format!("the table has no index {name:?}"));
        }
    }
    for wanted in add {
        Definition::parse(wanted).map_err(Rejection::Invalid)?;
        match changed.indexes.iter().find(|known| known.name == wanted.name) {
            Some(known) if is_same_index(known, wanted) => {}
            Some(known) => {
                return invalid(format!(
                    "the table already has an index {} on {}: drop it first, or choose another name",
                    known.name, known.path
                ));
            }
            None => {
                changed.last_index += 1;
                changed.indexes.push(IndexSettings { id: changed.last_index, ..wanted.clone() });
            }
        }
    }
    check_count(&changed.indexes)?;
    if changed != settings {
        changed.version += 1;
    }
    Ok(changed)
}

fn check_count(indexes: &[IndexSettings]) -> Result<(), Rejection> {
    if indexes.len() > MAX_INDEXES {
        let limit = MAX_INDEXES as u64;
        let actual = indexes.len() as u64;
        return Err(Rejection::LimitExceeded { what: Limit::Indexes, limit, actual });
    }
    Ok(())
}

/// Whether the indexes of a table are the same as in a repeated create request.
pub(crate) fn has_same_indexes(entry: &TableEntry, create: &CreateTable) -> bool {
    let known = entry.settings.as_ref().map_or_default(|settings| settings.indexes.as_slice());
    let alike = |wanted: &IndexSettings| known.iter().any(|known| is_same_index(known, wanted));
    known.len() == create.indexes.len() && create.indexes.iter().all(alike)
}

/// Whether two definitions describe the same index. Ignores the id, which the cluster sets, and the
/// notation of the path.
fn is_same_index(one: &IndexSettings, other: &IndexSettings) -> bool {
    let parsed =
        |settings: &IndexSettings| Definition::parse(&IndexSettings { id: 0, ..settings.clone() }).ok();
    parsed(one).is_some() && parsed(one) == parsed(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(name: &str, path: &str) -> IndexSettings {
        IndexSettings { name: name.to_owned(), path: path.to_owned(), ..IndexSettings::default() }
    }

    #[test]
    fn an_index_id_is_never_reused() {
        let first =
            with_indexes(TableSettings::default(), &[], &[index("a", "$.a"), index("b", "$.b")]).unwrap();
        let ids = |settings: &TableSettings| {
            settings.indexes.iter().map(|index| (index.name.clone(), index.id)).collect::<Vec<_>>()
        };
        assert_eq!(ids(&first), [("a".to_owned(), 1), ("b".to_owned(), 2)]);
        let again = with_indexes(first.clone(), &["b".to_owned()], &[index("b", "$.b")]).unwrap();
        assert_eq!(ids(&again), [("a".to_owned(), 1), ("b".to_owned(), 3)]);
        assert_eq!((first.version, again.version), (1, 2));
    }

    #[test]
    fn an_existing_index_is_kept() {
        let first = with_indexes(TableSettings::default(), &[], &[index("a", "$['a']")]).unwrap();
        assert_eq!(with_indexes(first.clone(), &[], &[index("a", "$ [\"a\"]")]).unwrap(), first);
        let other = with_indexes(first.clone(), &[], &[index("a", "$.b")]).unwrap_err();
        assert!(other.to_string().contains("drop it first"), "{other}");
        let unknown = with_indexes(first, &["b".to_owned()], &[]).unwrap_err();
        assert!(unknown.to_string().contains("no index \"b\""), "{unknown}");
    }

    #[test]
    fn the_number_of_indexes_is_limited() {
        let many: Vec<_> = (0..=MAX_INDEXES).map(|number| index(&format!("i{number}"), "$.a")).collect();
        let full = with_indexes(TableSettings::default(), &[], &many[1..]).unwrap();
        let error = with_indexes(full, &[], &many[..1]).unwrap_err();
        assert!(matches!(error, Rejection::LimitExceeded { .. }));
        let invalid = vec![IndexSettings::default(); MAX_INDEXES + 1];
        let error = with_indexes(TableSettings::default(), &[], &invalid).unwrap_err();
        assert!(matches!(error, Rejection::LimitExceeded { .. }), "none is examined: {error}");
    }
}
