//! Client sessions: stored responses, so that a retried write is applied only once.
//!
//! A session expires ten minutes after its last use, by the partition's clock. Clients retry a
//! write for at most five minutes. So if a write may have been applied and its response is lost,
//! this is always noticed, and the outcome is reported as unknown. There are two ways to lose a
//! response: its session was dropped because there were too many, or the response was dropped
//! because its session had too many.
//!
//! A first attempt may arrive after the response to its own retry was dropped. So the fact that a
//! write was applied is stored longer than its response.
//!
//! Two processes may share a client id by mistake, for example after a fork. Then one must not get
//! the response to a write of the other. So a write is rejected if its fingerprint shows that its
//! sequence number belongs to another write.
//!
//! The record of a session is written again with each of its writes. So a large response has a record of
//! its own, which is written once.
//!
//! All sessions are in memory. If those of a node need too much, the leaders of its partitions drop
//! the oldest ones with a command, so that all replicas drop the same.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use placement::PartitionId;
use prost::Message;
use proto::MAX_SESSION_RESPONSES;
use proto::v1::{
    Failure, OutcomeUnknown, Reason, Result as OperationResult, Retry, Session, StoredResponse,
    error_detail::Detail,
};

pub use self::pending::PendingSessions;
use crate::engine::Changes;
use crate::keys;

mod pending;

/// A session expires this long after its last use.
pub const SESSION_TTL_MS: u64 = 10 * 60 * 1000;
/// Clients retry a write for at most this long.
pub const MAX_RETRY_AGE_MS: u64 = 5 * 60 * 1000;
const MAX_SESSIONS: usize = 10_000;
/// Limit on the applied writes of which only the fingerprint is stored. Beyond it, the outcome of
/// writes as old as the oldest of them is unknown.
const MAX_APPLIED_WRITES: usize = 4096;
/// Larger responses are not stored, unless a node has numbered the write. A retry then gets an unknown outcome.
const MAX_RESPONSE_BYTES: usize = 1024;
/// Limit on all responses of a session. A node acknowledges them with its next write.
const MAX_SESSION_BYTES: usize = 24 << 20;
/// The approximate memory of a session and of each write in it, without the stored responses.
const SESSION_MEMORY: usize = 600;
const WRITE_MEMORY: usize = 64;

type ClientId = [u8; 16];
/// A write of a client: its sequence number and its position in the batch.
type WriteId = (u64, u32);
/// Stands for several writes with the same number. It counts as equal to any fingerprint.
const AMBIGUOUS_FINGERPRINT: u32 = 0;

/// A replica changes the sessions, and as the leader it also reads them to detect duplicates.
pub type SharedSessions = Arc<Mutex<Sessions>>;

/// The sessions of a partition.
#[derive(Debug, Default)]
pub struct Sessions {
    by_client: HashMap<ClientId, ClientSession>,
    by_use: BTreeSet<(u64, ClientId)>,
    changed: HashSet<ClientId>,
    /// The records of large responses whose sessions were dropped or merged since the last write batch.
    obsolete_records: Vec<(ClientId, WriteId)>,
    memory: usize,
    /// When the most recent session was last used that was dropped early.
    pub watermark_ms: u64,
}

#[derive(Debug, Default)]
struct ClientSession {
    lowest_unacknowledged: u64,
    dropped_up_to: u64,
    last_used_ms: u64,
    /// Stored responses, with the fingerprints of their writes. They are rarely needed, and take
    /// much less memory encoded.
    responses: BTreeMap<WriteId, (u32, Box<[u8]>)>,
    /// The fingerprints of applied writes whose responses were dropped.
    applied: BTreeMap<WriteId, u32>,
    /// The large responses that have a record.
    records: BTreeSet<WriteId>,
    /// The approximate memory, when it was last written.
    memory: usize,
}

/// The client sessions of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionUsage {
    /// Their number.
    pub count: usize,
    /// Their approximate memory.
    pub bytes: usize,
    /// When the last of them expires.
    pub expires_at_ms: u64,
}

/// How to handle a write.
#[derive(Debug, PartialEq)]
pub enum Verdict {
    /// It is new: apply it.
    Apply,
    /// It was applied with this response.
    AlreadyApplied(OperationResult),
    /// It is unknown whether it was applied.
    Unknown(&'static str),
    /// Its sequence number belongs to another write.
    Reused,
}

impl Verdict {
    /// The result of a write that must not be applied. None: it must.
    pub fn into_result(self) -> Option<OperationResult> {
        match self {
            Self::Apply => None,
            Self::AlreadyApplied(answer) => Some(answer),
            Self::Unknown(why) => Some(unknown(why)),
            Self::Reused => Some(reused()),
        }
    }

