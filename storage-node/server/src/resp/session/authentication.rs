//! Authentication: AUTH, HELLO with AUTH, and ACL WHOAMI.

use bytes::Bytes;
use proto::failure;
use proto::v1::{Failure, Reason};
use redis_commands::Error;
use redis_commands::arguments::is;
use redis_commands::reply::Reply;
use runtime::security::access::{Action, Caller};

use super::Session;
use crate::resp::DEFAULT_USER;
use crate::resp::errors::CommandError;

impl Session {
    /// Whether the caller may use this node. This refuses no command, so the audit log gets no line.
    pub(crate) fn has_access(&mut self) -> bool {
        self.identify().is_ok() && self.check_policy().is_ok()
    }

    /// Checks whether the caller of a command may use this node. Other rights are checked by the router.
    pub(super) fn check_access(&mut self) -> Result<(), CommandError> {
        self.identify()?;
        self.check_policy().map_err(|failure| {
            let operations = &self.server.operations;
            let client = self.connection.transport.client();
            operations.node().access.record_refusal(
                self.connection.protocol,
                client,
                operations.caller(),
                &failure,
            );
            failure.into()
        })
    }

    /// Authenticates an anonymous client by its certificate.
    fn identify(&mut self) -> Result<(), Failure> {
        // The certificate is known with the first command, but not yet when the connection is accepted.
        let is_unidentified = self.connection.transport.has_certificate()
            && matches!(self.server.operations.caller(), Caller::Anonymous);
        if is_unidentified {
            let access = &self.server.operations.node().access;
            let caller = access.caller_without_secret(&self.connection.transport);
            self.set_caller(caller?);
        }
        Ok(())
    }

    /// A permission is valid until the access policy or the caller changes.
    fn check_policy(&mut self) -> Result<(), Failure> {
        if self.is_permitted && !self.policy.has_changed().unwrap_or_default() {
            return Ok(());
        }
        let caller = self.server.operations.caller();
        let checked = self.connection.check_policy(&self.policy.borrow_and_update(), caller);
        self.is_permitted = checked.is_ok();
        checked
    }

    /// AUTH [name] secret
    pub(super) async fn auth(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        match words {
            [_, _] if self.needs_no_password() => {
                return Err(CommandError::new(
                    "AUTH <password> called without any password configured for the default user. \
                     Are you sure your configuration is correct?",
                ));
            }
            [_, secret] => self.log_in(DEFAULT_USER.as_bytes(), secret).await?,
            [_, name, secret] => self.log_in(name, secret).await?,
            _ => return Err(Error::syntax().into()),
        }
        Ok(Reply::OK)
    }

    /// Authenticates the client. On an error it remains who it was.
    pub(super) async fn log_in(&mut self, name: &[u8], secret: &[u8]) -> Result<(), CommandError> {
        let caller = match (std::str::from_utf8(name), std::str::from_utf8(secret)) {
            // Some clients always send a name and a password.
            _ if is(name, DEFAULT_USER) && self.needs_no_password() => Ok(Caller::Anonymous),
            (Ok(name), Ok(secret)) => {
                let access = &self.server.operations.node().access;
                let connection = &self.connection;
                access.authenticate(connection.protocol, &connection.transport, name, secret).await
            }
            _ => Err(failure::wrong_credentials()),
        };
        let caller = caller.map_err(|failure| match failure.reason() {
            Reason::Unauthenticated => CommandError::with_code(format!("WRONGPASS {}", failure.message)),
            _ => failure.into(),
        })?;
        let recorded = self.connection.record_request(&self.server.operations.node().access, &caller);
        recorded.map_err(|_| self.reject_connection())?;
        self.set_caller(caller);
        Ok(())
    }

    /// Ends the session of a user with too many connections, as Redis does.
    pub(super) fn reject_connection(&mut self) -> CommandError {
        self.closing = true;
        CommandError::with_code("ERR max number of clients reached".to_owned())
    }

    pub(super) fn set_caller(&mut self, caller: Caller) {
        // The watches of keyspace notifications have the rights of the caller that started them.
        let is_other_user = caller.user_name() != self.server.operations.caller().user_name();
        self.closing |= is_other_user && self.subscriptions.notifier.is_some();
        caller.user_name().clone_into(&mut self.registration.client.state.lock().user);
        self.server.operations = self.server.operations.with_caller(caller);
        self.is_permitted = false;
        if let Some(tracking) = &mut self.tracking {
            tracking.set_server(self.server.clone());
        }
    }

    /// ACL WHOAMI
    pub(super) fn who_am_i(&self) -> Reply {
        match self.server.operations.caller() {
            Caller::User(login) => Reply::bulk(login.name.clone()),
            Caller::Anonymous | Caller::System => Reply::bulk(DEFAULT_USER),
        }
    }

    /// Whether the user `default` has no password, as in a new Redis: anonymous clients have all
    /// rights, and no user has this name.
    fn needs_no_password(&self) -> bool {
        let policy = self.policy.borrow();
        policy.check(&Caller::Anonymous, Action::Inspect).is_ok() && !policy.users.contains_key(DEFAULT_USER)
    }
}
