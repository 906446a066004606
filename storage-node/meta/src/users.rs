//! Users, their grants and their credentials.
//!
//! All users are in one record, like the settings, so their number and sizes are limited. Nodes get
//! the record together with the map.

use std::collections::BTreeMap;

use internal::meta_result::Outcome;
use internal::{MetaDone, Users};
use proto::v1::credential::Kind;
use proto::v1::{
    self, Credential, DropUserRequest, Grant, Limit, PutTokenIssuerRequest, PutUserRequest, TokenIssuer, User,
};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState};

/// The beginning of all password hashes. So all of them take the same time and memory to check.
pub const PASSWORD_HASH_PREFIX: &str = "$argon2id$v=19$m=19456,t=2,p=1$";

/// The beginning of the subject in the tokens of ServiceAccounts.
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

const MAX_USERS: usize = 1_000;
const MAX_NAME_BYTES: usize = 128;
/// With these limits, all users together have less than 12 MiB, and fit into one message.
const MAX_GRANTS: usize = 16;
const MAX_GRANT_BYTES: usize = 512;
const MAX_PASSWORD_HASH_BYTES: usize = 256;
/// The newest credential and the previous one, so that clients can change over.
const MAX_CREDENTIALS: usize = 2;
const MAX_IDENTITIES: usize = 8;
/// More than the longest name of a ServiceAccount with its namespace.
const MAX_IDENTITY_BYTES: usize = 384;
/// The API server has one key, and two or three while they are replaced.
const MAX_TOKEN_ISSUER_BYTES: usize = 64 << 10;

/// The users of a message, by name.
pub(super) fn by_name(users: Users) -> BTreeMap<String, User> {
    users.users.into_iter().map(|user| (user.name.clone(), user)).collect()
}

impl MetaState {
    /// All users, in the order of their names; none: there never was one.
    pub fn users_message(&self) -> Option<Users> {
        let users = self.users.as_ref()?.values().cloned().collect();
        Some(Users { users, token_issuer: self.token_issuer.clone() })
    }

    pub(super) fn put_user(&mut self, request: PutUserRequest) -> Result<CommandOutcome, Rejection> {
        check_name(&request.name)?;
        let known = self.users.as_ref().and_then(|users| users.get(&request.name));
        let count = self.users.as_ref().map_or(0, BTreeMap::len);
        if known.is_none() && count >= MAX_USERS {
            return Err(limit_exceeded(Limit::Users, MAX_USERS, count + 1));
        }
        let mut user =
            known.cloned().unwrap_or_else(|| User { name: request.name.clone(), ..User::default() });
        if let Some(grants) = request.grants {
            check_grants(&grants.grants)?;
            user.grants = grants.grants;
        }
        if let Some(max_rate) = request.max_rate {
            user.max_rate = max_rate;
        }
        if let Some(identities) = request.identities {
            self.check_identities(&request.name, &identities.identities)?;
            user.identities = identities.identities;
        }
        if request.owner.len() > MAX_NAME_BYTES {
            return Err(limit_exceeded(Limit::OwnerBytes, MAX_NAME_BYTES, request.owner.len()));
        }
        let is_adopted = !request.owner.is_empty() && request.owner != user.owner;
        if request.revoke || is_adopted {
            user.credentials.clear();
        }
        if is_adopted || request.credential.is_some() {
            user.owner = request.owner;
        }
        if let Some(credential) = request.credential {
            check_credential(&credential)?;
            // A repeated request adds nothing.
            user.credentials.retain(|known| *known != credential);
            user.credentials.insert(0, credential);
            user.credentials.truncate(MAX_CREDENTIALS);
        }
        if known == Some(&user) {
            return Ok(CommandOutcome::already(Outcome::Done(MetaDone {})));
        }
        self.users.get_or_insert_default().insert(request.name, user);
        self.mark_changed(RecordKey::Users);
        self.count_user_change();
        Ok(CommandOutcome::done())
    }

    pub(super) fn drop_user(&mut self, request: &DropUserRequest) -> Result<CommandOutcome, Rejection> {
        if self.users.as_mut().and_then(|users| users.remove(&request.name)).is_none() {
            return Err(Rejection::UnknownUser(request.name.clone()));
        }
        self.mark_changed(RecordKey::Users);
        self.count_user_change();
        Ok(CommandOutcome::done())
    }

    /// Every user can list the events, but not the other users. So the event has no name.
    fn count_user_change(&mut self) {
        let message = "users or their rights were changed".to_owned();
        self.count_event(v1::cluster_event::Kind::User, "", message);
    }

