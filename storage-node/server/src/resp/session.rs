//! The session of a connection: its state, and the execution of its requests.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use internal::WatchedKey;
use proto::v1::Failure;
use redis_commands::Error;
use redis_commands::arguments::{integer, is, quoted, word};
use redis_commands::reply::{Reply, Version};
use redis_commands::spec::unknown_command;
use runtime::seams::clock;
use runtime::security::access::Caller;
use safety_rules::Rule;
use state_machine::access::AccessPolicy;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::transaction_commands::Queue;
use super::clients::Registration;
use super::command_batch::CommandBatch;
use super::command_recorder::CommandRecorder;
use super::command_table::{self, CommandEntry, ConnectionCommand};
use super::errors::CommandError;
use super::parse::Request;
use super::reply_writer::{ConnectionError, ReplyWriter};
use super::retry::{COMMAND_TIMEOUT, Retries};
use super::subscriptions::Subscriptions;
use super::tracking::Tracking;
use super::{
    DEFAULT_TABLE, RespServer, cluster, command_statistics, config, databases, info, script_commands,
    server_commands, slow_log, table_commands,
};
use crate::connection_memory::ConnectionMemory;
use crate::connections::ClientConnection;

mod authentication;
mod key_commands;
mod recording;
mod subscription_commands;
mod tracking_commands;
mod transaction_commands;

/// The replies that a client receives, as set by CLIENT REPLY.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    /// All replies.
    On,
    /// No replies.
    Off,
    /// All replies except the next one.
    SkipNext,
}

/// The state of a connection.
pub(crate) struct Session {
    /// The server that accepted the connection.
    pub server: RespServer,
    registration: Registration,
    connection: Arc<ClientConnection>,
    memory: ConnectionMemory,
    policy: watch::Receiver<Arc<AccessPolicy>>,
    /// Whether the caller may use this node under the last policy seen.
    is_permitted: bool,
    version: Version,
    table: Arc<str>,
    reply_mode: ReplyMode,
    queue: Option<Queue>,
    watched: Vec<WatchedKey>,
    /// Whether a WATCH has failed. Clients ignore its reply, so the next EXEC must not commit unchecked.
    has_failed_watch: bool,
    batch: CommandBatch,
    subscriptions: Subscriptions,
    tracking: Option<Box<Tracking>>,
    recorder: CommandRecorder,
    closing: bool,
    /// Cancelled when the node shuts down.
    stop: CancellationToken,
}

impl Session {
    /// The session of a new connection.
    pub(crate) fn new(
        server: RespServer,
        registration: Registration,
        memory: ConnectionMemory,
        stop: CancellationToken,
    ) -> Self {
        Self {
            policy: server.operations.node().access.changes(),
            recorder: CommandRecorder::new(server.operations.node(), DEFAULT_TABLE, ""),
            server,
            registration,
            connection: Arc::clone(memory.client()),
            memory,
            is_permitted: false,
            version: Version::default(),
            table: DEFAULT_TABLE.into(),
            reply_mode: ReplyMode::On,
            queue: None,
            watched: Vec::new(),
            has_failed_watch: false,
            batch: CommandBatch::default(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            closing: false,
            stop,
        }
    }

    /// Whether the connection must be closed.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing
    }

    /// The selected table.
    pub(crate) fn table(&self) -> &str {
        &self.table
    }

