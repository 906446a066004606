//! The tokens of Kubernetes ServiceAccounts: JSON Web Tokens (RFC 7519), signed by the API server.
//!
//! ```text
//!   length ─▶ header: key, algorithm ─▶ claims: issuer, audience, times ─▶ signature
//! ```
//!
//! The signature comes last, because only its check takes long. No request to the API server is
//! needed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::RwLock;
use proto::v1::TokenIssuer;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

/// The longest names in Kubernetes and a key of 4096 bits make a token of 3.5 KiB.
pub(crate) const MAX_TOKEN_BYTES: usize = 4 << 10;
/// How much the clocks of the API server and of a node may differ.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
/// The lifetime of a token in seconds, from its creation. A deleted pod has access for this long.
const MAX_LIFETIME: u64 = 60 * 60;
/// The number of verified tokens in memory. At the limit, all are verified again.
const MAX_TOKENS: usize = 10_000;

/// Why a token is rejected. Clients get these messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is no token of a ServiceAccount.
    #[error("the token is damaged, or is no token of a ServiceAccount")]
    Malformed,
    /// Its key is not among those of the API server.
    #[error("the token was signed with an unknown key: after a change of keys, try again in some minutes")]
    UnknownKey,
    /// Its algorithm does not fit its key.
    #[error("the algorithm of the token does not fit its key")]
    WrongAlgorithm,
    /// Another issuer has signed it.
    #[error("the token is from another issuer")]
    WrongIssuer,
    /// It can be used elsewhere. Who receives such a token could use it there.
    #[error(
        "the token must be only for the audience trilith/NAMESPACE/CLUSTER, and not for the API server or others"
    )]
    WrongAudience,
    /// It has expired.
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet: compare the clocks of the nodes and the API server")]
    NotValidYet,
    /// It is valid for too long.
    #[error("the token is valid for more than an hour: reduce expirationSeconds to 3600")]
    LongLived,
    #[error("the signature of the token is wrong")]
    WrongSignature,
}

/// A verified token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Whose token it is: `system:serviceaccount:NAMESPACE:NAME`.
    pub subject: String,
    /// When it is not accepted any more, in milliseconds since 1970.
    pub expires_ms: u64,
}

/// Whether a secret has the form of a token. Generated secrets never have it.
pub(crate) fn is_token(secret: &str) -> bool {
    // The beginning of a JSON object in base64.
    secret.starts_with("eyJ") && secret.bytes().filter(|byte| *byte == b'.').count() == 2
}

/// Verifies the tokens of one issuer for one cluster.
pub struct Verifier {
    issuer: String,
    audience: String,
    keys: HashMap<String, Key>,
}

enum Key {
    Rs256(RsaPublicKeyComponents<Vec<u8>>),
    Es256(UnparsedPublicKey<Vec<u8>>),
}

/// A JSON Web Key Set (RFC 7517).
#[derive(Deserialize)]
struct KeySet {
    keys: Vec<JsonWebKey>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonWebKey {
    kid: String,
    kty: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
    /// Extensions that a recipient must understand.
    crit: Option<serde_json::Value>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    aud: Audience,
    sub: String,
    iat: u64,
    exp: u64,
    #[serde(default)]
    nbf: u64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

impl Verifier {
    /// Parses the keys of an issuer. Those of other types are ignored. None: there is no usable key, or
    /// a name is missing.
    pub fn new(issuer: &TokenIssuer) -> Option<Self> {
        let TokenIssuer { issuer, audience, keys } = issuer;
        let keys = serde_json::from_str::<KeySet>(keys).ok()?.keys;
        let keys: HashMap<_, _> =
            keys.into_iter().filter_map(|key| Some((key.kid.clone(), key.parse()?))).collect();
        let is_complete = !issuer.is_empty() && !audience.is_empty() && !keys.is_empty();
        is_complete.then(|| Self { issuer: issuer.clone(), audience: audience.clone(), keys })
    }

    /// Verifies a token at this time, in seconds since 1970.
    pub fn verify(&self, token: &str, now: u64) -> Result<Token, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header: Header = decode(header)?;
        let key = self.keys.get(&header.kid).ok_or(TokenError::UnknownKey)?;
        if header.alg != key.algorithm() || header.crit.is_some() {
            return Err(TokenError::WrongAlgorithm);
        }
        let claims: Claims = decode(claims)?;
        if claims.iss != self.issuer {
            return Err(TokenError::WrongIssuer);
        }
        let audiences = match &claims.aud {
            Audience::One(audience) => std::slice::from_ref(audience),
            Audience::Several(audiences) => audiences.as_slice(),
        };
        if audiences != std::slice::from_ref(&self.audience) {
            return Err(TokenError::WrongAudience);
        }
        let expires = claims.exp.saturating_add(CLOCK_TOLERANCE.as_secs());
        if expires <= now {
            return Err(TokenError::Expired);
        }
        if claims.iat.max(claims.nbf) > now.saturating_add(CLOCK_TOLERANCE.as_secs()) {
            return Err(TokenError::NotValidYet);
        }
        if claims.exp.saturating_sub(claims.iat) > MAX_LIFETIME {
            return Err(TokenError::LongLived);
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenError::Malformed)?;
        if !key.has_signed(signed.as_bytes(), &signature) {
            return Err(TokenError::WrongSignature);
        }
        Ok(Token { subject: claims.sub, expires_ms: expires.saturating_mul(1000) })
    }
}

impl Key {
    fn algorithm(&self) -> &'static str {
        match self {
            Self::Rs256(_) => "RS256",
            Self::Es256(_) => "ES256",
        }
    }

    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Rs256(key) => key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature).is_ok(),
            Self::Es256(key) => key.verify(message, signature).is_ok(),
        }
    }
}

