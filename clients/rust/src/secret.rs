//! Creates the secrets of users. The cluster stores only their hashes.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proto::v1::Credential;
use proto::v1::credential::Kind;
use sha2::{Digest as _, Sha256};

/// Generates a token: 256 random bits as text.
pub fn generate() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Whether a text has the form of a generated token.
pub fn is_generated(text: &str) -> bool {
    URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == 32)
}

/// The credential that a cluster stores for a token. The hash is fast, so it is only safe for
/// secrets of [`generate`], and not for passwords.
pub fn token_credential(token: &str) -> Credential {
    Credential { kind: Some(Kind::TokenSha256(Sha256::digest(token).to_vec().into())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_256_bits_and_only_its_hash_is_stored() {
        let token = generate();
        assert!(is_generated(&token) && !is_generated("a password"));
        assert_ne!(token, generate());
        // The SHA-256 hash of "abc", from FIPS 180-2.
        let Some(Kind::TokenSha256(hash)) = token_credential("abc").kind else { panic!("no token") };
        assert_eq!((hash.len(), &hash[..4]), (32, &[0xba, 0x78, 0x16, 0xbf][..]));
    }
}
