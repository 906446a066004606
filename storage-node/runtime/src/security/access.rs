//! Authentication, and the access policy of this node.
//!
//! The policy follows the partition map and the cluster settings, so a revoked right ends at the
//! next request. Long requests, such as watches, check again after each change.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argon2::{Argon2, PasswordHash, PasswordVerifier};
use internal::PartitionRequest;
use parking_lot::{Mutex, RwLock};
use proto::failure;
use proto::v1::credential::Kind;
use proto::v1::{Credential, Failure, Reason, TokenIssuer};
use sha2::{Digest, Sha256};
use state_machine::access::{AccessPolicy, Login, SecurityMode};
use subtle::ConstantTimeEq;
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio::time::Instant;

use super::audit_log::{self, Refusal, Refusals};
use super::insecure_clients::InsecureClients;
use super::rate_limits::RateLimits;
use super::tokens::{self, CLOCK_TOLERANCE, Tokens};
use crate::memory::{Pool, Purpose, UserId};
use crate::observability::Protocol;
use crate::seams::clock::{self, WallClock};
use crate::seams::{random, threads};

pub use super::audit_log::audited;
pub use state_machine::access::{Action, Caller};

/// Each check of a password takes some 20 ms. Further ones wait.
const MAX_PASSWORD_CHECKS: usize = 2;
const PASSWORD_CHECK_BYTES: usize = 19 << 20;
/// The number of logins that wait for the check of a password, or are in it. Further ones are
/// rejected.
const MAX_QUEUED_PASSWORDS: usize = 32;
/// The number of logins per second from one address. Tokens and recently checked passwords do not
/// count, so wrong logins do not lock out other clients behind the same address.
const MAX_LOGIN_RATE: u32 = 20;
/// The number of checked passwords in memory. At the limit, all are checked again.
const MAX_PASSWORDS: usize = 10_000;
/// Longer secrets are rejected before they are hashed.
const MAX_SECRET_BYTES: usize = 1024;
/// How long a stream of operations lasts with a secret that is not the newest one of its user.
const PREVIOUS_SECRET_STREAM_DURATION: Duration = Duration::from_secs(10);

/// The key of a password, and a network from which it has come. Each password also has an entry without one.
type PasswordUse = ([u8; 32], Option<IpAddr>);

/// Whether secrets can be read on the way, and the client's certificate. Each connection has one.
#[derive(Debug, Default)]
pub struct Transport {
    client: Option<IpAddr>,
    /// Known once the client has sent its first byte.
    is_encrypted: AtomicBool,
    /// The names in the certificate of the client.
    certificate_names: OnceLock<Vec<Credential>>,
}

impl Transport {
    /// The transport of a new connection from this address; none: a Unix socket.
    pub fn new(client: Option<IpAddr>) -> Arc<Self> {
        let client = client.map(|address| address.to_canonical());
        Arc::new(Self { client, ..Self::default() })
    }

    /// The address of the client. None: it uses a Unix socket.
    pub fn client(&self) -> Option<IpAddr> {
        self.client
    }

    /// Whether the connection does not leave this machine.
    pub fn is_local(&self) -> bool {
        self.client.is_none_or(|address| address.is_loopback())
    }

    /// Records that the client uses TLS.
    pub(crate) fn set_encrypted(&self) {
        self.is_encrypted.store(true, Ordering::Relaxed);
    }

    /// Records the names in the verified certificate of the client.
    pub(crate) fn set_certificate_names(&self, names: Vec<String>) {
        let credential = |name| Credential { kind: Some(Kind::CertificateName(name)) };
        // A connection has only one handshake.
        let _ = self.certificate_names.set(names.into_iter().map(credential).collect());
    }

    /// Whether the client has a verified certificate.
    pub fn has_certificate(&self) -> bool {
        self.certificate_names.get().is_some()
    }

    /// Whether the client uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted.load(Ordering::Relaxed)
    }

    /// Whether the connection uses TLS, or does not leave this machine.
    pub fn is_secure(&self) -> bool {
        self.is_local() || self.is_encrypted()
    }

    /// The caller of this connection once it has authenticated.
    fn authenticated_caller(&self, name: String, credential: Credential, expires_ms: Option<u64>) -> Caller {
        let client = self.client;
        let is_secure = self.is_secure();
        Caller::User(Arc::new(Login { name, credential, expires_ms, client, is_secure }))
    }
}

