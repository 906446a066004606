//! Safe retries with the header `Idempotency-Key`.
//!
//! A hash of the key and the request is the ID of a client session that writes once. The partition
//! therefore applies a repeated request only once and returns the stored response, whichever node
//! receives it. The use of one key for different requests is detected only by the node that
//! received the first one, and only while it remembers the key. Each user has its own keys.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderName, header};
use parking_lot::Mutex;
use proto::v1::{Reason, Retry};
use sha2::{Digest as _, Sha256};
use storage_node::seams::clock;
use storage_node::security::access::Caller;
use tokio::time::Instant;

use super::problem::Problem;

pub const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const MAX_KEY_LEN: usize = 255;
/// As long as a partition stores responses.
const KEY_LIFETIME: Duration = Duration::from_secs(600);
const MAX_KEYS: usize = 10_000;
/// The age that every request claims, because each may be a retry. If the partition has dropped
/// sessions within this time to save memory, it reports the outcome of new ones as unknown.
const CLAIMED_AGE_MS: u64 = 60_000;

type Digest = [u8; 32];

/// The recent idempotency keys of this node, each with a hash of its request.
#[derive(Debug, Default)]
pub struct IdempotencyKeys {
    keys: Mutex<Keys>,
}

#[derive(Debug, Default)]
struct Keys {
    requests: HashMap<Digest, Digest>,
    by_age: VecDeque<(Instant, Digest)>,
}

impl IdempotencyKeys {
    /// Returns the retry information for a write whose request has an idempotency key.
    pub fn retry(&self, parts: &Parts, body: &[u8]) -> Result<Option<Retry>, Problem> {
        let Some(key) = parts.headers.get(HEADER) else { return Ok(None) };
        let is_valid =
            (1..=MAX_KEY_LEN).contains(&key.len()) && key.as_bytes().iter().all(u8::is_ascii_graphic);
        if !is_valid {
            let detail = format!("the Idempotency-Key must have 1 to {MAX_KEY_LEN} visible ASCII characters");
            return Err(Problem::invalid(detail));
        }
        let user = match parts.extensions.get() {
            Some(Caller::User(login)) => login.name.as_str(),
            _ => "",
        };
        let key = digest(&[user.as_bytes(), key.as_bytes()]);
        let request = fingerprint(parts, body);
        self.remember(key, request, clock::now())?;
        let client = digest(&[&key, &request]);
        Ok(Some(Retry {
            client: client.first_chunk::<16>().map(|client| client.to_vec().into()).unwrap_or_default(),
            sequence: 1,
            // Any request may be a retry, so each is treated as one.
            attempt: 1,
            age_ms: CLAIMED_AGE_MS,
            ..Retry::default()
        }))
    }

    fn remember(&self, key: Digest, request: Digest, now: Instant) -> Result<(), Problem> {
        let mut keys = self.keys.lock();
        while let Some((since, oldest)) = keys.by_age.front().copied() {
            let is_recent = now.saturating_duration_since(since) < KEY_LIFETIME;
            if is_recent && keys.by_age.len() < MAX_KEYS {
                break;
            }
            keys.by_age.pop_front();
            keys.requests.remove(&oldest);
        }
        match keys.requests.get(&key) {
            Some(known) if *known == request => Ok(()),
            Some(_) => Err(Problem::new(
                Reason::SequenceReused,
                "this Idempotency-Key was already used for another request: use a new key for each request",
            )),
            None => {
                keys.requests.insert(key, request);
                keys.by_age.push_back((now, key));
                Ok(())
            }
        }
    }
}

/// A hash of all parts of a request that matter for its effect.
fn fingerprint(parts: &Parts, body: &[u8]) -> Digest {
    let header = |name: HeaderName| parts.headers.get(name).map_or(&b""[..], |value| value.as_bytes());
    digest(&[
        parts.method.as_str().as_bytes(),
        super::url::full_path(parts).as_bytes(),
        parts.uri.query().unwrap_or_default().as_bytes(),
        header(header::CONTENT_TYPE),
        header(header::IF_MATCH),
        header(header::IF_NONE_MATCH),
        body,
    ])
}

/// Hashes the parts with their lengths, so that different splits have different hashes.
fn digest(parts: &[&[u8]]) -> Digest {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;
    use crate::http::rest::problem::Kind;

    fn retry(seen: &IdempotencyKeys, key: &str, path: &str, body: &str) -> Result<Retry, Kind> {
        let request = Request::put(path).header(HEADER, key).body(()).unwrap();
        let retry = seen.retry(&request.into_parts().0, body.as_bytes());
        retry.map(|retry| retry.unwrap()).map_err(|problem| problem.kind)
    }

    #[test]
    fn the_same_request_is_the_same_write_on_every_node() {
        let one = IdempotencyKeys::default();
        let two = IdempotencyKeys::default();
        let first = retry(&one, "k1", "/api/v1/kv/a", "1").unwrap();
        assert_eq!(first.client.len(), 16);
        assert_eq!(retry(&one, "k1", "/api/v1/kv/a", "1"), Ok(first.clone()));
        assert_eq!(retry(&two, "k1", "/api/v1/kv/a", "1"), Ok(first.clone()));
        assert_ne!(retry(&one, "k2", "/api/v1/kv/a", "1").unwrap().client, first.client);
    }

    #[test]
    fn another_request_with_the_same_key_is_rejected() {
        let seen = IdempotencyKeys::default();
        retry(&seen, "k1", "/api/v1/kv/a", "1").unwrap();
        assert_eq!(retry(&seen, "k1", "/api/v1/kv/a", "2"), Err(Kind::Of(Reason::SequenceReused)));
        assert_eq!(retry(&seen, "k1", "/api/v1/kv/b", "1"), Err(Kind::Of(Reason::SequenceReused)));
        assert_eq!(retry(&seen, "", "/api/v1/kv/b", "1"), Err(Kind::Of(Reason::InvalidRequest)));
        assert_eq!(
            retry(&seen, &"k".repeat(256), "/api/v1/kv/b", "1"),
            Err(Kind::Of(Reason::InvalidRequest))
        );
    }

    #[test]
    fn the_number_of_remembered_keys_is_limited() {
        let seen = IdempotencyKeys::default();
        let now = clock::now();
        for at in 0..2 * MAX_KEYS {
            seen.remember(digest(&[&at.to_be_bytes()]), [0; 32], now).unwrap();
        }
        assert_eq!(seen.keys.lock().requests.len(), MAX_KEYS);
        seen.remember([1; 32], [0; 32], now + KEY_LIFETIME).unwrap();
        let keys = seen.keys.lock();
        assert_eq!((keys.requests.len(), keys.by_age.len()), (1, 1));
    }
}