    /// The memory of queued commands, watched keys and subscriptions.
    pub(crate) fn held_bytes(&self) -> usize {
        let watched: usize =
            self.watched.iter().map(|watched| watched.key.len() + size_of::<WatchedKey>()).sum();
        let tracking = self.tracking.as_deref().map_or(0, Tracking::held_bytes);
        watched
            + tracking
            + self.subscriptions.held_bytes()
            + self.queue.as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Executes a request, or adds it to the current batch.
    pub(crate) async fn handle(
        &mut self,
        words: Request,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), ConnectionError> {
        let found = words.first().and_then(command_table::find);
        self.record_command(found);
        let connection_command = found.and_then(CommandEntry::on_connection);
        if found.is_some() && !connection_command.is_some_and(ConnectionCommand::is_allowed_without_access) {
            if let Err(error) = self.check_access() {
                return self.refuse(error, out).await;
            }
            let operations = &self.server.operations;
            if self.connection.record_request(&operations.node().access, operations.caller()).is_err() {
                let error = self.reject_connection();
                return self.refuse(error, out).await;
            }
        }
        let reply = match (found, found.and_then(|found| found.spec().check_arity(&words).err())) {
            // Close the connection on an HTTP request. A malicious web page can make a browser send
            // one, and its body would be executed as commands.
            (None, _) if words.first().is_some_and(|name| is(name, "POST") || is(name, "Host:")) => {
                Box::pin(self.execute_batch(out)).await?;
                self.closing = true;
                return Ok(());
            }
            (None, _) => self.reject(unknown_command(&words).into()),
            (Some(found), Some(error)) => server_commands::help(&found.spec(), &words)
                .filter(|_| self.queue.is_none())
                .unwrap_or_else(|| self.reject_arity(connection_command, error.into())),
            (Some(found), None)
                if self.is_limited_to_subscriptions()
                    && !connection_command.is_some_and(ConnectionCommand::is_allowed_with_subscriptions) =>
            {
                let name = found.spec().name;
                Reply::err(format!(
                    "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                     allowed in this context"
                ))
            }
            (Some(found), None)
                if self.queue.is_some()
                    && !connection_command.is_some_and(ConnectionCommand::is_never_queued) =>
            {
                match self.enqueue(found, &words) {
                    Ok(reply) => reply,
                    Err(error) => return self.refuse(error, out).await,
                }
            }
            (Some(CommandEntry::Keys(command)), None) => return self.run_on_keys(command, words, out).await,
            (Some(CommandEntry::Connection(command)), None) => {
                Box::pin(self.execute_batch(out)).await?;
                let held = self.held_bytes();
                let running = Box::pin(self.run_on_connection(command.name, command.handler, &words));
                let reply = out.run_command(running).await?;
                out.replace_held_bytes(held, self.held_bytes());
                let Some(reply) = reply else { return Ok(()) };
                reply
            }
        };
        self.write_reply(reply, out.bytes);
        Ok(())
    }

    /// Ends a command that has failed its checks. The commands before it run, even if the connection must close.
    async fn refuse(
        &mut self,
        error: CommandError,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), ConnectionError> {
        match error.into_reply() {
            Ok(reply) => {
                let reply = self.reject(reply);
                self.write_reply(reply, out.bytes);
                Ok(())
            }
            Err(failure) => Box::pin(self.execute_batch(out)).await.and(Err(failure.into())),
        }
    }

    fn write_reply(&mut self, reply: Reply, out: &mut BytesMut) {
        // CLIENT REPLY does not suppress the confirmations of subscriptions.
        if self.reply_mode != ReplyMode::On && matches!(reply, Reply::Each(_) | Reply::Push(_)) {
            reply.write(self.version, out);
        }
        match self.reply_mode {
            ReplyMode::On if self.batch.is_empty() => reply.write(self.version, out),
            ReplyMode::On => self.batch.push_reply(reply),
            ReplyMode::Off => {}
            ReplyMode::SkipNext => self.reply_mode = ReplyMode::On,
        }
    }

    /// Rejects a command with a wrong number of arguments. An EXEC also aborts its transaction, as
    /// in Redis.
    fn reject_arity(&mut self, connection_command: Option<ConnectionCommand>, error: Reply) -> Reply {
        match (connection_command, &error) {
            (Some(ConnectionCommand::Exec), Reply::Error(message)) => {
                self.queue = None;
                self.registration.client.state.lock().queued = None;
                self.forget_watched();
                let why = message.trim_start_matches("ERR ");
                Reply::Error(format!("EXECABORT Transaction discarded because of: {why}"))
            }
            _ => self.reject(error),
        }
    }

    /// Returns an error reply. Inside MULTI, the transaction fails.
    fn reject(&mut self, reply: Reply) -> Reply {
        if let Some(command) = self.current_command() {
            self.recorder.record_rejected(command);
        }
        if let Some(queue) = &mut self.queue {
            queue.failed = true;
        }
        reply
    }

    /// Executes a command that the connection handles itself. Returns `None` if there is no reply.
    async fn run_on_connection(
        &mut self,
        name: &'static str,
        connection_command: ConnectionCommand,
        words: &[Bytes],
    ) -> Result<Option<Reply>, Box<Failure>> {
        let began = clock::now();
        let mut retries = Retries::new(COMMAND_TIMEOUT);
        let reply = loop {
            let error = match self.execute_connection_command(connection_command, words).await {
                Ok(reply) => break reply,
                Err(error) => error,
            };
            if let Err(error) = retries.wait(&self.server.operations, error).await {
                break Some(error.into_reply()?);
            }
        };
        self.record_reply(
            name,
            connection_command,
            words,
            began.elapsed(),
            reply.as_ref().unwrap_or(&Reply::OK),
        );
        Ok(reply)
    }

    /// One attempt. After a transient error, the session must be unchanged.
    async fn execute_connection_command(
        &mut self,
        connection_command: ConnectionCommand,
        words: &[Bytes],
    ) -> Result<Option<Reply>, CommandError> {
        let server = &self.server;
        if connection_command.is_report() {
            server.operations.node().pacer.wait_for_turn().await;
        }
        let reply = match connection_command {
            ConnectionCommand::Ping if self.is_limited_to_subscriptions() => {
                server_commands::ping(words)?;
                Reply::Array(vec![
                    Reply::bulk("pong"),
                    Reply::Bulk(words.get(1).cloned().unwrap_or_default()),
                ])
            }
            ConnectionCommand::Ping => server_commands::ping(words)?,
            ConnectionCommand::Subscribe(kind) => Box::pin(self.subscribe(words, kind)).await?,
            ConnectionCommand::Unsubscribe(kind) => self.unsubscribe(words, kind).await?,
            ConnectionCommand::Publish(kind) => self.publish(word(words, 1), word(words, 2), kind).await?,
            ConnectionCommand::PubSub => self.pubsub(words).await?,
            ConnectionCommand::Script => script_commands::script(server, &self.table, words).await?,
            ConnectionCommand::Echo => Reply::Bulk(words.get(1).cloned().unwrap_or_default()),
            ConnectionCommand::Time => server_commands::time(),
            ConnectionCommand::Role => {
                Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())])
            }
            ConnectionCommand::Acl => self.who_am_i(),
            ConnectionCommand::Auth => self.auth(words).await?,
            ConnectionCommand::Ignored => Reply::OK,
            ConnectionCommand::Command => server_commands::command(words)?,
            ConnectionCommand::Config => Box::pin(config::execute(server, words)).await?,
            ConnectionCommand::SlowLog => Box::pin(slow_log::execute(server, words)).await?,
            ConnectionCommand::Latency => command_statistics::latency(server, words),
            ConnectionCommand::Info => info::info(server, words).await,
            ConnectionCommand::Cluster => cluster::execute(server, words).await?,
            ConnectionCommand::Wait => server_commands::wait(server, &self.table, words).await?,
            ConnectionCommand::Scan => table_commands::scan(server, &self.table, words).await?,
            ConnectionCommand::Keys => table_commands::keys(server, &self.table, words, &self.memory).await?,
            ConnectionCommand::RandomKey => table_commands::random_key(server, &self.table).await?,
            ConnectionCommand::DbSize => table_commands::count(server, &self.table).await?,
            ConnectionCommand::FlushDb => table_commands::clear(server, &self.table, words).await?,
            ConnectionCommand::FlushAll => Box::pin(table_commands::clear_databases(server, words)).await?,
            ConnectionCommand::Client => return self.client(words).await,
            ConnectionCommand::Hello => self.hello(words).await?,
            ConnectionCommand::Select => self.select(words).await?,
            ConnectionCommand::Reset => self.reset(),
            ConnectionCommand::Quit => {
                self.closing = true;
                Reply::OK
            }
            ConnectionCommand::Watch => self.watch(words).await?,
            ConnectionCommand::Unwatch => {
                self.forget_watched();
                Reply::OK
            }
            ConnectionCommand::Multi => self.multi()?,
            ConnectionCommand::Discard => self.discard()?,
            ConnectionCommand::Exec => self.exec().await?,
        };
        Ok(Some(reply))
    }

    async fn hello(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        let mut options = words.iter().skip(1);
        let mut version = self.version;
        if let Some(requested) = options.next() {
            version = match &requested[..] {
                b"2" => Version::Resp2,
                b"3" => Version::Resp3,
                other if integer(other).is_ok() => {
                    return Err(CommandError::with_code("NOPROTO unsupported protocol version".to_owned()));
                }
                _ => return Err(CommandError::new("Protocol version is not an integer or out of range")),
            };
        }
        let mut name = None;
        let mut credentials = None;
        while let Some(option) = options.next() {
            if is(option, "SETNAME") {
                name = Some(server_commands::client_name(options.next().ok_or_else(Error::syntax)?)?);
            } else if is(option, "AUTH") {
                credentials = Some(options.next().zip(options.next()).ok_or_else(Error::syntax)?);
            } else {
                let option = quoted(option);
                return Err(CommandError::new(format!("Syntax error in HELLO option '{option}'")));
            }
        }
        if let Some((user, secret)) = credentials {
            self.log_in(user, secret).await?;
        } else if let Err(error) = self.check_access() {
            let CommandError::Reply(_) = error else { return Err(error) };
            return Err(CommandError::with_code(
                "NOAUTH HELLO must be called with the client already authenticated, or with AUTH <user> <secret>"
                    .to_owned(),
            ));
        }
        self.version = version;
        if let Some(name) = name {
            self.registration.client.presence.set_name(name);
            self.update_recorder();
        }
        let mut state = self.registration.client.state.lock();
        state.version = if version == Version::Resp3 { 3 } else { 2 };
        Ok(server_commands::hello(state.version, self.registration.client.id, self.server.redirects()))
    }

    async fn select(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        // No table has a name that this shortens.
        let name = databases::table_of(&quoted(word(words, 1))).to_owned();
        if name[..] != self.table[..] && !self.watched.is_empty() {
            return Err(CommandError::new(
                "SELECT of another table is not allowed while keys are watched: UNWATCH first",
            ));
        }
        if name != DEFAULT_TABLE {
            if self.server.redirects() {
                return Err(CommandError::new("SELECT is not allowed in cluster mode"));
            }
            match databases::find_or_create(&self.server, &name).await.map_err(CommandError::from) {
                Ok(()) => {}
                // Libraries do not expect this error, and would continue in the previous table.
                Err(error @ CommandError::Reply(_)) if placement::TableName::is_created_on_demand(&name) => {
                    self.closing = true;
                    return Err(error);
                }
                Err(CommandError::Reply(_)) if integer(name.as_bytes()).is_ok() => {
                    return Err(CommandError::new("DB index is out of range"));
                }
                Err(error) => return Err(error.under_rule(Rule::FailedSelectClosesConnection)),
            }
        }
        if let Some(tracking) = &self.tracking {
            // The client must not continue in the previous table.
            let prepared = tracking.select(&name).await.map_err(CommandError::from);
            self.closing |= matches!(prepared, Err(CommandError::Reply(_)));
            prepared?;
        }
        self.registration.client.state.lock().table.clone_from(&name);
        self.table = name.into();
        self.update_recorder();
        Ok(Reply::OK)
    }

    /// Returns to the state of a new connection.
    pub(crate) fn reset(&mut self) -> Reply {
        self.queue = None;
        self.forget_watched();
        self.forget_subscriptions();
        self.set_caller(Caller::Anonymous);
        self.version = Version::default();
        self.reply_mode = ReplyMode::On;
        self.table = DEFAULT_TABLE.into();
        self.tracking = None;
        self.registration.client.presence.set_name(String::new());
        self.update_recorder();
        let mut state = self.registration.client.state.lock();
        state.queued = None;
        state.redirect = None;
        state.version = 2;
        DEFAULT_TABLE.clone_into(&mut state.table);
        Reply::Status("RESET")
    }

    async fn client(&mut self, words: &[Bytes]) -> Result<Option<Reply>, CommandError> {
        if is(word(words, 1), "REPLY") {
            let mode = word(words, 2);
            self.reply_mode = match () {
                () if is(mode, "ON") => ReplyMode::On,
                () if is(mode, "OFF") => ReplyMode::Off,
                // CLIENT REPLY SKIP has no reply itself. Returning `None` bypasses `write_reply`,
                // so the skip applies to the next command.
                () if is(mode, "SKIP") => {
                    if self.reply_mode == ReplyMode::On {
                        self.reply_mode = ReplyMode::SkipNext;
                    }
                    return Ok(None);
                }
                () => return Err(Error::syntax().into()),
            };
            return Ok((self.reply_mode == ReplyMode::On).then_some(Reply::OK));
        }
        let subcommand = word(words, 1);
        let reply = match () {
            () if is(subcommand, "TRACKING") => self.set_tracking(words).await?,
            () if is(subcommand, "CACHING") => self.set_caching(words)?,
            () if is(subcommand, "GETREDIR") => self.redirect_reply(),
            () if is(subcommand, "TRACKINGINFO") => self.tracking_info(),
            () => server_commands::client(&self.server, &self.registration.client, words).await?,
        };
        if is(subcommand, "SETNAME") || is(subcommand, "SETINFO") {
            self.update_recorder();
        }
        Ok(Some(reply))
    }
}
