//! The client of a connection.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;

use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use futures::task::AtomicWaker;
use proto::failure;
use proto::v1::Failure;
use router::ClientPresence;
use router::context::MAX_NAME_CHARACTERS;
use runtime::memory::{Holder, Purpose, UserId};
use runtime::observability::Protocol;
use runtime::seams::clock;
use runtime::seams::network::Socket;
use runtime::security::access::{AccessControl, Action, Caller, Transport};
use runtime::security::tls::{ServerStream, Tls};
use state_machine::access::{AccessPolicy, SecurityMode};
use tokio::time::Instant;

use super::Connections;

#[derive(Debug)]
pub struct ClientConnection {
    pub(crate) protocol: Protocol,
    /// Its address and its name.
    pub(crate) presence: ClientPresence,
    has_user_agent: AtomicBool,
    /// Whether others can read the secrets that the client sends.
    pub(crate) transport: Arc<Transport>,
    /// Whether a new client may replace this one until it has authenticated.
    pub(super) must_authenticate: bool,
    pub(super) accepted_at: Instant,
    /// The first user that has made a request. The connection and its memory count for it.
    user: OnceLock<UserId>,
    /// Its listeners and its ID, once it is admitted.
    pub(super) admitted: OnceLock<(Weak<Connections>, u64)>,
    /// Whether a request had access.
    has_made_request: AtomicBool,
    /// Whether it has released no memory since the last search for such clients.
    pub(super) is_stalled: AtomicBool,
    pub(super) is_replaced: AtomicBool,
    /// Wakes the task of the connection after it was replaced.
    replaced: AtomicWaker,
}

impl ClientConnection {
    /// Accepts a connection over TCP, with or without TLS.
    pub(crate) fn accept(
        protocol: Protocol,
        stream: Box<dyn Socket>,
        tls: &Arc<Tls>,
    ) -> (ServerStream, Arc<Self>) {
        let address = stream.peer_addr().map_or_default(|address| address.to_string());
        let must_authenticate = tls.access().policy().mode == SecurityMode::Required;
        let stream = tls.accept(stream);
        let client = Self::new(protocol, address, Arc::clone(stream.transport()), must_authenticate);
        (stream, client)
    }

    /// The client of a new connection to a Unix socket.
    pub fn local(protocol: Protocol) -> Arc<Self> {
        Self::new(protocol, "unix:0".to_owned(), Transport::new(None), false)
    }

    /// The same with a user that needs no login.
    pub(super) fn of_user(protocol: Protocol, user: UserId) -> Arc<Self> {
        let client = Self::local(protocol);
        client.user.get_or_init(|| user);
        client
    }

    pub(super) fn new(
        protocol: Protocol,
        address: String,
        transport: Arc<Transport>,
        must_authenticate: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            protocol,
            presence: ClientPresence::at(address),
            has_user_agent: AtomicBool::new(false),
            transport,
            must_authenticate,
            accepted_at: clock::now(),
            user: OnceLock::new(),
            admitted: OnceLock::new(),
            has_made_request: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            is_replaced: AtomicBool::new(false),
            replaced: AtomicWaker::new(),
        })
    }

    /// Checks whether the caller may use this node over this connection. Security may have become
    /// required after the client had authenticated without TLS.
    pub(crate) fn check_access(
        &self,
        access: &AccessControl,
        policy: &AccessPolicy,
        caller: &Caller,
    ) -> Result<(), Failure> {
        let checked = self.check_policy(policy, caller);
        let client = self.transport.client();
        checked.inspect_err(|failure| access.record_refusal(self.protocol, client, caller, failure))
    }

    /// As [`Self::check_access`], without a line in the audit log.
    pub(crate) fn check_policy(&self, policy: &AccessPolicy, caller: &Caller) -> Result<(), Failure> {
        if policy.requires_client_tls() && !self.transport.is_secure() {
            return Err(failure::tls_required());
        }
        if self.is_replaced.load(Ordering::Relaxed) {
            return Err(failure::not_ready("other clients need the place of this connection"));
        }
        policy.check(caller, Action::Inspect)
    }

    /// Records a request, if its caller has access. From the first one on, no other client replaces
    /// this one. If it is anonymous or not encrypted, and from another machine, the client is reported
    /// as insecure. Fails if the user has too many connections.
    pub(crate) fn record_request(&self, access: &AccessControl, caller: &Caller) -> Result<(), Failure> {
        let is_login = self.user.get().is_none() && *caller != Caller::Anonymous;
        let is_first = is_login || !self.has_made_request.load(Ordering::Relaxed);
        if !is_first || access.policy().check(caller, Action::Inspect).is_err() {
            return Ok(());
        }
        self.assign_slot(UserId::of(caller))?;
        if is_login {
            self.user.get_or_init(|| UserId::of(caller));
        }
        if self.has_made_request.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let is_secure = self.transport.is_secure() && !matches!(caller, Caller::Anonymous);
        if let Some(client) = self.transport.client()
            && !is_secure
            && !self.transport.is_local()
        {
            access.note_insecure(self.protocol, client);
        }
        Ok(())
    }

    fn assign_slot(&self, user: UserId) -> Result<(), Failure> {
        if let Some((all, id)) = self.admitted.get()
            && let Some(all) = all.upgrade()
            && !all.limits.slots.assign(*id, user, self.protocol)
        {
            all.count_rejected();
            return Err(failure::not_ready("the user has its share of max_connections"));
        }
        Ok(())
    }

    pub(crate) fn holder(&self) -> Holder {
        self.user.get().unwrap_or(&UserId::ANONYMOUS).holder(Purpose::Connections(self.protocol))
    }

    /// Whether the client must authenticate, and has not.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.must_authenticate && !self.has_made_request.load(Ordering::Relaxed)
    }

    /// Names the client after the first request of its connection.
    pub(crate) fn record_user_agent(&self, headers: &HeaderMap) {
        if !self.has_user_agent.load(Ordering::Relaxed) {
            self.has_user_agent.store(true, Ordering::Relaxed);
            let user_agent =
                headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
            self.presence.set_name(user_agent.chars().take(MAX_NAME_CHARACTERS).collect());
        }
    }

    /// Runs the task of the connection. It is dropped once other clients need its place or its memory.
    pub(crate) async fn run_until_replaced(self: Arc<Self>, task: impl Future) {
        let replaced = poll_fn(|context| {
            self.replaced.register(context.waker());
            if self.is_replaced.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        });
        tokio::select! {
            biased;
            () = replaced => {}
            _ = task => {}
        }
    }

    /// Closes the connection in favour of others.
    pub(crate) fn replace(&self) {
        self.is_replaced.store(true, Ordering::Release);
        self.replaced.wake();
    }
}