    fn replay(stored: &[u8]) -> Self {
        OperationResult::decode(stored).map_or(Self::Unknown("its response is damaged"), Self::AlreadyApplied)
    }

    /// Clients never use an acknowledged sequence number again. A late first attempt is rejected as well: its
    /// client has already received the response to a later attempt.
    fn acknowledged(retry: &Retry) -> Self {
        if retry.attempt > 0 {
            Self::Unknown("the client has already acknowledged the response")
        } else {
            Self::Reused
        }
    }
}

impl Sessions {
    /// No sessions, but with the watermark of those that were dropped early.
    pub fn from_watermark(watermark_ms: u64) -> Self {
        Self { watermark_ms, ..Self::default() }
    }

    /// Decides by the client's session how to handle a write.
    pub fn judge(&self, retry: &Retry, clock_ms: u64) -> Verdict {
        let Ok(client) = ClientId::try_from(&retry.client[..]) else { return Verdict::Apply };
        if retry.age_ms > MAX_RETRY_AGE_MS {
            return Verdict::Unknown("it was first sent more than five minutes ago");
        }
        let again = retry.attempt > 0;
        let born_ms = clock_ms.saturating_sub(retry.age_ms);
        let may_be_forgotten = again && self.watermark_ms >= born_ms;
        let forgotten = Verdict::Unknown("the client's session was dropped");
        let Some(session) = self.by_client.get(&client) else {
            return if may_be_forgotten { forgotten } else { Verdict::Apply };
        };
        let write = (retry.sequence, retry.batch_index);
        let known = session.fingerprint(&write);
        if known.is_some_and(|known| known != retry.fingerprint && known != AMBIGUOUS_FINGERPRINT) {
            return Verdict::Reused;
        }
        if let Some((_, answer)) = session.responses.get(&write) {
            return Verdict::replay(answer);
        }
        if retry.sequence < session.lowest_unacknowledged {
            return Verdict::acknowledged(retry);
        }
        if known.is_some() || retry.sequence <= session.dropped_up_to {
            return Verdict::Unknown("its response was dropped");
        }
        // This session may have begun after an earlier one was dropped together with the response.
        if may_be_forgotten { forgotten } else { Verdict::Apply }
    }

    /// Stores the result of [`stored_response`].
    pub fn remember(&mut self, retry: &Retry, stored: &[u8], clock_ms: u64) {
        let Ok(client) = ClientId::try_from(&retry.client[..]) else { return };
        let session = self.by_client.entry(client).or_default();
        // An entry often has many writes of one client.
        if session.last_used_ms != clock_ms || session.responses.is_empty() {
            self.by_use.remove(&(session.last_used_ms, client));
            session.last_used_ms = clock_ms;
            self.by_use.insert((clock_ms, client));
        }
        if retry.lowest_unacknowledged > session.lowest_unacknowledged {
            session.lowest_unacknowledged = retry.lowest_unacknowledged;
            session.responses = session.responses.split_off(&(retry.lowest_unacknowledged, 0));
            session.applied = session.applied.split_off(&(retry.lowest_unacknowledged, 0));
        }
        session.responses.insert((retry.sequence, retry.batch_index), (retry.fingerprint, stored.into()));
        session.enforce_limits(is_large(stored));
        self.changed.insert(client);
    }

    /// Merges the sessions of an absorbed partition. Its clients send their writes here from now
    /// on.
    pub fn absorb(&mut self, other: Self) {
        self.watermark_ms = self.watermark_ms.max(other.watermark_ms);
        for (client, theirs) in other.by_client {
            let session = self.by_client.entry(client).or_default();
            self.by_use.remove(&(session.last_used_ms, client));
            let records = std::mem::take(&mut session.records);
            self.obsolete_records.extend(records.into_iter().map(|write| (client, write)));
            session.absorb(theirs);
            self.by_use.insert((session.last_used_ms, client));
            self.changed.insert(client);
        }
    }

    /// Drops expired sessions, and the oldest ones over the limit.
    pub fn expire(&mut self, clock_ms: u64) {
        self.keep(MAX_SESSIONS, clock_ms);
    }

