//! The password of a user: a generated one, or that in a declared Secret.

use argon2::{Argon2, PasswordHasher as _};
use crds::KVUser;
use crds::conditions::Reason;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use proto::v1::Credential;
use proto::v1::credential::Kind;
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;
use trilith_client::secret::{generate, is_generated, token_credential};

use super::rotation;
use super::secret::password;
use crate::runtime::objects::{api_error_message, reason_of};

/// A hash needs 19 MiB of memory, so one is computed at a time.
static HASHING: Mutex<()> = Mutex::const_new(());

/// A password, and the hash that the cluster stores.
pub struct Password {
    pub text: String,
    pub credential: Credential,
}

/// Why a declared password cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the password in Secret {secret} cannot be used: {why}")]
pub struct Error {
    secret: String,
    why: String,
    pub reason: Reason,
}

impl Password {
    /// The password of a user, whose own Secret is `present`. None: it authenticates by other means.
    pub async fn of(client: &Client, user: &KVUser, present: Option<&Secret>) -> Result<Option<Self>, Error> {
        let authentication = &user.spec.authentication;
        let Some(secret) = &authentication.password_secret else {
            let kept =
                present.filter(|present| !rotation::is_requested(user, present)).and_then(Self::generated_in);
            return Ok(authentication
                .is_default()
                .then(|| kept.unwrap_or_else(|| Self::generated(generate()))));
        };
        Self::declared(client, user, secret).await.map(Some)
    }

    /// The generated password in a Secret. Any other one is replaced: the cluster stores a fast hash, and does
    /// not limit how often a client may guess a password with such a hash.
    pub fn generated_in(secret: &Secret) -> Option<Self> {
        password(secret).filter(|text| is_generated(text)).map(Self::generated)
    }

    fn generated(text: String) -> Self {
        Self { credential: token_credential(&text), text }
    }

    async fn declared(client: &Client, user: &KVUser, name: &str) -> Result<Self, Error> {
        let error = |reason, why| Error { secret: name.to_owned(), why, reason };
        let invalid = |why| error(Reason::Invalid, why);
        let api: Api<Secret> = Api::namespaced(client.clone(), &user.namespace().unwrap_or_default());
        let secret =
            api.get_opt(name).await.map_err(|cause| error(reason_of(&cause), api_error_message(&cause)))?;
        // Another controller may be about to create it.
        let secret = secret.ok_or_else(|| error(Reason::SecretMissing, "it does not exist".to_owned()))?;
        let text =
            password(&secret).ok_or_else(|| invalid("it has no text in the key `password`".to_owned()))?;
        // With a random salt, each reconcile would add another credential, and remove the previous password.
        let salt = Sha256::digest(user.uid().unwrap_or_default());
        let _hashing = HASHING.lock().await;
        let hashed = tokio::task::spawn_blocking(move || Self::hashed(text, &salt)).await;
        hashed.map_err(|cause| invalid(cause.to_string()))?.map_err(|cause| invalid(cause.to_string()))
    }

    fn hashed(text: String, salt: &[u8]) -> argon2::password_hash::Result<Self> {
        // The cluster accepts only hashes of the default cost.
        let hash = Argon2::default().hash_password_with_salt(text.as_bytes(), salt)?.to_string();
        Ok(Self { text, credential: Credential { kind: Some(Kind::PasswordArgon2id(hash)) } })
    }
}