    pub(super) fn put_token_issuer(
        &mut self,
        request: PutTokenIssuerRequest,
    ) -> Result<CommandOutcome, Rejection> {
        let Some(TokenIssuer { issuer, audience, keys }) = &request.token_issuer else {
            return Err(Rejection::Invalid("the request has no token issuer".to_owned()));
        };
        let bytes = issuer.len() + audience.len() + keys.len();
        if bytes > MAX_TOKEN_ISSUER_BYTES {
            return Err(limit_exceeded(Limit::TokenIssuerBytes, MAX_TOKEN_ISSUER_BYTES, bytes));
        }
        if self.token_issuer == request.token_issuer {
            return Ok(CommandOutcome::already(Outcome::Done(MetaDone {})));
        }
        self.token_issuer = request.token_issuer;
        self.users.get_or_insert_default();
        self.mark_changed(RecordKey::Users);
        Ok(CommandOutcome::done())
    }

    /// An identity belongs to one user, so that a client does not need to name the user.
    fn check_identities(&self, user: &str, identities: &[Credential]) -> Result<(), Rejection> {
        if identities.len() > MAX_IDENTITIES {
            return Err(limit_exceeded(Limit::Identities, MAX_IDENTITIES, identities.len()));
        }
        for identity in identities {
            let name = match &identity.kind {
                Some(Kind::ServiceAccount(name)) if name.starts_with(SERVICE_ACCOUNT_PREFIX) => name,
                // DNS names have no case, and certificates are compared in lower case. URIs have a colon.
                Some(Kind::CertificateName(name))
                    if !name.is_empty() && (name.contains(':') || *name == name.to_ascii_lowercase()) =>
                {
                    name
                }
                _ => {
                    let message = "an identity is a ServiceAccount (system:serviceaccount:NAMESPACE:NAME), or a \
                                   URI or DNS name in lower case from a certificate";
                    return Err(Rejection::Invalid(message.to_owned()));
                }
            };
            if name.len() > MAX_IDENTITY_BYTES {
                return Err(limit_exceeded(Limit::IdentityBytes, MAX_IDENTITY_BYTES, name.len()));
            }
            let mut others = self.users.iter().flatten().filter(|(other, _)| *other != user);
            if let Some((other, _)) = others.find(|(_, other)| other.identities.contains(identity)) {
                return Err(Rejection::Invalid(format!("{name} already belongs to user {other:?}")));
            }
        }
        Ok(())
    }
}

/// A name has no colon, because it is sent as `NAME:SECRET`.
fn check_name(name: &str) -> Result<(), Rejection> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | '@');
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.chars().all(plain) {
        let message =
            format!("a user name has 1 to {MAX_NAME_BYTES} letters, digits, and the characters . _ - / @");
        return Err(Rejection::Invalid(message));
    }
    Ok(())
}

fn check_grants(grants: &[Grant]) -> Result<(), Rejection> {
    if grants.len() > MAX_GRANTS {
        return Err(limit_exceeded(Limit::Grants, MAX_GRANTS, grants.len()));
    }
    for grant in grants {
        let bytes = grant.table.len() + grant.prefix.len() + grant.rights.len();
        if bytes > MAX_GRANT_BYTES {
            return Err(limit_exceeded(Limit::GrantBytes, MAX_GRANT_BYTES, bytes));
        }
    }
    Ok(())
}

fn check_credential(credential: &Credential) -> Result<(), Rejection> {
    let is_valid = match &credential.kind {
        Some(Kind::TokenSha256(hash)) => hash.len() == 32,
        Some(Kind::PasswordArgon2id(hash)) => {
            hash.starts_with(PASSWORD_HASH_PREFIX) && hash.len() <= MAX_PASSWORD_HASH_BYTES
        }
        _ => false,
    };
    if is_valid {
        return Ok(());
    }
    let message = "the credential is neither a SHA-256 hash nor an Argon2id hash of the required cost";
    Err(Rejection::Invalid(message.to_owned()))
}

