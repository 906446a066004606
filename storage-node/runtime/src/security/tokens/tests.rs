use std::collections::BTreeMap;

use proto::Code;
use proto::v1::credential::Kind;
use proto::v1::{Credential, User};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
};
use serde_json::{Value, json};
use state_machine::access::{AccessPolicy, SecurityMode};

use super::*;
use crate::observability::Protocol;
use crate::seams::clock::WallClock;
use crate::security::access::{AccessControl, Action, Transport};

const NOW: u64 = 1_800_000_000;
const SUBJECT: &str = "system:serviceaccount:shop:web";

/// An API server with an RSA and an elliptic key.
struct ApiServer {
    rsa: RsaKeyPair,
    elliptic: EcdsaKeyPair,
    random: SystemRandom,
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

impl ApiServer {
    fn new() -> Self {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let elliptic = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        // The library cannot generate RSA keys.
        let rsa = RsaKeyPair::from_pkcs8(include_bytes!("rsa-for-tests.pk8")).unwrap();
        Self {
            rsa,
            elliptic: EcdsaKeyPair::from_pkcs8(algorithm, elliptic.as_ref(), &random).unwrap(),
            random,
        }
    }

    fn issuer(&self) -> TokenIssuer {
        let RsaPublicKeyComponents::<Vec<u8>> { n, e } = self.rsa.public().into();
        let (x, y) = self.elliptic.public_key().as_ref()[1..].split_at(32);
        let keys = json!({ "keys": [
            { "use": "sig", "kty": "RSA", "kid": "rsa", "alg": "RS256", "n": encode(n), "e": encode(e) },
            { "use": "sig", "kty": "EC", "kid": "ec", "crv": "P-256", "x": encode(x), "y": encode(y) },
            { "kty": "OKP", "kid": "other", "crv": "Ed25519", "x": encode(x) },
        ] });
        TokenIssuer {
            issuer: "https://api".to_owned(),
            audience: "trilith/shop/kv".to_owned(),
            keys: keys.to_string(),
        }
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let signature = if header["kid"] == "rsa" {
            let mut signature = vec![0; self.rsa.public().modulus_len()];
            self.rsa.sign(&RSA_PKCS1_SHA256, &self.random, signed.as_bytes(), &mut signature).unwrap();
            signature
        } else {
            self.elliptic.sign(&self.random, signed.as_bytes()).unwrap().as_ref().to_vec()
        };
        format!("{signed}.{}", encode(signature))
    }
}

/// The claims of a projected token, with one of them replaced.
fn claims(now: u64, name: &str, value: Value) -> Value {
    let mut claims = json!({
        "iss": "https://api", "aud": ["trilith/shop/kv"], "sub": SUBJECT, "iat": now, "nbf": now,
        "exp": now + 3600, "kubernetes.io": { "namespace": "shop" },
    });
    claims[name] = value;
    claims
}

#[test]
fn only_valid_tokens_for_this_cluster_are_accepted() {
    let server = ApiServer::new();
    let verifier = Verifier::new(&server.issuer()).unwrap();
    let rs256 = json!({ "alg": "RS256", "kid": "rsa" });
    let es256 = json!({ "alg": "ES256", "kid": "ec" });
    let valid = claims(NOW, "jti", json!("1"));
    let expires_ms = (NOW + 3600 + 60) * 1000;
    for header in [&rs256, &es256] {
        let token = server.sign(header, &valid);
        assert!(is_token(&token));
        assert_eq!(verifier.verify(&token, NOW), Ok(Token { subject: SUBJECT.to_owned(), expires_ms }));
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let forged = format!("{}A.{signature}", &signed[..signed.len() - 1]);
        assert!(verifier.verify(&forged, NOW).is_err());
        let other = server.sign(header, &claims(NOW, "sub", json!("system:serviceaccount:shop:admin")));
        let exchanged = format!("{}.{signature}", other.rsplit_once('.').unwrap().0);
        assert_eq!(verifier.verify(&exchanged, NOW), Err(TokenError::WrongSignature));
        assert_eq!(verifier.verify(&format!("{signed}."), NOW), Err(TokenError::WrongSignature));
    }

    for (header, error) in [
        (json!({ "alg": "none", "kid": "rsa" }), TokenError::WrongAlgorithm),
        (json!({ "alg": "none" }), TokenError::UnknownKey),
        // An attacker could use the public key as the secret.
        (json!({ "alg": "HS256", "kid": "rsa" }), TokenError::WrongAlgorithm),
        (json!({ "alg": "RS256", "kid": "ec" }), TokenError::WrongAlgorithm),
        (json!({ "alg": "RS256", "kid": "rsa", "crit": ["b64"] }), TokenError::WrongAlgorithm),
        (json!({ "alg": "RS256", "kid": "older" }), TokenError::UnknownKey),
        (json!({ "alg": "EdDSA", "kid": "other" }), TokenError::UnknownKey),
        (json!({ "kid": "rsa" }), TokenError::Malformed),
    ] {
        assert_eq!(verifier.verify(&server.sign(&header, &valid), NOW), Err(error), "{header}");
    }

    let api = "https://kubernetes.default.svc";
    for (name, value, error) in [
        ("iss", json!("https://other"), TokenError::WrongIssuer),
        ("aud", json!([api]), TokenError::WrongAudience),
        ("aud", json!(["trilith/shop/kv", api]), TokenError::WrongAudience),
        ("aud", json!("trilith/shop/other"), TokenError::WrongAudience),
        ("aud", json!([]), TokenError::WrongAudience),
        ("exp", json!(NOW - 60), TokenError::Expired),
        ("exp", json!(NOW + 3601), TokenError::LongLived),
        ("exp", json!(u64::MAX), TokenError::LongLived),
        ("exp", json!("never"), TokenError::Malformed),
        ("nbf", json!(NOW + 61), TokenError::NotValidYet),
        ("iat", json!(NOW + 61), TokenError::NotValidYet),
        ("sub", Value::Null, TokenError::Malformed),
        ("padding", json!("x".repeat(1 << 20)), TokenError::Malformed),
    ] {
        let token = server.sign(&es256, &claims(NOW, name, value));
        assert_eq!(verifier.verify(&token, NOW), Err(error), "{name}");
    }
    for malformed in ["", ".", "..", "eyJ.eyJ.", "a.b.c.d", "eyJhbGciOiJub25lIn0=.e30=."] {
        assert_eq!(verifier.verify(malformed, NOW), Err(TokenError::Malformed), "{malformed}");
    }
    let without_keys = TokenIssuer { keys: r#"{"keys":[]}"#.to_owned(), ..server.issuer() };
    assert!(Verifier::new(&without_keys).is_none());
}

#[test]
fn replaced_keys_and_time_end_the_validity_of_known_tokens() {
    let server = ApiServer::new();
    let tokens = Tokens::default();
    let token = server.sign(&json!({ "alg": "ES256", "kid": "ec" }), &claims(NOW, "jti", json!("1")));
    assert_eq!(tokens.verify(&token, NOW * 1000), Err(TokenError::UnknownKey));
    let issuer = Arc::new(server.issuer());
    tokens.set_issuer(Some(&issuer));
    let Token { expires_ms, .. } = tokens.verify(&token, NOW * 1000).unwrap();
    assert!(tokens.verify(&token, expires_ms - 1).is_ok());
    assert_eq!(tokens.verify(&token, expires_ms), Err(TokenError::Expired));
    assert!(!tokens.remove_expired(expires_ms - 1));
    assert!(tokens.remove_expired(expires_ms));
    assert!(!tokens.remove_expired(expires_ms), "logins end once");

    tokens.verify(&token, NOW * 1000).unwrap();
    tokens.set_issuer(Some(&Arc::new(ApiServer::new().issuer())));
    assert_eq!(tokens.verify(&token, NOW * 1000), Err(TokenError::WrongSignature));
}

#[tokio::test]
async fn a_token_authenticates_the_user_of_its_service_account() {
    let server = ApiServer::new();
    let now = WallClock::default().now_ms() / 1000;
    let header = json!({ "alg": "RS256", "kid": "rsa" });
    let token = server.sign(&header, &claims(now, "jti", json!("1")));
    let other = server.sign(&header, &claims(now, "sub", json!("system:serviceaccount:shop:other")));

    let identities = vec![Credential { kind: Some(Kind::ServiceAccount(SUBJECT.to_owned())) }];
    let user = User { name: "ann".to_owned(), identities, ..User::default() };
    let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
    let access = AccessControl::new(SecurityMode::Required);
    access.update(AccessPolicy { mode: SecurityMode::Required, users, ..AccessPolicy::default() });
    access.set_token_issuer(Some(&Arc::new(server.issuer())));
    let transport = Transport::new(None);
    let log_in =
        async |name: &str, token: &str| access.authenticate(Protocol::Redis, &transport, name, token).await;
    let caller = log_in("ann", &token).await.unwrap();
    assert_eq!(log_in("", &token).await.as_ref(), Ok(&caller), "the name is optional");
    for (name, token) in [("bob", &token), ("ann", &other), ("", &other)] {
        assert_eq!(log_in(name, token).await.unwrap_err().status_code(), Code::Unauthenticated);
    }

    let changes = access.changes();
    access.end_expired_logins();
    access.policy().check(&caller, Action::Inspect).unwrap();
    assert!(!changes.has_changed().unwrap());
    access.wall_clock.shift(2 * 3600 * 1000);
    access.end_expired_logins();
    assert!(changes.has_changed().unwrap(), "watches check their rights again");
    let expired = access.policy().check(&caller, Action::Inspect);
    assert_eq!(expired, Err(proto::failure::token_expired()));
}
