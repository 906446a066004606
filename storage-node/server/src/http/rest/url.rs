//! Parses request URLs: the table and the key in the path, and the query parameters.
//!
//! All parts are percent-decoded to bytes, because keys need not be UTF-8.

use axum::extract::OriginalUri;
use axum::http::request::Parts;
use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use percent_encoding::percent_decode_str;

use super::problem::Problem;

/// URL-safe base64. Padding is optional when decoding.
pub const BASE64_URL: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The full path of the request, including the prefixes that nested routers strip.
pub(crate) fn full_path(parts: &Parts) -> &str {
    parts.extensions.get::<OriginalUri>().map_or_else(|| parts.uri.path(), |original| original.0.path())
}

/// The table in a path. Empty for paths without a table, which means the table `default`.
pub fn table_in(path: &str) -> Result<String, Problem> {
    let Some(rest) = path.strip_prefix("/api/v1/tables/") else { return Ok(String::new()) };
    segment_text(rest.split('/').next().unwrap_or_default(), "table")
}

/// The key in the last segment of a path.
pub fn key_in(path: &str) -> Result<Bytes, Problem> {
    Ok(decode(path.rsplit('/').next().unwrap_or_default(), "key")?.into())
}

/// Decodes a path segment that must be UTF-8, such as the name of a node.
pub(crate) fn segment_text(segment: &str, what: &str) -> Result<String, Problem> {
    String::from_utf8(decode(segment, what)?)
        .map_err(|_| Problem::invalid(format!("the {what} in the path is not UTF-8")))
}

fn decode(text: &str, what: &str) -> Result<Vec<u8>, Problem> {
    let mut rest = text;
    while let Some((_, after)) = rest.split_once('%') {
        let hexadecimal = |at: usize| after.as_bytes().get(at).is_some_and(u8::is_ascii_hexdigit);
        if !hexadecimal(0) || !hexadecimal(1) {
            return Err(Problem::invalid(format!(
                "the {what} has a % without two hexadecimal digits after it: write a percent sign as %25"
            )));
        }
        rest = after;
    }
    Ok(percent_decode_str(text).collect())
}

/// The query parameters of a request. Unknown names are rejected, so that a misspelt parameter is
/// not silently ignored.
#[derive(Debug, Default)]
pub struct Query {
    parameters: Vec<(String, Vec<u8>)>,
}

impl Query {
    /// Parses a query that may have these parameters, each at most once. As in forms, `+` is a
    /// space.
    pub fn parse(parts: &Parts, expected: &[&str]) -> Result<Self, Problem> {
        Self::with_list(parts, expected, "")
    }

    /// Parses a query in which the parameter `list` may be repeated.
    pub fn with_list(parts: &Parts, expected: &[&str], list: &str) -> Result<Self, Problem> {
        let mut found: Vec<(String, Vec<u8>)> = Vec::new();
        let pairs = parts.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        for pair in pairs {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = segment_text(&name.replace('+', "%20"), "name of a parameter")?;
            if !expected.contains(&name.as_str()) {
                let known = if expected.is_empty() { "none".to_owned() } else { expected.join(", ") };
                return Err(Problem::invalid(format!("unknown parameter {name:?}; supported: {known}")));
            }
            if name != list && found.iter().any(|(other, _)| *other == name) {
                return Err(Problem::invalid(format!("the parameter {name:?} is given twice")));
            }
            let value = decode(&value.replace('+', "%20"), &name)?;
            found.push((name, value));
        }
        Ok(Self { parameters: found })
    }

