//! The session of a browser: a cookie with the name and the encrypted secret of a user.
//!
//! ```text
//!     trilith_session=NAME:EXPIRY:base64(nonce, AES-256-GCM(secret))
//! ```
//!
//! The key is derived from the stored hash of the secret, which every node has. So any node accepts the
//! cookie, and it ends with the secret or the user. As the cookie contains the secret itself, a stolen
//! hash is not enough to create one. Only nodes can decrypt it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use prost::Message as _;
use proto::v1::credential::Kind;
use proto::v1::{Credential, Failure, User};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use runtime::seams::clock::{self, WallClock};
use runtime::seams::random;
use runtime::security::access::{AccessControl, Caller};
use sha2::{Digest, Sha256};
use state_machine::access::{Login, SecurityMode};

use super::rest::url::BASE64_URL;
use crate::connections::ClientConnection;

const COOKIE: &str = "trilith_session";
/// How long a session is valid.
const DURATION: Duration = Duration::from_secs(12 * 60 * 60);
/// Keys that are derived from the same hash for another purpose must differ.
const KEY_PURPOSE: &[u8] = b"trilith session";

/// The session in the cookies of a request.
pub(crate) fn in_cookies(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|cookie| {
        let (name, value) = cookie.trim().split_once('=')?;
        (name == COOKIE).then_some(value)
    })
}

/// The header `set-cookie` for a new session. None: end the session.
pub(crate) fn set_cookie(session: Option<&str>, client: Option<&ClientConnection>) -> String {
    let (value, seconds) = session.map_or(("", 0), |session| (session, DURATION.as_secs()));
    let is_encrypted = client.is_some_and(|client| client.transport.is_encrypted());
    let secure = if is_encrypted { "; Secure" } else { "" };
    format!("{COOKIE}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
}

/// The caller of a request with this session. Without a valid one, it is anonymous: cookies are shared
/// by all ports of a host, so it may be the session of another cluster.
pub async fn authenticate(
    session: &str,
    client: &ClientConnection,
    access: &AccessControl,
) -> Result<Caller, Failure> {
    let policy = access.policy();
    if policy.mode == SecurityMode::Required {
        // Otherwise a node that has just started would make the browser log in again.
        access.wait_for_rights_of(&Caller::Anonymous, clock::now()).await?;
    }
    match decrypt(session, &policy.users, WallClock::default().now_ms()) {
        Some((name, secret)) => access.authenticate(client.protocol, &client.transport, &name, &secret).await,
        None => Ok(Caller::Anonymous),
    }
}

/// Creates the session of a user who has authenticated with this secret.
pub(crate) fn create(login: &Login, secret: &str) -> Option<String> {
    encrypt(login, secret, WallClock::default().now_ms())
}

fn encrypt(login: &Login, secret: &str, now_ms: u64) -> Option<String> {
    let expiry_ms = u128::from(now_ms) + DURATION.as_millis();
    let name_and_expiry = format!("{}:{expiry_ms}", login.name);
    let random = random::uuid().into_bytes();
    let nonce = random.first_chunk::<NONCE_LEN>()?;
    let mut encrypted = secret.as_bytes().to_vec();
    let key = key(&login.credential)?;
    let authenticated = Aad::from(&name_and_expiry);
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(*nonce), authenticated, &mut encrypted).ok()?;
    Some(format!("{name_and_expiry}:{}", BASE64_URL.encode([&nonce[..], &encrypted].concat())))
}

/// The name and the secret in a session. None: it is forged or has expired, or the secret was revoked.
fn decrypt(session: &str, users: &BTreeMap<String, User>, now_ms: u64) -> Option<(String, String)> {
    let (name_and_expiry, encoded) = session.rsplit_once(':')?;
    let (name, expiry_ms) = name_and_expiry.split_once(':')?;
    if expiry_ms.parse::<u64>().ok()? <= now_ms {
        return None;
    }
    let bytes = BASE64_URL.decode(encoded).ok()?;
    let (nonce, encrypted) = bytes.split_first_chunk::<NONCE_LEN>()?;
    let secret = users.get(name)?.credentials.iter().find_map(|credential| {
        let mut encrypted = encrypted.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let authenticated = Aad::from(name_and_expiry);
        let secret = key(credential)?.open_in_place(nonce, authenticated, &mut encrypted).ok()?;
        String::from_utf8(secret.to_vec()).ok()
    })?;
    Some((name.to_owned(), secret))
}