    /// Drops expired sessions, and the oldest ones over this number.
    pub fn keep(&mut self, count: usize, clock_ms: u64) {
        while let Some(&(used_ms, client)) = self.by_use.first() {
            let over = self.by_client.len() > count;
            if used_ms + SESSION_TTL_MS > clock_ms && !over {
                return;
            }
            if over {
                self.watermark_ms = self.watermark_ms.max(used_ms);
            }
            self.by_use.remove(&(used_ms, client));
            let dropped = self.by_client.remove(&client).unwrap_or_default();
            self.memory = self.memory.saturating_sub(dropped.memory);
            self.obsolete_records.extend(dropped.records.into_iter().map(|write| (client, write)));
            self.changed.insert(client);
        }
    }

    /// The number of sessions, and their approximate memory.
    pub fn usage(&self) -> SessionUsage {
        let expires_at_ms =
            self.by_use.last().map_or(0, |(used_ms, _)| used_ms.saturating_add(SESSION_TTL_MS));
        SessionUsage { count: self.by_client.len(), bytes: self.memory, expires_at_ms }
    }

    /// Adds the changed sessions to a write batch.
    pub fn drain_into(&mut self, group: PartitionId, changes: &mut Changes) {
        for (client, write) in self.obsolete_records.drain(..) {
            changes.delete(keys::session_response(group, &client, write));
        }
        for client in self.changed.drain() {
            let key = keys::session(group, &client);
            let Some(session) = self.by_client.get_mut(&client) else {
                changes.delete(key);
                continue;
            };
            let large_bytes = session.write_large_responses(group, &client, changes);
            let encoded = session.encode();
            self.memory = self.memory.saturating_sub(session.memory);
            session.memory = session.measure(encoded.len() + large_bytes);
            self.memory += session.memory;
            changes.put(key, encoded);
        }
    }

    /// Loads the next record, in the order of the keys. An error says why it is damaged.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let client = keys::session_client(key).ok_or("its key is too short")?;
        let Some(write) = keys::session_write(key) else {
            return self.load_session(client, value).map_err(|error| error.to_string());
        };
        let session = self.by_client.get_mut(&client).ok_or("a response has no session")?;
        let fingerprint = session.applied.remove(&write).ok_or("a response has no write")?;
        session.responses.insert(write, (fingerprint, value.into()));
        session.records.insert(write);
        session.memory += value.len();
        self.memory += value.len();
        Ok(())
    }

    fn load_session(&mut self, client: ClientId, bytes: &[u8]) -> Result<(), prost::DecodeError> {
        let stored = Session::decode(bytes)?;
        let mut answers = BTreeMap::new();
        let mut applied = BTreeMap::new();
        for StoredResponse { sequence, batch_index: part, result, fingerprint } in stored.responses {
            match result {
                Some(result) => drop(answers.insert((sequence, part), (fingerprint, result.to_vec().into()))),
                None => drop(applied.insert((sequence, part), fingerprint)),
            }
        }
        let mut session = ClientSession {
            lowest_unacknowledged: stored.lowest_unacknowledged,
            dropped_up_to: stored.dropped_up_to,
            last_used_ms: stored.last_used_ms,
            responses: answers,
            applied,
            records: BTreeSet::new(),
            memory: 0,
        };
        session.memory = session.measure(bytes.len());
        self.memory += session.memory;
        self.by_use.insert((session.last_used_ms, client));
        self.by_client.insert(client, session);
        Ok(())
    }
}

impl ClientSession {
    /// The fingerprint of an applied write, if it is still stored.
    fn fingerprint(&self, write: &WriteId) -> Option<u32> {
        let answered = self.responses.get(write).map(|(fingerprint, _)| fingerprint);
        answered.or_else(|| self.applied.get(write)).copied()
    }

    /// The approximate memory of a session whose encoding has this length.
    fn measure(&self, encoded_bytes: usize) -> usize {
        SESSION_MEMORY + WRITE_MEMORY * (self.responses.len() + self.applied.len()) + encoded_bytes
    }

    /// Drops responses over the limit, and later the fingerprints of their writes.
    fn enforce_limits(&mut self, has_large_response: bool) {
        let sizes = self.responses.values().map(|(_, response)| response.len());
        let mut bytes: usize = if has_large_response { sizes.sum() } else { 0 };
        while (self.responses.len() > MAX_SESSION_RESPONSES || bytes > MAX_SESSION_BYTES)
            && let Some((write, (fingerprint, response))) = self.responses.pop_first()
        {
            bytes = bytes.saturating_sub(response.len());
            self.applied.insert(write, fingerprint);
        }
        while self.applied.len() > MAX_APPLIED_WRITES {
            if let Some(((sequence, _), _)) = self.applied.pop_first() {
                self.dropped_up_to = self.dropped_up_to.max(sequence);
            }
        }
    }

