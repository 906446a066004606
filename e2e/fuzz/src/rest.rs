//! URLs and headers of REST requests. Invalid ones must be rejected without a panic, and encoded
//! keys must be decoded to the same bytes.

use axum::http::{HeaderMap, HeaderValue, Request, header, request::Parts};
use base64::Engine as _;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use proto::v1::{Condition, condition::Is};
use server::http::rest::conditions::{Conditions, Representation, entity_tag};
use server::http::rest::url::{BASE64_URL, Query, key_in, table_in};

const PARAMETERS: [&str; 5] = ["key", "key64", "limit", "reverse", "path"];

pub fn run(input: (&str, &[u8], &[u8], u64)) {
    let (url, tags, key, version) = input;

    let _ = (table_in(url), key_in(url));
    if let Some(parts) = request_parts(&format!("/?{url}"))
        && let Ok(query) = Query::with_list(&parts, &PARAMETERS, "path")
    {
        let _ = (
            query.key(),
            query.flag("reverse"),
            query.parsed::<u64>("limit", "a number"),
            query.texts("path"),
        );
    }
    if let Some(conditions) = conditions(tags) {
        let _ = (conditions.for_write(), conditions.check_read(version, Representation::Json));
    }

    let encoded = percent_encode(key, NON_ALPHANUMERIC).to_string();
    assert_eq!(
        key_in(&format!("/api/v1/tables/t/keys/{encoded}")).expect("the key is encoded correctly"),
        key
    );
    for url in [format!("/?key={encoded}"), format!("/?key64={}", BASE64_URL.encode(key))] {
        // The length of a URL is limited.
        let Some(parts) = request_parts(&url) else { continue };
        let query = Query::parse(&parts, &PARAMETERS).expect("the key is encoded correctly");
        assert_eq!(query.key().expect("the query has a key"), key);
    }
    let parsed = conditions(entity_tag(version.max(1), Representation::Bytes).as_bytes())
        .expect("the entity tag is valid");
    let expected = Condition { is: Some(Is::Version(version.max(1))) };
    assert_eq!(parsed.for_write().expect("the entity tag is valid"), Some(expected));
}

fn request_parts(url: &str) -> Option<Parts> {
    Some(Request::get(url).body(()).ok()?.into_parts().0)
}

/// Parses the conditions of a request with this `If-Match` header.
fn conditions(tags: &[u8]) -> Option<Conditions> {
    let mut headers = HeaderMap::new();
    headers.insert(header::IF_MATCH, HeaderValue::from_bytes(tags).ok()?);
    Conditions::from_headers(&headers).ok()
}
