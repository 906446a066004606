//! The subcommands of CLIENT for client-side caching, and the sending of invalidations.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use redis_commands::Error;
use redis_commands::arguments::{is, rest, word};
use redis_commands::reply::{Reply, Version};
use runtime::security::access::Action;

use super::Session;
use crate::resp::clients::Client;
use crate::resp::errors::CommandError;
use crate::resp::reply_writer::{ConnectionError, ReplyWriter};
use crate::resp::tracking::{Mode, Options, Tracking};

impl Session {
    /// CLIENT TRACKING ON|OFF [option ...]
    pub(super) async fn set_tracking(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        if is(word(words, 2), "OFF") {
            self.end_tracking();
            return Ok(Reply::OK);
        }
        if !is(word(words, 2), "ON") {
            return Err(Error::syntax().into());
        }
        self.server.operations.admit(Action::Inspect)?;
        let options = Options::parse(rest(words, 3), self.server.operations.node().config.max_key_bytes)?;
        let id = self.registration.client.id;
        let redirect_id = options.redirect;
        let redirect =
            redirect_id.filter(|other| *other != id).map(|other| self.find_redirect(other)).transpose()?;
        if let Some(tracking) = &mut self.tracking {
            tracking.extend(options, &self.table)?;
            tracking.redirect = redirect;
        } else {
            let mut tracking = Box::new(Tracking::new(id, self.server.clone(), &self.connection, options));
            tracking.select(&self.table).await?;
            tracking.redirect = redirect;
            self.tracking = Some(tracking);
        }
        self.registration.client.state.lock().redirect = Some(redirect_id.unwrap_or(0));
        Ok(Reply::OK)
    }

    fn end_tracking(&mut self) {
        if let Some(mut tracking) = self.tracking.take() {
            // The client has asked for the end, so it needs no last invalidation.
            tracking.redirect = None;
        }
        self.registration.client.state.lock().redirect = None;
    }

    /// CLIENT CACHING YES|NO
    pub(super) fn set_caching(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        let mode = match word(words, 2) {
            choice if is(choice, "YES") => Mode::OptIn,
            choice if is(choice, "NO") => Mode::OptOut,
            _ => return Err(Error::syntax().into()),
        };
        let Some(tracking) = self.tracking.as_mut().filter(|tracking| tracking.options.mode == mode) else {
            return Err(CommandError::new(
                "CLIENT CACHING YES needs tracking in OPTIN mode, and NO in OPTOUT mode",
            ));
        };
        tracking.is_caching_given = true;
        Ok(Reply::OK)
    }

    /// CLIENT GETREDIR
    pub(super) fn redirect_reply(&self) -> Reply {
        self.registration.client.state.lock().redirect.map_or(Reply::Integer(-1), Reply::length)
    }

    /// CLIENT TRACKINGINFO
    pub(super) fn tracking_info(&self) -> Reply {
        let flags = self.tracking.as_deref().map_or_else(|| vec![Reply::bulk("off")], Tracking::flags);
        let prefixes = self.tracking.iter().flat_map(|tracking| &tracking.options.prefixes);
        Reply::Map(vec![
            (Reply::bulk("flags"), Reply::Set(flags)),
            (Reply::bulk("redirect"), self.redirect_reply()),
            (Reply::bulk("prefixes"), Reply::Array(prefixes.cloned().map(Reply::Bulk).collect())),
        ])
    }

    /// Whether the command or transaction after a CLIENT CACHING has arrived.
    pub(crate) fn must_end_caching(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.is_caching_given)
            && self.queue.is_none()
            && self.current_command() != Some("client")
    }

    /// Executes that command, and ends the effect of CLIENT CACHING.
    pub(crate) async fn end_caching(&mut self, out: &mut ReplyWriter<'_>) -> Result<(), ConnectionError> {
        self.execute_batch(out).await?;
        if let Some(tracking) = &mut self.tracking {
            tracking.is_caching_given = false;
        }
        Ok(())
    }

    pub(crate) fn is_tracking(&self) -> bool {
        self.tracking.is_some()
    }

    /// Encodes the invalidations that are due, or redirects them. They must follow the replies of all reads so far.
    pub(crate) fn write_invalidations(&mut self, out: &mut BytesMut) {
        // A redirected one would overtake the replies in the buffer.
        let Some(tracking) =
            self.tracking.as_ref().filter(|tracking| tracking.redirect.is_none() || out.is_empty())
        else {
            return;
        };
        let Ok(invalidations) = tracking.take() else {
            tracking.redirect.iter().for_each(|client| client.kill.cancel());
            self.closing = true;
            return;
        };
        for invalidation in invalidations {
            if let Some(client) = &tracking.redirect {
                client.invalidate(invalidation);
            } else if self.version == Version::Resp3 || self.has_subscriptions() {
                invalidation.into_reply(self.version).write(self.version, out);
            }
        }
    }

    fn find_redirect(&self, id: u64) -> Result<Arc<Client>, CommandError> {
        let user = self.server.operations.caller().user_name();
        let Some(client) =
            self.server.shared.clients.find(id).filter(|client| client.state.lock().user == user)
        else {
            return Err(CommandError::new(
                "The client ID you want redirect to does not exist on this node, for this user",
            ));
        };
        let state = client.state.lock().clone();
        if state.version == 3 && state.subscriptions == [0; 3] {
            return Err(CommandError::new(
                "The client you want redirect to must subscribe to a channel first",
            ));
        }
        Ok(client)
    }
}