    fn absorb(&mut self, other: Self) {
        self.lowest_unacknowledged = self.lowest_unacknowledged.max(other.lowest_unacknowledged);
        self.dropped_up_to = self.dropped_up_to.max(other.dropped_up_to);
        self.last_used_ms = self.last_used_ms.max(other.last_used_ms);
        // Each partition may have applied a different write with the same number. Both writes were
        // applied, but the response to a retry is ambiguous.
        let theirs = other.responses.iter().map(|(write, (fingerprint, _))| (*write, *fingerprint));
        let theirs = theirs.chain(other.applied.iter().map(|(write, fingerprint)| (*write, *fingerprint)));
        let differs =
            |(write, theirs): &(WriteId, u32)| self.fingerprint(write).is_some_and(|ours| ours != *theirs);
        let both: Vec<WriteId> = theirs.filter(differs).map(|(write, _)| write).collect();
        self.responses.extend(other.responses);
        self.applied.extend(other.applied);
        for write in both {
            self.responses.remove(&write);
            self.applied.insert(write, AMBIGUOUS_FINGERPRINT);
        }
        // Only one of the partitions may have dropped a response.
        self.applied.retain(|write, _| !self.responses.contains_key(write));
        self.responses = self.responses.split_off(&(self.lowest_unacknowledged, 0));
        self.applied = self.applied.split_off(&(self.lowest_unacknowledged, 0));
        self.enforce_limits(true);
    }

    /// Writes the records of new large responses, and deletes those of dropped ones. Returns the size of all
    /// large responses.
    fn write_large_responses(
        &mut self,
        group: PartitionId,
        client: &ClientId,
        changes: &mut Changes,
    ) -> usize {
        let key = |write| keys::session_response(group, client, write);
        for dropped in self.records.extract_if(.., |write| !self.responses.contains_key(write)) {
            changes.delete(key(dropped));
        }
        let mut bytes = 0;
        for (write, (_, response)) in self.responses.iter().filter(|(_, (_, response))| is_large(response)) {
            bytes += response.len();
            if self.records.insert(*write) {
                changes.put(key(*write), Bytes::copy_from_slice(response));
            }
        }
        bytes
    }

    fn encode(&self) -> Bytes {
        let known = |(sequence, part): WriteId, fingerprint, result| StoredResponse {
            sequence,
            batch_index: part,
            result,
            fingerprint,
        };
        let applied = self.applied.iter().map(|(write, fingerprint)| known(*write, *fingerprint, None));
        let answered = self.responses.iter();
        let answered = answered.map(|(write, (fingerprint, answer))| {
            known(*write, *fingerprint, (!is_large(answer)).then(|| Bytes::copy_from_slice(answer)))
        });
        let answers = applied.chain(answered).collect();
        let session = Session {
            lowest_unacknowledged: self.lowest_unacknowledged,
            dropped_up_to: self.dropped_up_to,
            last_used_ms: self.last_used_ms,
            responses: answers,
        };
        session.encode_to_vec().into()
    }
}

/// What a session stores of a response, if its entry has `room` for this many bytes.
pub fn stored_response(retry: &Retry, response: &OperationResult, room: usize) -> Bytes {
    let bytes = response.encoded_len();
    if bytes <= MAX_RESPONSE_BYTES || retry.of_node && bytes <= room {
        response.encode_to_vec().into()
    } else {
        unknown("its response was too large to store").encode_to_vec().into()
    }
}

/// The result of a write that may or may not have been applied.
pub fn unknown(why: &str) -> OperationResult {
    let detail = Detail::OutcomeUnknown(OutcomeUnknown { why: why.to_owned(), is_final: true });
    let message = format!("the outcome of this write is unknown: {why}; read the key to see");
    Failure::new(Reason::OutcomeUnknown, message).with_detail(detail).into()
}

/// The result of a write whose sequence number belongs to another write.
pub fn reused() -> OperationResult {
    let message = "this request was not applied, because another write has its client id and sequence number: two \
                   processes share one client, as after a fork or where a machine was restored from a snapshot; \
                   create a client in each of them";
    Failure::new(Reason::SequenceReused, message).into()
}

fn is_large(response: &[u8]) -> bool {
    response.len() > MAX_RESPONSE_BYTES
}

#[cfg(test)]
mod tests;