fn limit_exceeded(what: Limit, limit: usize, actual: usize) -> Rejection {
    Rejection::LimitExceeded { what, limit: limit as u64, actual: actual as u64 }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use internal::RejectionKind;
    use internal::meta_command::Command;
    use placement::Revision;
    use proto::v1::{Grants, Identities};

    use super::*;
    use crate::MapCache;
    use crate::map_cache::apply_changes;
    use crate::testing::{apply, cluster, must, rejected};

    fn token(byte: u8) -> Credential {
        Credential { kind: Some(Kind::TokenSha256(Bytes::from(vec![byte; 32]))) }
    }

    fn put(name: &str, credential: Option<Credential>) -> PutUserRequest {
        PutUserRequest { name: name.to_owned(), credential, ..PutUserRequest::default() }
    }

    #[test]
    fn a_user_reaches_watchers_and_loses_old_credentials() {
        let mut state = cluster(1);
        let mut followed = MapCache::default();
        for byte in 1..=3 {
            must(&mut state, Command::PutUser(put("ann", Some(token(byte)))));
        }
        assert!(apply(&mut state, Command::PutUser(put("ann", Some(token(3))))).already);
        apply_changes(&mut followed, &state.changes_since(Revision(0))).unwrap();
        assert_eq!(followed.users()["ann"].credentials, [token(3), token(2)]);

        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        assert_eq!(loaded, state);

        let revoke = PutUserRequest { revoke: true, ..put("ann", Some(token(4))) };
        must(&mut state, Command::PutUser(revoke));
        let changes = state.changes_since(followed.revision());
        apply_changes(&mut followed, &changes).unwrap();
        assert_eq!(followed.users()["ann"].credentials, [token(4)]);
        let mut away = followed.clone();
        must(&mut state, Command::DropUser(DropUserRequest { name: "ann".to_owned() }));
        let changes = state.changes_since(followed.revision());
        apply_changes(&mut followed, &changes).unwrap();
        assert!(followed.users().is_empty(), "watchers must learn that the last user was dropped");
        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        let changes = loaded.changes_since(away.revision());
        apply_changes(&mut away, &changes).unwrap();
        assert!(away.users().is_empty(), "also those that were away, from another metadata leader");
    }

    #[test]
    fn an_owner_keeps_only_the_secrets_that_it_has_added() {
        let mut state = cluster(1);
        for (owner, added, valid) in [
            ("", Some(1), vec![1]),
            ("uid-1", Some(2), vec![2]),
            ("uid-1", Some(3), vec![3, 2]),
            ("", None, vec![3, 2]),
            ("uid-1", Some(2), vec![2, 3]),
            ("", Some(4), vec![4, 2]),
            ("uid-1", Some(2), vec![2]),
            ("uid-2", None, vec![]),
        ] {
            let request = PutUserRequest { owner: owner.to_owned(), ..put("ann", added.map(token)) };
            apply(&mut state, Command::PutUser(request));
            let valid: Vec<_> = valid.into_iter().map(token).collect();
            assert_eq!(
                state.users_message().unwrap().users[0].credentials,
                valid,
                "{owner:?} adds {added:?}"
            );
        }
    }

    fn with_identities(name: &str, kinds: impl IntoIterator<Item = Kind>) -> PutUserRequest {
        let identities = kinds.into_iter().map(|kind| Credential { kind: Some(kind) }).collect();
        PutUserRequest { identities: Some(Identities { identities }), ..put(name, None) }
    }

    #[test]
    fn identities_belong_to_one_user_and_are_stored_with_the_token_issuer() {
        let account = || Kind::ServiceAccount("system:serviceaccount:shop:web".to_owned());
        let mut state = cluster(1);
        let mut followed = MapCache::default();
        let token_issuer = Some(TokenIssuer { issuer: "https://a".to_owned(), ..TokenIssuer::default() });
        let put_issuer =
            || Command::PutTokenIssuer(PutTokenIssuerRequest { token_issuer: token_issuer.clone() });
        must(&mut state, put_issuer());
        assert!(apply(&mut state, put_issuer()).already);
        must(&mut state, Command::PutUser(with_identities("ann", [account()])));
        must(&mut state, Command::PutUser(put("ann", Some(token(1)))));
        let taken = Command::PutUser(with_identities("bob", [account()]));
        assert_eq!(rejected(&mut state, taken.clone()), RejectionKind::Invalid);

        apply_changes(&mut followed, &state.changes_since(Revision(0))).unwrap();
        assert_eq!(followed.users()["ann"].identities, [Credential { kind: Some(account()) }]);
        assert_eq!(followed.token_issuer().map(|issuer| &**issuer), token_issuer.as_ref());
        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        assert_eq!(loaded, state);

        must(&mut state, Command::PutUser(with_identities("ann", [])));
        must(&mut state, taken);
    }

    #[test]
    fn invalid_users_are_rejected() {
        let mut state = cluster(1);
        let cheap = Kind::PasswordArgon2id("$argon2id$v=19$m=8,t=1,p=1$c2FsdA$aGFzaA".to_owned());
        let grants = Some(Grants { grants: vec![Grant::default(); MAX_GRANTS + 1] });
        for (request, kind) in [
            (put("", None), RejectionKind::Invalid),
            (put("a:b", None), RejectionKind::Invalid),
            (put("ann", Some(Credential { kind: Some(cheap) })), RejectionKind::Invalid),
            (put("ann", Some(Credential { kind: None })), RejectionKind::Invalid),
            (PutUserRequest { grants, ..put("ann", None) }, RejectionKind::LimitExceeded),
            (with_identities("ann", [Kind::ServiceAccount("shop:web".to_owned())]), RejectionKind::Invalid),
            (with_identities("ann", [Kind::CertificateName("Db.test".to_owned())]), RejectionKind::Invalid),
            (with_identities("ann", [Kind::PasswordArgon2id("a".to_owned())]), RejectionKind::Invalid),
        ] {
            assert_eq!(rejected(&mut state, Command::PutUser(request)), kind);
        }
        let unknown = Command::DropUser(DropUserRequest { name: "bob".to_owned() });
        assert_eq!(rejected(&mut state, unknown), RejectionKind::UnknownUser);
    }
}
