//! Safe retries with the header `Idempotency-Key`.
//!
//! The key is the request id of the write. The partition therefore applies a repeated request only once and returns
//! the stored response, whichever node receives it. It also detects the use of one key for different writes of an
//! item.

use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use proto::v1::Retry;
use storage_node::router::for_request_id;
use storage_node::security::access::Caller;

use super::problem::Problem;

pub const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const MAX_KEY_LEN: usize = 255;

/// Returns the retry information for a write whose request has an idempotency key.
pub fn retry(parts: &Parts, body: &[u8]) -> Result<Option<Retry>, Problem> {
    let Some(key) = parts.headers.get(HEADER) else { return Ok(None) };
    let is_valid = (1..=MAX_KEY_LEN).contains(&key.len()) && key.as_bytes().iter().all(u8::is_ascii_graphic);
    if !is_valid {
        let detail = format!("the Idempotency-Key must have 1 to {MAX_KEY_LEN} visible ASCII characters");
        return Err(Problem::invalid(detail));
    }
    let header = |name: HeaderName| parts.headers.get(name).map_or(&b""[..], |value| value.as_bytes());
    // All parts of a request that matter for its effect.
    let content = [
        parts.method.as_str().as_bytes(),
        super::url::full_path(parts).as_bytes(),
        parts.uri.query().unwrap_or_default().as_bytes(),
        header(header::CONTENT_TYPE),
        header(header::IF_MATCH),
        header(header::IF_NONE_MATCH),
        body,
    ];
    let caller = parts.extensions.get().unwrap_or(&Caller::Anonymous);
    Ok(Some(for_request_id(caller, key.as_bytes(), &content)))
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use proto::v1::Reason;

    use super::*;
    use crate::http::rest::problem::Kind;

    fn retry_of(key: &str, path: &str, body: &str) -> Result<Retry, Kind> {
        let request = Request::put(path).header(HEADER, key).body(()).unwrap();
        retry(&request.into_parts().0, body.as_bytes()).map(Option::unwrap).map_err(|problem| problem.kind)
    }

    #[test]
    fn the_key_selects_the_id_and_the_request_the_fingerprint() {
        let first = retry_of("k1", "/api/v1/kv/a", "1").unwrap();
        assert_eq!(first.client.len(), 16);
        assert_eq!(retry_of("k1", "/api/v1/kv/a", "1"), Ok(first.clone()));
        assert_ne!(retry_of("k2", "/api/v1/kv/a", "1").unwrap().client, first.client);
        for (path, body) in [("/api/v1/kv/a", "2"), ("/api/v1/kv/b", "1"), ("/api/v1/kv/a?ttl=5", "1")] {
            let other = retry_of("k1", path, body).unwrap();
            assert!(other.client == first.client && other.fingerprint != first.fingerprint, "{path} {body}");
        }
    }

    #[test]
    fn an_empty_or_long_key_is_rejected() {
        for key in [String::new(), "k".repeat(256)] {
            assert_eq!(retry_of(&key, "/api/v1/kv/b", "1"), Err(Kind::Of(Reason::InvalidRequest)));
        }
    }
}
