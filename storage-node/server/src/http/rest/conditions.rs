//! Conditional requests (RFC 9110, section 13): the version of a key is its entity tag.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use proto::v1::{Condition, Reason, condition};

use super::problem::Problem;

/// The entity tags in a header.
#[derive(Debug, PartialEq, Eq)]
enum EntityTags {
    /// `*`.
    Any,
    /// A list of tags, each with whether it is weak.
    List(Vec<(bool, String)>),
}

/// The preconditions of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    if_match: Option<EntityTags>,
    if_none_match: Option<EntityTags>,
}

/// The representation of an item in a response. Each representation has its own entity tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Representation {
    /// JSON, with the metadata of the item.
    Json,
    /// The raw bytes of the value.
    Bytes,
}

impl Representation {
    fn tag(self, version: u64) -> String {
        match self {
            Self::Json => version.to_string(),
            Self::Bytes => format!("{version}b"),
        }
    }
}

/// The entity tag of a version.
pub fn entity_tag(version: u64, form: Representation) -> HeaderValue {
    // Digits, letters and quotes are allowed in any header.
    HeaderValue::from_str(&format!("\"{}\"", form.tag(version)))
        .unwrap_or_else(|_| HeaderValue::from_static("\"\""))
}

impl Conditions {
    /// Parses the headers of a request.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self {
            if_match: parse_tags(headers, header::IF_MATCH)?,
            if_none_match: parse_tags(headers, header::IF_NONE_MATCH)?,
        })
    }

    pub fn for_write(&self) -> Result<Option<Condition>, Problem> {
        use condition::Is;
        let is = match (&self.if_match, &self.if_none_match) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => {
                return Err(Problem::invalid("a write can have either If-Match or If-None-Match, not both"));
            }
            (None, Some(EntityTags::Any)) => Is::Exists(false),
            (None, Some(EntityTags::List(_))) => {
                return Err(Problem::invalid(
                    "a write supports only If-None-Match: *, which means that the key must not exist",
                ));
            }
            (Some(EntityTags::Any), None) => Is::Exists(true),
            (Some(EntityTags::List(tags)), None) => Is::Version(required_version(tags)?),
        };
        Ok(Some(is.into()))
    }

    /// Checks the conditions of a read against the version that was found, 0 if the key does not
    /// exist.
    pub fn check_read(&self, version: u64, form: Representation) -> Result<ReadResponse, Problem> {
        let exists = version != 0;
        let matched = match &self.if_match {
            None => true,
            Some(EntityTags::Any) => exists,
            // The tag of either representation identifies the version.
            Some(EntityTags::List(tags)) => {
                tags.iter().any(|(weak, tag)| !weak && version_of(tag) == Some(version))
            }
        };
        if !matched {
            return Err(Problem::condition_not_met(version));
        }
        let known = match &self.if_none_match {
            None => false,
            Some(EntityTags::Any) => exists,
            Some(EntityTags::List(tags)) => exists && tags.iter().any(|(_, tag)| *tag == form.tag(version)),
        };
        Ok(if known { ReadResponse::NotModified } else { ReadResponse::Full })
    }
}

/// The kind of response to a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadResponse {
    /// The item.
    Full,
    /// 304: the client already has this version.
    NotModified,
}

/// The version that `If-Match` names for a write. A weak tag, or one that no version has, never
/// matches.
fn required_version(tags: &[(bool, String)]) -> Result<u64, Problem> {
    let [(weak, tag)] = tags else {
        return Err(Problem::invalid("a write supports only one entity tag in If-Match"));
    };
    version_of(tag).filter(|_| !weak).ok_or_else(|| {
        Problem::new(Reason::ConditionNotMet, "the condition is not met: no version has this entity tag")
    })
}

/// Parses the version from an entity tag.
fn version_of(tag: &str) -> Option<u64> {
    let version: u64 = tag.strip_suffix('b').unwrap_or(tag).parse().ok()?;
    // Other spellings, such as leading zeros, are different tags.
    let is_exact = [Representation::Json, Representation::Bytes].iter().any(|form| form.tag(version) == tag);
    Some(version).filter(|version| *version > 0 && is_exact)
}

