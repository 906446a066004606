//! Projection of JSON values: returns only the parts that the paths of a request select.

use std::collections::BTreeSet;

use super::path::Path;
use super::text::{Json, JsonError, excerpt};
use super::tree::quote;
use super::work;

/// The most paths of a request.
pub(crate) const MAX_PATHS: usize = 64;
/// The most paths that may select the same part of a value. The result contains it once per path.
pub const MAX_OVERLAPPING_PATHS: usize = 4;

/// Why a projection failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// The value is not JSON.
    #[error(transparent)]
    NotJson(#[from] JsonError),
    /// The selected parts exceed the size limit.
    #[error("the selected parts exceed {0} bytes in total")]
    TooLarge(usize),
}

/// Parsed paths, with their original text.
#[derive(Debug, Clone)]
pub struct Projection {
    paths: Vec<(String, Path)>,
}

impl Projection {
    /// Parses the paths of a request. Returns `None` if there are none: the whole value is
    /// requested.
    pub fn parse(paths: &[String]) -> Result<Option<Self>, String> {
        if paths.len() > MAX_PATHS {
            return Err(format!("a request can have at most {MAX_PATHS} paths"));
        }
        let parse = |text: &String| match Path::parse(text) {
            Ok(path) => Ok((text.clone(), path)),
            Err(error) => Err(format!("invalid path {:?}: {error}", excerpt(text))),
        };
        let paths = paths.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok((!paths.is_empty()).then_some(Self { paths }))
    }

    /// Rejects a request if too many of its paths select the same part. Otherwise returns how many may do so.
    pub fn check_overlap(&self) -> Result<usize, String> {
        let paths = || self.paths.iter().map(|(_, path)| path);
        // Different paths with the same step types never select the same value, so they count once.
        // Equal paths are numbered, so that each of them counts.
        let repetition =
            |index: usize, path: &Path| paths().take(index).filter(|other| *other == path).count();
        let classes: Vec<_> =
            paths().enumerate().map(|(index, path)| (path.step_types(), repetition(index, path))).collect();
        let mut most = 1;
        for (text, path) in &self.paths {
            let overlapping = paths().zip(&classes).filter(|(other, _)| other.may_contain(path));
            most = most.max(overlapping.map(|(_, class)| class).collect::<BTreeSet<_>>().len());
            if most > MAX_OVERLAPPING_PATHS {
                return Err(format!(
                    "more than {MAX_OVERLAPPING_PATHS} paths select the values of {text:?}: request only the \
                     outermost"
                ));
            }
        }
        Ok(most)
    }

    /// The most work for a value of this length.
    pub fn max_work(&self, length: usize) -> usize {
        let paths: usize = self.paths.iter().map(|(_, path)| path.work_per_byte()).sum();
        length.saturating_mul(work::PARSE + paths)
    }

    /// Returns the selected parts of a value.
    ///
    /// - One path: the selected value, or nothing if there is none. For a path with `*`, an array
    ///   of all selected values.
    /// - Several paths: an object with a member for each path that selects something.
    ///
    /// The result of several paths may have at most `max_bytes`, or the length of the value if
    /// that is larger.
    pub fn apply(&self, value: &[u8], max_bytes: usize) -> Result<Vec<u8>, ProjectionError> {
        let json = Json::parse(value)?;
        let mut out = Vec::new();
        if let [(_, path)] = self.paths.as_slice() {
            select_into(path, json, &mut out);
            return Ok(out);
        }
        out.push(b'{');
        for (text, path) in &self.paths {
            let before = out.len();
            if before > 1 {
                out.push(b',');
            }
            out.extend_from_slice(quote(text).as_bytes());
            out.push(b':');
            if !select_into(path, json, &mut out) {
                out.truncate(before);
            }
            if out.len() > max_bytes.max(value.len()) {
                return Err(ProjectionError::TooLarge(max_bytes));
            }
        }
        out.push(b'}');
        Ok(out)
    }
}

fn select_into(path: &Path, json: Json<'_>, out: &mut Vec<u8>) -> bool {
    if !path.may_select_many() {
        return path.any(json, |found| {
            out.extend_from_slice(found.text().as_bytes());
            true
        });
    }
    out.push(b'[');
    let start = out.len();
    path.for_each(json, |found| {
        if out.len() > start {
            out.push(b',');
        }
        out.extend_from_slice(found.text().as_bytes());
    });
    out.push(b']');
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn projected(paths: &[&str], value: &str) -> String {
        let paths: Vec<_> = paths.iter().map(|path| (*path).to_owned()).collect();
        let projection = Projection::parse(&paths).unwrap().unwrap();
        String::from_utf8(projection.apply(value.as_bytes(), usize::MAX).unwrap()).unwrap()
    }

    #[test]
    fn selected_parts_keep_their_bytes() {
        let value = r#"{"a": {"b" : 1.10}, "list":[ 1, [ 2 ] ], "e":"\u00e9", "n":null}"#;
        assert_eq!(projected(&["$.a"], value), r#"{"b" : 1.10}"#);
        assert_eq!(projected(&["$.e"], value), r#""\u00e9""#);
        assert_eq!(projected(&["$.n"], value), "null");
        assert_eq!(projected(&["$.absent"], value), "");
        assert_eq!(projected(&["$.list[*]"], value), "[1,[ 2 ]]");
        assert_eq!(projected(&["$.absent[*]"], value), "[]");
        let several = projected(&["$.absent", "$.a.b", "$['n']", "$.list[*]", "$.gone"], value);
        assert_eq!(several, r#"{"$.a.b":1.10,"$['n']":null,"$.list[*]":[1,[ 2 ]]}"#);
        assert_eq!(projected(&["$.x", "$.y"], value), "{}");
    }

    #[test]
    fn paths_are_checked_and_their_number_is_limited() {
        assert!(Projection::parse(&[]).unwrap().is_none());
        assert!(
            Projection::parse(&["$.".to_owned()])
                .unwrap_err()
                .contains("invalid path \"$.\": at character 3")
        );
        assert!(Projection::parse(&vec!["$".to_owned(); MAX_PATHS + 1]).is_err());
        let whole = Projection::parse(&["$".to_owned()]).unwrap().unwrap();
        assert!(matches!(whole.apply(b"text", 0), Err(ProjectionError::NotJson(_))));
    }

    #[test]
    fn overlapping_paths_cannot_multiply_a_value_without_limit() {
        let value = br#"["many letters"]"#;
        let repeated = |times| Projection::parse(&vec!["$".to_owned(); times]).unwrap().unwrap();
        assert!(repeated(2).apply(value, 60).is_ok());
        assert_eq!(repeated(9).apply(value, 60), Err(ProjectionError::TooLarge(60)));
        let overlap = |paths: &[&str]| {
            let paths: Vec<_> = paths.iter().map(|path| (*path).to_owned()).collect();
            Projection::parse(&paths).unwrap().unwrap().check_overlap().is_err()
        };
        assert!(!overlap(&["$", "$.a", "$.a.b", "$.a.b.c", "$.x", "$.y"]));
        assert!(overlap(&["$", "$.a", "$.a.b", "$.a.b.c", "$.a.b.c.d"]));
        assert!(overlap(&["$[0]", "$[*]", "$[-1]", "$[0].a", "$[*].a"]), "each may select the first element");
        assert!(!overlap(&["$[0]", "$[1]", "$[2]", "$[3]", "$[4]", "$[-1]", "$[-2]", "$[*].id"]));
        assert!(!overlap(&["$.*", "$.a", "$.b", "$.c", "$.d", "$.e"]));
    }
}