    /// Returns a parameter as bytes.
    pub(crate) fn bytes(&self, name: &str) -> Option<Bytes> {
        let found = self.parameters.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| Bytes::copy_from_slice(value))
    }

    /// Returns a parameter that must be UTF-8.
    pub(crate) fn text(&self, name: &str) -> Result<Option<String>, Problem> {
        self.bytes(name)
            .map(|bytes| String::from_utf8(bytes.into()))
            .transpose()
            .map_err(|_| Problem::invalid(format!("the parameter {name:?} is not UTF-8")))
    }

    /// Returns all values of a repeated parameter, each of which must be UTF-8.
    pub fn texts(&self, name: &str) -> Result<Vec<String>, Problem> {
        let text = |value: &Vec<u8>| {
            String::from_utf8(value.clone())
                .map_err(|_| Problem::invalid(format!("the parameter {name:?} is not UTF-8")))
        };
        self.parameters.iter().filter(|(other, _)| other == name).map(|(_, value)| text(value)).collect()
    }

    /// Returns a parameter parsed as `T`. `what` describes a valid value in the error.
    pub fn parsed<T: std::str::FromStr>(&self, name: &str, what: &str) -> Result<Option<T>, Problem> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| Problem::invalid(format!("the parameter {name:?} is not {what}")))
    }

    /// Returns the parameter `limit`, a number of `items`. Without it, the request is for `default`.
    pub(crate) fn limit<T>(&self, items: &str, default: &str) -> Result<Option<T>, Problem>
    where
        T: std::str::FromStr + Default + PartialEq,
    {
        let limit = self.parsed::<T>("limit", &format!("a number of {items}"))?;
        if limit == Some(T::default()) {
            let why = format!("the limit must be at least 1: leave it out for {default}");
            return Err(Problem::invalid(why));
        }
        Ok(limit)
    }

    /// Returns a boolean parameter, which is false by default.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        Ok(self.parsed(name, "true or false")?.unwrap_or(false))
    }

    /// Returns the bytes of a parameter in base64url.
    pub(crate) fn base64(&self, name: &str) -> Result<Option<Bytes>, Problem> {
        let Some(text) = self.bytes(name) else { return Ok(None) };
        let decoded = BASE64_URL.decode(text);
        decoded
            .map(|bytes| Some(bytes.into()))
            .map_err(|error| Problem::invalid(format!("the parameter {name:?} is not base64url: {error}")))
    }

    /// Returns the key from the parameter `key` or `key64`.
    pub fn key(&self) -> Result<Bytes, Problem> {
        match (self.bytes("key"), self.base64("key64")?) {
            (Some(key), None) | (None, Some(key)) => Ok(key),
            (None, None) => Err(Problem::invalid("the key is missing: give ?key=… or ?key64=… (base64url)")),
            (Some(_), Some(_)) => Err(Problem::invalid("give either key or key64, not both")),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn query(query: &str, expected: &[&str]) -> Result<Query, Problem> {
        let request = Request::get(format!("/api/v1/kv?{query}")).body(()).unwrap();
        Query::parse(&request.into_parts().0, expected)
    }

    #[test]
    fn keys_are_bytes() {
        assert_eq!(key_in("/api/v1/kv/a%2Fb+c").unwrap(), "a/b+c");
        assert_eq!(&key_in("/api/v1/tables/t/kv/%FF%00").unwrap()[..], [255, 0]);
        for bad in ["%", "%2", "%zz", "%%41"] {
            assert!(key_in(&format!("/api/v1/kv/{bad}")).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_table_is_the_default_unless_the_path_names_one() {
        assert_eq!(table_in("/api/v1/kv/tables").unwrap(), "");
        assert_eq!(table_in("/api/v1/tables/or%64ers/kv/k").unwrap(), "orders");
        assert!(table_in("/api/v1/tables/%FF/kv/k").is_err());
    }

    #[test]
    fn unknown_and_repeated_parameters_are_rejected() {
        let read = query("key=a%26b+c&stale=true", &["key", "stale"]).unwrap();
        assert_eq!(read.key().unwrap(), "a&b c");
        assert!(read.flag("stale").unwrap());
        let request = Request::get("/api/v1/kv?path=$.a&path=$.b").body(()).unwrap();
        let listed = Query::with_list(&request.into_parts().0, &["path"], "path").unwrap();
        assert_eq!(listed.texts("path").unwrap(), ["$.a", "$.b"]);
        assert!(query("path=1&path=2", &["path"]).is_err());
        assert!(query("kee=1", &["key"]).is_err());
        assert!(query("key=1&key=2", &["key"]).is_err());
        assert!(query("", &["key"]).unwrap().key().is_err());
        assert!(query("limit=x", &["limit"]).unwrap().parsed::<u64>("limit", "a number").is_err());
    }

    #[test]
    fn a_key_in_base64_needs_no_padding() {
        for text in ["_w", "_w=="] {
            let read = query(&format!("key64={text}"), &["key", "key64"]).unwrap();
            assert_eq!(&read.key().unwrap()[..], [255]);
        }
        assert!(query("key64=%2B%2B", &["key64"]).unwrap().key().is_err());
        assert!(query("key64=_w&key=a", &["key", "key64"]).unwrap().key().is_err());
    }
}