impl JsonWebKey {
    fn parse(&self) -> Option<Key> {
        let number = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
        match (&*self.kty, &*self.crv) {
            ("RSA", _) => {
                Some(Key::Rs256(RsaPublicKeyComponents { n: number(&self.n)?, e: number(&self.e)? }))
            }
            ("EC", "P-256") => {
                // An uncompressed point begins with 4.
                let point = [vec![4], number(&self.x)?, number(&self.y)?].concat();
                Some(Key::Es256(UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)))
            }
            _ => None,
        }
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, TokenError> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| TokenError::Malformed)
}

/// The issuer of this cluster, and the tokens that were verified. So a client that authenticates each
/// request costs one check.
#[derive(Default)]
pub(crate) struct Tokens(RwLock<State>);

#[derive(Default)]
struct State {
    issuer: Option<Arc<TokenIssuer>>,
    verifier: Option<Arc<Verifier>>,
    /// By the SHA-256 hash of the token.
    verified: HashMap<[u8; 32], Token>,
    /// When logins end. The times are whole seconds of the next hour, so their number is limited.
    expiries: BTreeSet<u64>,
}

impl Tokens {
    /// Replaces the issuer and its keys.
    pub(crate) fn set_issuer(&self, issuer: Option<&Arc<TokenIssuer>>) {
        if self.0.read().issuer.as_ref() == issuer {
            return;
        }
        let verifier = issuer.and_then(|issuer| Verifier::new(issuer)).map(Arc::new);
        let mut state = self.0.write();
        state.verified.clear();
        state.issuer = issuer.cloned();
        state.verifier = verifier;
    }

    /// Whether tokens can be verified.
    pub(crate) fn has_issuer(&self) -> bool {
        self.0.read().verifier.is_some()
    }

    /// Verifies a token at this time, in milliseconds since 1970.
    pub(crate) fn verify(&self, token: &str, now_ms: u64) -> Result<Token, TokenError> {
        let hash: [u8; 32] = Sha256::digest(token).into();
        let verifier = {
            let state = self.0.read();
            if let Some(known) = state.verified.get(&hash).filter(|known| now_ms < known.expires_ms) {
                return Ok(known.clone());
            }
            state.verifier.clone().ok_or(TokenError::UnknownKey)?
        };
        let verified = verifier.verify(token, now_ms / 1000)?;
        let mut state = self.0.write();
        state.expiries.insert(verified.expires_ms);
        // The keys may have been replaced meanwhile.
        if state.verifier.as_ref().is_some_and(|current| Arc::ptr_eq(current, &verifier)) {
            if state.verified.len() >= MAX_TOKENS {
                state.verified.clear();
            }
            state.verified.insert(hash, verified.clone());
        }
        Ok(verified)
    }

    /// Removes the tokens that have expired. Returns whether there were any since the last call.
    pub(crate) fn remove_expired(&self, now_ms: u64) -> bool {
        if self.0.read().expiries.first().is_none_or(|first| *first > now_ms) {
            return false;
        }
        let mut state = self.0.write();
        state.expiries.retain(|at| *at > now_ms);
        state.verified.retain(|_, token| token.expires_ms > now_ms);
        true
    }
}

#[cfg(test)]
mod tests;