/// Authenticates callers, and checks what they may do.
pub struct AccessControl {
    policy: watch::Sender<Arc<AccessPolicy>>,
    /// The names of the users with these identities.
    identities: RwLock<HashMap<Credential, String>>,
    tokens: Tokens,
    pub(super) wall_clock: WallClock,
    password_queue: Semaphore,
    password_checks: Arc<Semaphore>,
    password_memory: Arc<Pool>,
    /// By address.
    logins: RateLimits<Option<IpAddr>>,
    refusals: Mutex<Refusals>,
    /// The passwords that were correct or are being checked, by a hash of the password and the stored
    /// hash. So a client that connects again or authenticates each request does not wait.
    passwords: Mutex<HashMap<PasswordUse, Arc<OnceCell<bool>>>>,
    /// Makes the hashes in memory useless elsewhere.
    salt: [u8; 16],
    /// Whether this node has received the users since its start.
    has_users: AtomicBool,
    insecure_clients: Mutex<InsecureClients>,
}

impl AccessControl {
    /// Creates the access control of a node that knows no users yet.
    pub fn new(mode: SecurityMode) -> Arc<Self> {
        Self::with_pool(mode, Pool::new(MAX_PASSWORD_CHECKS * PASSWORD_CHECK_BYTES))
    }