fn parse_tags(headers: &HeaderMap, name: HeaderName) -> Result<Option<EntityTags>, Problem> {
    let malformed =
        || Problem::invalid(format!("the header {name} must be * or a list of entity tags such as \"7\""));
    let mut found = Vec::new();
    let mut any = false;
    let mut given = false;
    for value in headers.get_all(&name) {
        given = true;
        let mut rest = value.to_str().map_err(|_| malformed())?.trim();
        if rest == "*" {
            any = true;
            continue;
        }
        loop {
            let (weak, after) = rest.strip_prefix("W/").map_or((false, rest), |after| (true, after));
            let (tag, after) =
                after.strip_prefix('"').and_then(|after| after.split_once('"')).ok_or_else(malformed)?;
            found.push((weak, tag.to_owned()));
            rest = after.trim_start();
            if rest.is_empty() {
                break;
            }
            rest = rest.strip_prefix(',').ok_or_else(malformed)?.trim_start();
        }
    }
    match (given, any, found.is_empty()) {
        (false, ..) => Ok(None),
        (true, true, true) => Ok(Some(EntityTags::Any)),
        (true, false, false) => Ok(Some(EntityTags::List(found))),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use condition::Is;

    use super::*;
    use crate::http::rest::problem::Kind;

    fn conditions(name: &'static str, value: &str) -> Result<Conditions, Problem> {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        Conditions::from_headers(&headers)
    }

    fn write(name: &'static str, value: &str) -> Result<Is, Kind> {
        let condition = conditions(name, value).and_then(|conditions| conditions.for_write());
        condition.map(|condition| condition.unwrap().is.unwrap()).map_err(|problem| problem.kind)
    }

    #[test]
    fn a_write_can_require_presence_absence_or_one_version() {
        assert_eq!(write("if-none-match", "*"), Ok(Is::Exists(false)));
        assert_eq!(write("if-match", "*"), Ok(Is::Exists(true)));
        assert_eq!(write("if-match", "\"7\""), Ok(Is::Version(7)));
        assert_eq!(write("if-match", "\"7b\""), Ok(Is::Version(7)));
        for never in ["W/\"7\"", "\"07\"", "\"7bb\"", "\"b\"", "\"x\"", "\"0\"", "\"\""] {
            assert_eq!(write("if-match", never), Err(Kind::Of(Reason::ConditionNotMet)), "{never}");
        }
        for bad in ["", "7", "\"7", "\"7\" \"8\"", "\"7\",", "*,\"7\"", "\"7\", \"8\""] {
            assert_eq!(write("if-match", bad), Err(Kind::Of(Reason::InvalidRequest)), "{bad}");
        }
        assert_eq!(write("if-none-match", "\"7\""), Err(Kind::Of(Reason::InvalidRequest)));
    }

    #[test]
    fn a_read_of_a_known_version_is_not_modified() {
        let read = |name, value, version| {
            let judged = conditions(name, value).unwrap().check_read(version, Representation::Json);
            judged.map_err(|problem| problem.kind)
        };
        assert_eq!(read("if-none-match", "\"7\"", 7), Ok(ReadResponse::NotModified));
        assert_eq!(read("if-none-match", "W/\"7\"", 7), Ok(ReadResponse::NotModified));
        assert_eq!(read("if-none-match", "\"5\", \"7\"", 7), Ok(ReadResponse::NotModified));
        assert_eq!(read("if-none-match", "\"5\"", 7), Ok(ReadResponse::Full));
        assert_eq!(read("if-none-match", "*", 0), Ok(ReadResponse::Full));
        // This is the tag of the raw bytes, but the request is for JSON.
        assert_eq!(read("if-none-match", "\"7b\"", 7), Ok(ReadResponse::Full));
        assert_eq!(read("if-match", "\"7\"", 7), Ok(ReadResponse::Full));
        assert_eq!(read("if-match", "\"7b\"", 7), Ok(ReadResponse::Full));
        assert_eq!(read("if-match", "W/\"7\"", 7), Err(Kind::Of(Reason::ConditionNotMet)));
        assert_eq!(read("if-match", "*", 0), Err(Kind::Of(Reason::ConditionNotMet)));
    }
}
