//! The header `Idempotency-Key`, which makes it safe to retry a write.
//!
//! The key is the request id of the write. The partition therefore applies a repeated request only once and returns
//! the stored response, whichever node receives it. It also detects the use of one key for different writes of an
//! item.

use axum::http::HeaderName;
use axum::http::request::Parts;
use router::check_request_id;

use super::problem::Problem;

pub(crate) const HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// The request id of a write. Empty: it has no idempotency key.
pub(crate) fn request_id(parts: &Parts) -> Result<String, Problem> {
    let Some(key) = parts.headers.get(HEADER) else { return Ok(String::new()) };
    check_request_id(key.as_bytes(), "the Idempotency-Key")?;
    Ok(String::from_utf8_lossy(key.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    #[test]
    fn an_empty_or_long_key_is_rejected() {
        for (key, is_valid) in [(String::new(), false), ("k".repeat(255), true), ("k".repeat(256), false)] {
            let request = Request::put("/api/v1/kv/b").header(HEADER, &key).body(()).unwrap();
            assert_eq!(request_id(&request.into_parts().0).ok(), is_valid.then_some(key));
        }
    }
}
