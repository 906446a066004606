//! The tokens of Kubernetes ServiceAccounts, and the keys that verify them. The fuzzer cannot sign for
//! this key, so no token may be accepted.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proto::v1::TokenIssuer;
use runtime::security::tokens::Verifier;

/// The public key in RFC 7515, appendix A.3.
const KEYS: &str = r#"{"keys":[{"kid":"a","kty":"EC","crv":"P-256",
    "x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;
const NOW: u64 = 1_000;

static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| verifier(KEYS).expect("the key is valid"));

pub fn run(input: (&str, &str, &str, &[u8])) {
    let (text, header, claims, signature) = input;
    assert!(VERIFIER.verify(text, NOW).is_err());
    // These parts are always decoded, and the last ones come close to a valid token.
    let valid = r#"{"iss":"a","aud":["a"],"sub":"a","iat":1000,"exp":1001}"#;
    for (header, claims) in [(header, claims), (r#"{"alg":"ES256","kid":"a"}"#, claims), (header, valid)] {
        let parts =
            [header.as_bytes(), claims.as_bytes(), signature].map(|part| URL_SAFE_NO_PAD.encode(part));
        assert!(VERIFIER.verify(&parts.join("."), NOW).is_err());
    }
    if let Some(verifier) = verifier(text) {
        let _ =
            verifier.verify(&[header, claims, ""].map(|part| URL_SAFE_NO_PAD.encode(part)).join("."), NOW);
    }
}

fn verifier(keys: &str) -> Option<Verifier> {
    let name = || "a".to_owned();
    Verifier::new(&TokenIssuer { issuer: name(), audience: name(), keys: keys.to_owned() })
}