/// None: the credential is no hash of a secret.
fn key(credential: &Credential) -> Option<LessSafeKey> {
    if !matches!(credential.kind, Some(Kind::TokenSha256(_) | Kind::PasswordArgon2id(_))) {
        return None;
    }
    let key = Sha256::digest([KEY_PURPOSE, &credential.encode_to_vec()].concat());
    UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use runtime::observability::Protocol;

    use super::*;
    use crate::node_for_tests::{SECRET, USER, access_with_user, drop_users};

    const NOW_MS: u64 = 1_000_000;

    fn login(secret: &str) -> Login {
        let hash = Sha256::digest(secret).to_vec().into();
        let credential = Credential { kind: Some(Kind::TokenSha256(hash)) };
        Login { name: USER.to_owned(), credential, expires_ms: None, client: None, is_secure: true }
    }

    fn users(secrets: &[&str]) -> BTreeMap<String, User> {
        let credentials = secrets.iter().map(|secret| login(secret).credential).collect();
        BTreeMap::from([(USER.to_owned(), User { name: USER.to_owned(), credentials, ..User::default() })])
    }

    #[test]
    fn a_session_ends_with_its_time_its_secret_and_its_user() {
        let session = encrypt(&login("old"), "old", NOW_MS).unwrap();
        assert!(!session.contains("old"));
        let found = |users: &BTreeMap<String, User>, now_ms| decrypt(&session, users, now_ms).is_some();
        assert_eq!(decrypt(&session, &users(&["old"]), NOW_MS), Some((USER.to_owned(), "old".to_owned())));
        assert!(found(&users(&["new", "old"]), NOW_MS), "the previous secret is still valid");
        assert!(!found(&users(&["new"]), NOW_MS), "the secret was revoked");
        assert!(!found(&BTreeMap::new(), NOW_MS), "the user was dropped");
        let end_ms = NOW_MS + u64::try_from(DURATION.as_millis()).unwrap();
        assert!(found(&users(&["old"]), end_ms - 1));
        assert!(!found(&users(&["old"]), end_ms));
    }

    #[test]
    fn a_changed_session_is_invalid() {
        let session = encrypt(&login(SECRET), SECRET, NOW_MS).unwrap();
        let mut users = users(&[SECRET]);
        let eve = User { name: "eve".to_owned(), ..users[USER].clone() };
        users.insert("eve".to_owned(), eve);
        let (rest, encrypted) = session.rsplit_once(':').unwrap();
        let (_, expiry) = rest.split_once(':').unwrap();
        let first = if encrypted.starts_with('A') { "B" } else { "A" };
        for forged in [
            format!("eve:{expiry}:{encrypted}"),
            format!("{USER}:9{expiry}:{encrypted}"),
            format!("{rest}:{first}{}", &encrypted[1..]),
            format!("{rest}:"),
            format!("{rest}:AAAA"),
            String::new(),
        ] {
            assert_eq!(decrypt(&forged, &users, NOW_MS), None, "{forged}");
        }
        assert!(decrypt(&session, &users, NOW_MS).is_some());
    }

    #[tokio::test]
    async fn a_session_authenticates_its_user() {
        let access = access_with_user();
        let client = ClientConnection::local(Protocol::Http);
        let session = create(&login(SECRET), SECRET).unwrap();
        let caller = authenticate(&session, &client, &access).await.unwrap();
        assert_eq!(caller, Caller::User(login(SECRET).into()));
        // A stolen hash is not enough to create a session.
        let forged = create(&login(SECRET), "another secret").unwrap();
        assert!(authenticate(&forged, &client, &access).await.is_err());
        drop_users(&access);
        assert_eq!(authenticate(&session, &client, &access).await, Ok(Caller::Anonymous));
    }

    #[test]
    fn the_session_is_found_among_other_cookies() {
        let mut headers = HeaderMap::new();
        headers.append(header::COOKIE, "a=1; not_trilith_session=2".parse().unwrap());
        assert_eq!(in_cookies(&headers), None);
        headers.append(header::COOKIE, "b=3; trilith_session=ann:4:x=; c=5".parse().unwrap());
        assert_eq!(in_cookies(&headers), Some("ann:4:x="));
    }
}