    /// The same, with the pool from which the checks of passwords get their memory.
    pub fn with_pool(mode: SecurityMode, password_memory: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self {
            policy: watch::Sender::new(Arc::new(AccessPolicy { mode, ..AccessPolicy::default() })),
            identities: RwLock::default(),
            tokens: Tokens::default(),
            wall_clock: WallClock::default(),
            password_queue: Semaphore::new(MAX_QUEUED_PASSWORDS),
            password_checks: Arc::new(Semaphore::new(MAX_PASSWORD_CHECKS)),
            password_memory,
            logins: RateLimits::default(),
            refusals: Mutex::default(),
            passwords: Mutex::default(),
            salt: random::uuid().into_bytes(),
            has_users: AtomicBool::new(false),
            insecure_clients: Mutex::default(),
        })
    }

    /// The current policy.
    pub fn policy(&self) -> Arc<AccessPolicy> {
        Arc::clone(&self.policy.borrow())
    }

    /// A watch on the policy, for connections and requests that last.
    pub fn changes(&self) -> watch::Receiver<Arc<AccessPolicy>> {
        self.policy.subscribe()
    }

    /// Records a connection from another machine that is not encrypted, or whose client does not
    /// authenticate.
    pub fn note_insecure(&self, protocol: Protocol, client: IpAddr) {
        self.insecure_clients.lock().record(protocol, client, clock::now());
    }

    /// The number of insecure connections in the last hour, and some of their clients.
    pub fn insecure_clients(&self) -> (u64, Vec<String>) {
        self.insecure_clients.lock().of_last_hour(clock::now())
    }

    /// Replaces the policy, and wakes the watchers if it differs or is the first one of the cluster.
    pub fn update(&self, mut policy: AccessPolicy) {
        self.policy.send_if_modified(|current| {
            policy.time_ms = current.time_ms;
            let changed = **current != policy;
            if changed {
                let identities = policy.users.values().flat_map(|user| {
                    user.identities.iter().map(move |identity| (identity.clone(), user.name.clone()))
                });
                *self.identities.write() = identities.collect();
                *current = Arc::new(policy);
            }
            // Last, because logins look up their users from then on.
            let is_first = !self.has_users.swap(true, Ordering::AcqRel);
            changed || is_first
        });
    }

    /// Applies a stricter mode before the users are known.
    pub fn raise_mode(&self, mode: SecurityMode) {
        self.policy.send_modify(|policy| Arc::make_mut(policy).mode = policy.mode.max(mode));
    }

    /// Changes whose tokens are accepted. None: ServiceAccounts cannot authenticate.
    pub fn set_token_issuer(&self, issuer: Option<&Arc<TokenIssuer>>) {
        self.tokens.set_issuer(issuer);
    }

    /// Whether ServiceAccounts can authenticate, or this node does not know that yet.
    pub fn accepts_tokens(&self) -> bool {
        self.tokens.has_issuer() || !self.has_users.load(Ordering::Acquire)
    }

    /// Ends the logins whose tokens have expired. Must be called regularly.
    pub fn end_expired_logins(&self) {
        let now_ms = self.wall_clock.now_ms();
        if self.tokens.remove_expired(now_ms) {
            self.policy.send_modify(|policy| Arc::make_mut(policy).time_ms = now_ms);
        }
    }

    /// Waits until a stream of this caller should end, so that its client opens another one with a new
    /// token before the rights end. Waits forever if the caller has no token.
    pub fn until_renewal(&self, caller: &Caller) -> impl Future<Output = ()> + Send + use<> {
        let expires_ms = match caller {
            Caller::User(login) => login.expires_ms,
            Caller::Anonymous | Caller::System => None,
        };
        let left = expires_ms.map(|at| Duration::from_millis(at.saturating_sub(self.wall_clock.now_ms())));
        async move {
            match left {
                Some(left) => tokio::time::sleep(left.saturating_sub(CLOCK_TOLERANCE.min(left / 2))).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Waits until a stream of operations should end because its user has a newer secret. The client then
    /// opens another one with the secret that it has now, before the previous one is revoked.
    pub fn until_rotation(&self, caller: &Caller) -> impl Future<Output = ()> + Send + use<> {
        let caller = caller.clone();
        let mut changes = self.changes();
        let has_previous_secret = move |policy: &Arc<AccessPolicy>| {
            let Caller::User(login) = &caller else { return false };
            let Some(user) = policy.users.get(&login.name) else { return false };
            user.credentials.iter().skip(1).any(|previous| *previous == login.credential)
        };
        async move {
            // An error means that the node has stopped.
            drop(changes.wait_for(has_previous_secret).await);
            tokio::time::sleep(PREVIOUS_SECRET_STREAM_DURATION).await;
        }
    }

    /// The caller of a request without a secret: the user whose certificate the client has, if any.
    pub fn caller_without_secret(&self, transport: &Transport) -> Result<Caller, Failure> {
        let Some(names) = transport.certificate_names.get() else { return Ok(Caller::Anonymous) };
        if self.policy().mode == SecurityMode::Required && !self.has_users.load(Ordering::Acquire) {
            return Err(users_not_received());
        }
        let identities = self.identities.read();
        let found = names.iter().find_map(|name| Some((identities.get(name)?, name)));
        Ok(found.map_or(Caller::Anonymous, |(user, credential)| {
            transport.authenticated_caller(user.clone(), credential.clone(), None)
        }))
    }

    /// Whether this node knows the rights of a caller. The mode of its own configuration may be
    /// outdated, so anonymous clients of a cluster must wait for the mode of the cluster.
    pub fn knows_rights_of(&self, caller: &Caller) -> bool {
        *caller != Caller::Anonymous || self.has_users.load(Ordering::Acquire)
    }

    /// Waits until this node knows the rights of a caller.
    pub async fn wait_for_rights_of(&self, caller: &Caller, deadline: Instant) -> Result<(), Failure> {
        if self.knows_rights_of(caller) {
            return Ok(());
        }
        let mut changes = self.changes();
        let received = changes.wait_for(|_| self.has_users.load(Ordering::Acquire));
        tokio::time::timeout_at(deadline, received).await.map(drop).map_err(|_| users_not_received())
    }

    /// Checks whether the caller of a request may do this. Refusals are in the audit log.
    pub fn check(&self, protocol: Protocol, caller: &Caller, action: Action<'_>) -> Result<(), Failure> {
        let checked = self.policy().check(caller, action);
        checked.inspect_err(|failure| self.record_refusal(protocol, None, caller, failure))
    }

    /// Checks whether the caller of a request may run this operation. Refusals are in the audit log.
    pub fn check_operation(
        &self,
        protocol: Protocol,
        caller: &Caller,
        request: &PartitionRequest,
    ) -> Result<(), Failure> {
        let checked = self.policy().check_operation(caller, request);
        checked.inspect_err(|failure| self.record_refusal(protocol, None, caller, failure))
    }

    /// Checks whether the caller of a request may run this Redis command. Refusals are in the audit log.
    pub fn check_command(
        &self,
        protocol: Protocol,
        caller: &Caller,
        table: &str,
        words: &[bytes::Bytes],
    ) -> Result<(), Failure> {
        let checked = self.policy().check_command(caller, table, words);
        checked.inspect_err(|failure| self.record_refusal(protocol, None, caller, failure))
    }

    /// Records a refused request in the audit log. `client` is the address of its connection, if it is
    /// known.
    pub fn record_refusal(
        &self,
        protocol: Protocol,
        client: Option<IpAddr>,
        caller: &Caller,
        failure: &Failure,
    ) {
        self.record(&audit_log::refusal(protocol, client, caller, failure));
    }

    /// Records a connection to the peer port that was refused, because it does not use TLS.
    pub(super) fn record_plain_peer(&self, client: IpAddr) {
        self.record(&audit_log::refusal_of_plain_peer(client));
    }

    fn record(&self, refusal: &Refusal) {
        let is_first = self.refusals.lock().record(refusal, clock::now());
        if is_first {
            refusal.log(1);
        }
    }

    /// Logs how often refusals were repeated, once per interval. Must be called regularly.
    pub fn report_repeated_refusals(&self) {
        let (repeated, others) = self.refusals.lock().take_repeated(clock::now());
        repeated.iter().for_each(|(refusal, count)| refusal.log(*count));
        if others > 0 {
            tracing::info!(target: "audit", count = others, "other requests or logins were refused");
        }
    }

    /// Authenticates a user. Once security is required, it also requires a secure transport. So an
    /// insecure client never gets rights. Failed logins are in the audit log.
    ///
    /// The secret is a generated one, a password, or the token of a ServiceAccount. With a token, the
    /// name can be empty.
    pub async fn authenticate(
        &self,
        protocol: Protocol,
        transport: &Transport,
        name: &str,
        secret: &str,
    ) -> Result<Caller, Failure> {
        let result = self.log_in(transport, name, secret).await;
        if let Err(failure) = &result {
            // The name may be a mistyped secret.
            let is_user = self.policy().users.contains_key(name);
            self.record(&Refusal {
                event: "login failed",
                user: if is_user { name } else { "(unknown)" }.to_owned(),
                client: transport.client,
                protocol: protocol.label(),
                reason: failure.message.clone(),
            });
        }
        result
    }

    async fn log_in(&self, transport: &Transport, name: &str, secret: &str) -> Result<Caller, Failure> {
        // First, because the node learns with the users whether plaintext clients are allowed.
        if !self.has_users.load(Ordering::Acquire) {
            return Err(users_not_received());
        }
        if self.policy().requires_client_tls() && !transport.is_secure() {
            return Err(failure::tls_required());
        }
        let is_token = tokens::is_token(secret) && self.accepts_tokens();
        let max_bytes = if is_token { tokens::MAX_TOKEN_BYTES } else { MAX_SECRET_BYTES };
        if secret.len() > max_bytes {
            return Err(failure::wrong_credentials());
        }
        if is_token {
            return self.log_in_with_token(transport, name, secret);
        }
        let policy = self.policy();
        let credentials = policy.users.get(name).map_or_default(|user| &user.credentials[..]);
        let caller = |credential: &Credential| {
            transport.authenticated_caller(name.to_owned(), credential.clone(), None)
        };
        let digest = Sha256::digest(secret);
        let has_digest = |credential: &&Credential| match &credential.kind {
            Some(Kind::TokenSha256(hash)) => bool::from(digest.as_slice().ct_eq(hash)),
            _ => false,
        };
        if let Some(credential) = credentials.iter().find(has_digest) {
            return Ok(caller(credential));
        }
        // A host usually has all IPv6 addresses of a /64 network.
        let network = transport.client.map(|client| match client {
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
            v4 @ IpAddr::V4(_) => v4,
        });
        let passwords = credentials.iter().filter_map(|credential| match &credential.kind {
            Some(Kind::PasswordArgon2id(hash)) => Some((credential, hash, self.password_key(secret, hash))),
            _ => None,
        });
        let mut passwords: Vec<_> = passwords.collect();
        // A password from another network counts too. Otherwise a client could guess at any rate.
        let is_new = {
            let checks = self.passwords.lock();
            passwords.sort_by_key(|(_, _, key)| !checks.contains_key(&(*key, None)));
            passwords.first().is_none_or(|(_, _, key)| !checks.contains_key(&(*key, network)))
        };
        if is_new {
            let taken = self.logins.take(network, MAX_LOGIN_RATE, 1, clock::now());
            let message = "too many logins from this address: try again later";
            taken.map_err(|_| Failure::new(Reason::TooManyLogins, message))?;
        }
        for (credential, hash, key) in passwords {
            if self.check_password(key, network, secret, hash).await? {
                return Ok(caller(credential));
            }
        }
        Err(failure::wrong_credentials())
    }

    /// Any number of tokens may be checked, because that takes less time than a TLS handshake.
    fn log_in_with_token(&self, transport: &Transport, name: &str, token: &str) -> Result<Caller, Failure> {
        let rejected = |message: String| Failure::new(Reason::Unauthenticated, message);
        let token = self.tokens.verify(token, self.wall_clock.now_ms());
        let token = token.map_err(|error| rejected(error.to_string()))?;
        let credential = Credential { kind: Some(Kind::ServiceAccount(token.subject.clone())) };
        let user = self.identities.read().get(&credential).cloned();
        let Some(user) = user.filter(|user| name.is_empty() || user == name) else {
            let message = "the token is valid, but its ServiceAccount does not belong to this user";
            return Err(rejected(message.to_owned()));
        };
        Ok(transport.authenticated_caller(user, credential, Some(token.expires_ms)))
    }

    /// Checks a password once for all clients that log in with it at the same time.
    async fn check_password(
        &self,
        key: [u8; 32],
        network: Option<IpAddr>,
        password: &str,
        hash: &str,
    ) -> Result<bool, Failure> {
        let check = {
            let mut checks = self.passwords.lock();
            if checks.len() >= MAX_PASSWORDS {
                checks.retain(|_, check| check.get() == Some(&true));
            }
            if checks.len() >= MAX_PASSWORDS {
                checks.clear();
            }
            let check = Arc::clone(checks.entry((key, None)).or_default());
            checks.insert((key, network), Arc::clone(&check));
            check
        };
        let result = check.get_or_try_init(|| self.verify_password(password, hash)).await.copied();
        if result != Ok(true) {
            let mut checks = self.passwords.lock();
            checks.remove(&(key, None));
            checks.remove(&(key, network));
        }
        result
    }

    async fn verify_password(&self, password: &str, hash: &str) -> Result<bool, Failure> {
        let busy =
            |_| Failure::new(Reason::TooManyLogins, "too many passwords are being checked: try again later");
        let _place = self.password_queue.try_acquire().map_err(busy)?;
        let Ok(permit) = Arc::clone(&self.password_checks).acquire_owned().await else { return Ok(false) };
        let holder = UserId::ANONYMOUS.holder(Purpose::Logins);
        let memory = self.password_memory.reserve(holder, PASSWORD_CHECK_BYTES).await;
        let password = password.to_owned();
        let hash = hash.to_owned();
        let is_correct = threads::blocking(move || {
            // The check continues if the client disconnects, so it must keep its permit.
            let _permit = permit;
            let _memory = memory;
            PasswordHash::new(&hash)
                .is_ok_and(|hash| Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
        });
        Ok(is_correct.await)
    }

    /// The key of a password in `passwords`.
    fn password_key(&self, password: &str, hash: &str) -> [u8; 32] {
        let input = [&self.salt[..], hash.as_bytes(), b"\0", password.as_bytes()].concat();
        Sha256::digest(input).into()
    }
}

fn users_not_received() -> Failure {
    failure::not_ready("this node has not received the users of its cluster yet: use another node")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use argon2::PasswordHasher;
    use meta::users::PASSWORD_HASH_PREFIX;
    use proto::Code;
    use proto::v1::User;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_streams_with_the_previous_secret_end_after_a_rotation() {
        let credential = |byte: u8| Credential { kind: Some(Kind::TokenSha256(vec![byte; 32].into())) };
        let access = AccessControl::new(SecurityMode::Required);
        let [previous, newest] = [1, 2].map(|byte| {
            let caller = Transport::new(None).authenticated_caller("ann".to_owned(), credential(byte), None);
            access.until_rotation(&caller)
        });
        let credentials = vec![credential(2), credential(1)];
        let user = User { name: "ann".to_owned(), credentials, ..User::default() };
        let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
        access.update(AccessPolicy { users, ..AccessPolicy::default() });
        let within = PREVIOUS_SECRET_STREAM_DURATION * 2;
        assert!(tokio::time::timeout(within, previous).await.is_ok());
        assert!(tokio::time::timeout(within, newest).await.is_err());
    }

    #[tokio::test]
    async fn a_token_and_a_password_authenticate_until_they_are_revoked() {
        let hash = Argon2::default().hash_password(b"long password").unwrap().to_string();
        assert!(hash.starts_with(PASSWORD_HASH_PREFIX), "clients hash with the default cost: {hash}");
        let token = Sha256::digest("token").to_vec().into();
        let credentials = [Kind::TokenSha256(token), Kind::PasswordArgon2id(hash)];
        let credentials = credentials.map(|kind| Credential { kind: Some(kind) }).to_vec();
        let user = User { name: "ann".to_owned(), credentials, ..User::default() };
        let local = Transport::new(None);
        let access = AccessControl::new(SecurityMode::Required);
        let early = access.authenticate(Protocol::Grpc, &local, "ann", "token").await.unwrap_err();
        assert_eq!(early.status_code(), Code::Unavailable, "the users are not known yet");
        let early = access.wait_for_rights_of(&Caller::Anonymous, clock::now()).await.unwrap_err();
        assert_eq!(early.status_code(), Code::Unavailable, "the mode of the cluster is not known yet");
        let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
        access.update(AccessPolicy { mode: SecurityMode::Required, users, ..AccessPolicy::default() });
        assert!(access.knows_rights_of(&Caller::Anonymous));

        let logins = (0..100).map(|_| access.authenticate(Protocol::Grpc, &local, "ann", "long password"));
        let callers = futures::future::join_all(logins).await;
        assert!(callers.iter().all(Result::is_ok), "clients that connect together share one check");
        for secret in ["token", "long password"] {
            let caller = access.authenticate(Protocol::Grpc, &local, "ann", secret).await.unwrap();
            assert_eq!(access.policy().check(&caller, Action::Inspect), Ok(()));
        }
        for (name, secret) in [("ann", "wrong"), ("bob", "token"), ("ann", "")] {
            let result = access.authenticate(Protocol::Grpc, &local, name, secret).await;
            assert_eq!(result, Err(failure::wrong_credentials()));
        }
        let guesser = Some(IpAddr::from([127, 0, 0, 2]));
        access.logins.take(guesser, MAX_LOGIN_RATE, u32::from(u16::MAX), clock::now()).unwrap();
        let guess =
            access.authenticate(Protocol::Grpc, &Transport::new(guesser), "ann", "long password").await;
        assert_eq!(
            guess.unwrap_err().reason(),
            Reason::TooManyLogins,
            "a known password is limited elsewhere"
        );
        let remote = Transport::new(Some([10, 0, 0, 1].into()));
        let plain = access.authenticate(Protocol::Grpc, &remote, "ann", "token").await;
        assert_eq!(plain, Err(failure::tls_required()));
        remote.set_encrypted();
        let caller = access.authenticate(Protocol::Grpc, &remote, "ann", "token").await.unwrap();
        access.update(AccessPolicy { mode: SecurityMode::Required, ..AccessPolicy::default() });
        assert!(access.policy().check(&caller, Action::Inspect).is_err());
    }

    /// Access control with a user that has a token, and a password that no test checks.
    fn access_with_ann() -> Arc<AccessControl> {
        let password = format!("{PASSWORD_HASH_PREFIX}MDEyMzQ1Njc4OWFiY2RlZg$aGFzaA");
        let kinds =
            [Kind::TokenSha256(Sha256::digest("token").to_vec().into()), Kind::PasswordArgon2id(password)];
        let credentials = kinds.map(|kind| Credential { kind: Some(kind) }).to_vec();
        let user = User { name: "ann".to_owned(), credentials, ..User::default() };
        let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
        let access = AccessControl::new(SecurityMode::Open);
        access.update(AccessPolicy { users, ..AccessPolicy::default() });
        access
    }

    #[tokio::test(start_paused = true)]
    async fn many_wrong_logins_do_not_lock_out_others() {
        let access = access_with_ann();
        let [attacker, other] = [1, 2].map(|host| Transport::new(Some([10, 0, 0, host].into())));
        let log_in = async |client: &Transport, name: &str, secret: &str| {
            let result = access.authenticate(Protocol::Redis, client, name, secret).await;
            result.map(drop).map_err(|failure| failure.status_code())
        };
        let mut wrong = 0;
        for _ in 0..10_000 {
            match log_in(&attacker, "bob", "wrong").await {
                Err(Code::Unauthenticated) => wrong += 1,
                result => assert_eq!(result, Err(Code::Unavailable)),
            }
        }
        assert_eq!(wrong, MAX_LOGIN_RATE);
        assert_eq!(log_in(&attacker, "ann", "token").await, Ok(()), "a client behind the same address");
        assert_eq!(log_in(&other, "bob", "wrong").await, Err(Code::Unauthenticated));

        let _queue = access.password_queue.acquire_many(MAX_QUEUED_PASSWORDS as u32).await.unwrap();
        assert_eq!(log_in(&other, "ann", "wrong").await, Err(Code::Unavailable), "the queue is full");
        assert_eq!(log_in(&other, "ann", "token").await, Ok(()));
    }
}
