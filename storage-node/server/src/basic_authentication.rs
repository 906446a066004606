//! The header `authorization`, with which HTTP and gRPC clients authenticate: `Basic` (RFC 7617) with a
//! name and a secret, or `Bearer` (RFC 6750) with the token of a ServiceAccount.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use proto::failure;
use proto::v1::Failure;
use runtime::security::access::{AccessControl, Caller};
use state_machine::access::SecurityMode;

use crate::connections::ClientConnection;

/// The longest header: a name and a secret of the maximum length, in base64.
const MAX_HEADER_BYTES: usize = 6 << 10;

/// The caller of a request with this header. Without one, or with another scheme, it is the user of the
/// client's certificate, or anonymous: a proxy may have its own authentication.
pub async fn authenticate(
    header: Option<&str>,
    client: &ClientConnection,
    access: &AccessControl,
) -> Result<Caller, Failure> {
    let without_secret = || access.caller_without_secret(&client.transport);
    let Some((scheme, encoded)) = header.and_then(|header| header.split_once(' ')) else {
        return without_secret();
    };
    let is_token = scheme.eq_ignore_ascii_case("bearer") && access.accepts_tokens();
    if !is_token && !scheme.eq_ignore_ascii_case("basic") {
        return without_secret();
    }
    // Without users, the header is for a proxy.
    let policy = access.policy();
    if policy.mode == SecurityMode::Open && policy.users.is_empty() {
        return Ok(Caller::Anonymous);
    }
    if is_token {
        return access.authenticate(client.protocol, &client.transport, "", encoded.trim()).await;
    }
    let (name, secret) = decode(encoded).ok_or_else(failure::wrong_credentials)?;
    access.authenticate(client.protocol, &client.transport, &name, &secret).await
}

/// The secret in this header. None: it has another scheme, or is invalid.
pub(crate) fn secret_in(header: &str) -> Option<String> {
    let (scheme, encoded) = header.split_once(' ')?;
    let (_, secret) = scheme.eq_ignore_ascii_case("basic").then(|| decode(encoded))??;
    Some(secret)
}

/// Decodes `name:secret`.
fn decode(encoded: &str) -> Option<(String, String)> {
    if encoded.len() > MAX_HEADER_BYTES {
        return None;
    }
    let credentials = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, secret) = credentials.split_once(':')?;
    Some((name.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use runtime::observability::Protocol;

    use super::*;
    use crate::node_for_tests::{SECRET, USER, access_with_user};

    #[tokio::test]
    async fn a_header_authenticates_the_user_whose_secret_it_has() {
        let access = access_with_user();
        let client = ClientConnection::local(Protocol::Http);
        let caller = async |header: &str| authenticate(Some(header), &client, &access).await;
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));
        let user = caller(&basic(&format!("{USER}:{SECRET}"))).await.unwrap();
        assert!(matches!(user, Caller::User(login) if login.name == USER));
        let long = basic(&format!("{USER}:{}", "x".repeat(MAX_HEADER_BYTES)));
        for wrong in [&*basic(&format!("{USER}:wrong")), &*basic(USER), "Basic ?", "basic ", &*long] {
            assert_eq!(caller(wrong).await, Err(failure::wrong_credentials()), "{wrong}");
        }
        assert_eq!(caller("Bearer abc").await, Ok(Caller::Anonymous));
        assert_eq!(authenticate(None, &client, &access).await, Ok(Caller::Anonymous));
    }
}
