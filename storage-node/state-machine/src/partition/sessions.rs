//! Client sessions: stored responses, so that a retried write is applied only once.
//!
//! A session expires ten minutes after its last use, by the partition's clock. Clients retry a
//! write for at most five minutes. So if a write may have been applied and its response is lost,
//! this is always noticed, and the outcome is reported as unknown. There are two ways to lose a
//! response: its session was dropped because its user had too many, or the response was dropped
//! because its session had too many.
//!
//! A first attempt may arrive after the response to its own retry was dropped. So the fact that a
//! write was applied is stored longer than its response.
//!
//! Two processes may share a client id by mistake, for example after a fork. Then one must not get
//! the response to a write of the other. So a write is rejected if its fingerprint shows that its
//! sequence number belongs to another write.
//!
//! The record of a session is written again with each of its writes. So it contains only the newest small
//! responses. Each other one has a record of its own, which is written once.
//!
//! All sessions are in memory. If those of a node need too much, the leaders of its partitions drop
//! the oldest ones of the users that have the most. They do so with a command, so that all replicas drop the same.
//! That never affects the writes of another user.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use internal::{PartitionResponse, Retry, Session, StoredResponse};
use parking_lot::Mutex;
use placement::PartitionId;
use prost::Message;
use proto::MAX_SESSION_RESPONSES;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, OutcomeUnknown, Reason};

pub(crate) use self::pending::PendingSessions;
use crate::engine::Changes;
use crate::keys::{self, GroupRecord};

mod pending;

/// A session expires this long after its last use.
pub const SESSION_TTL_MS: u64 = 10 * 60 * 1000;
/// Clients retry a write for at most this long.
pub const MAX_RETRY_AGE_MS: u64 = 5 * 60 * 1000;
/// Limit on the applied writes of which only the fingerprint is stored. Beyond it, the outcome of
/// writes as old as the oldest of them is unknown.
const MAX_APPLIED_WRITES: usize = 4096;
/// Larger responses are not stored, unless a node has numbered the write, or it has a request id and its table has
/// space. A retry then gets an unknown outcome.
pub(super) const MAX_RESPONSE_BYTES: usize = 1024;
/// Limit on the responses in the record of a session. Those of a full batch of puts fit.
const MAX_INLINE_BYTES: usize = 16 << 10;
/// Limit on all responses of a session. A node acknowledges them with its next write.
const MAX_SESSION_BYTES: usize = 24 << 20;
/// The memory of a session and of each write in it, without the stored responses. Most of a session is the first
/// node of a B-tree, and its place in a hash table that has just grown.
pub(super) const SESSION_MEMORY: usize = 900;
const WRITE_MEMORY: usize = 80;
/// The hash tables keep room for this many sessions.
const MIN_CAPACITY: usize = 16;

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
    /// The records of responses whose sessions were dropped or merged since the last write batch.
    obsolete_records: Vec<(ClientId, WriteId)>,
    memory: usize,
    /// For each user, when the most recent of its sessions was last used that was dropped early.
    watermarks_ms: BTreeMap<u64, u64>,
    have_watermarks_changed: bool,
}

#[derive(Debug, Default)]
struct ClientSession {
    /// The users that have sent its writes, usually one. Its memory counts for the first.
    users: Vec<u64>,
    lowest_unacknowledged: u64,
    dropped_up_to: u64,
    last_used_ms: u64,
    /// Stored responses, with the fingerprints of their writes. They are rarely needed, and take
    /// much less memory encoded.
    responses: BTreeMap<WriteId, (u32, Box<[u8]>)>,
    /// The fingerprints of applied writes whose responses were dropped.
    applied: BTreeMap<WriteId, u32>,
    /// The responses that have a record of their own.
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
    /// The same, and its response begins a session.
    BeginSession,
    /// It was applied with this response.
    AlreadyApplied(PartitionResponse),
    /// It is unknown whether it was applied.
    Unknown(&'static str),
    /// Its sequence number belongs to another write.
    Reused,
    /// Its request id belongs to another write.
    ReusedRequestId,
}

impl Verdict {
    /// The result of a write that must not be applied. None: it must.
    pub(crate) fn into_result(self) -> Option<PartitionResponse> {
        match self {
            Self::Apply | Self::BeginSession => None,
            Self::AlreadyApplied(answer) => Some(answer),
            Self::Unknown(why) => Some(unknown(why)),
            Self::Reused => Some(reused()),
            Self::ReusedRequestId => Some(reused_request_id()),
        }
    }

    pub(super) fn replay(stored: &[u8]) -> Self {
        PartitionResponse::decode(stored)
            .map_or(Self::Unknown("its response is damaged"), Self::AlreadyApplied)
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
    /// No sessions, but with the watermark of those of a user that were dropped early.
    pub fn from_watermark(user: u64, watermark_ms: u64) -> Self {
        Self { watermarks_ms: [(user, watermark_ms)].into(), ..Self::default() }
    }

    /// Decides by the client's session how to handle a write.
    pub fn judge(&self, retry: &Retry, user: u64, clock_ms: u64) -> Verdict {
        let Ok(client) = ClientId::try_from(&retry.client[..]) else { return Verdict::Apply };
        if retry.age_ms > MAX_RETRY_AGE_MS {
            return Verdict::Unknown("it was first sent more than five minutes ago");
        }
        let again = retry.attempt > 0;
        let born_ms = clock_ms.saturating_sub(retry.age_ms);
        let may_be_forgotten =
            again && self.watermarks_ms.get(&user).is_some_and(|used_ms| *used_ms >= born_ms);
        let forgotten = Verdict::Unknown("the client's session was dropped");
        let Some(session) = self.by_client.get(&client) else {
            return if may_be_forgotten { forgotten } else { Verdict::BeginSession };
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
    pub fn remember(&mut self, retry: &Retry, user: u64, stored: &[u8], clock_ms: u64) {
        let Ok(client) = ClientId::try_from(&retry.client[..]) else { return };
        let session = self.by_client.entry(client).or_default();
        session.add_user(user);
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
    pub(crate) fn absorb(&mut self, other: Self) {
        other.watermarks_ms.into_iter().for_each(|(user, used_ms)| self.raise_watermark(user, used_ms));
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

    /// Drops expired sessions, and the watermarks that no retry is as old as.
    pub(crate) fn expire(&mut self, clock_ms: u64) {
        let has_expired = |used_ms: u64| used_ms + SESSION_TTL_MS <= clock_ms;
        while let Some(&(used_ms, client)) = self.by_use.first().filter(|(used_ms, _)| has_expired(*used_ms))
        {
            self.remove(used_ms, client);
        }
        if !self.watermarks_ms.is_empty() {
            let expired = self.watermarks_ms.extract_if(.., |_, used_ms| has_expired(*used_ms)).count();
            self.have_watermarks_changed |= expired > 0;
        }
    }

    /// Drops the oldest sessions of a user over this number.
    pub fn keep(&mut self, user: u64, count: usize) {
        let is_own = |client| self.by_client.get(client).is_some_and(|session| session.owner() == user);
        let own = self.by_use.iter().rev().filter(|(_, client)| is_own(client));
        let surplus: Vec<_> = own.skip(count).copied().collect();
        for (used_ms, client) in surplus {
            self.remove(used_ms, client).into_iter().for_each(|user| self.raise_watermark(user, used_ms));
        }
    }

    /// The usage of each user. It visits all sessions.
    pub fn usage_by_user(&self) -> BTreeMap<u64, SessionUsage> {
        let mut users = BTreeMap::<u64, SessionUsage>::new();
        for session in self.by_client.values() {
            let usage = users.entry(session.owner()).or_default();
            usage.count += 1;
            usage.bytes += session.memory;
            usage.expires_at_ms =
                usage.expires_at_ms.max(session.last_used_ms.saturating_add(SESSION_TTL_MS));
        }
        users
    }

    /// The number of sessions, and their approximate memory.
    pub fn usage(&self) -> SessionUsage {
        let expires_at_ms =
            self.by_use.last().map_or(0, |(used_ms, _)| used_ms.saturating_add(SESSION_TTL_MS));
        SessionUsage { count: self.by_client.len(), bytes: self.memory, expires_at_ms }
    }

    /// Adds the changed sessions to a write batch.
    pub fn drain_into(&mut self, group: PartitionId, changes: &mut Changes) {
        if std::mem::take(&mut self.have_watermarks_changed) {
            self.write_watermarks(group, changes);
        }
        for (client, write) in std::mem::take(&mut self.obsolete_records) {
            changes.delete(keys::session_response(group, &client, write));
        }
        for client in self.changed.drain() {
            let key = keys::session(group, &client);
            let Some(session) = self.by_client.get_mut(&client) else {
                changes.delete(key);
                continue;
            };
            let record_bytes = session.write_records(group, &client, changes);
            let encoded = session.encode();
            self.memory = self.memory.saturating_sub(session.memory);
            session.memory = session.measure(encoded.len() + record_bytes);
            self.memory += session.memory;
            changes.put(key, encoded);
        }
        if self.by_client.capacity() > 2 * self.by_client.len() + MIN_CAPACITY {
            self.by_client.shrink_to_fit();
            self.changed.shrink_to_fit();
        }
    }

    /// Loads the record of the watermarks. An error says why it is damaged.
    pub(crate) fn load_watermarks(&mut self, mut record: &[u8]) -> Result<(), String> {
        while !record.is_empty() {
            let mut next = || record.try_get_u64().map_err(|error| error.to_string());
            self.watermarks_ms.insert(next()?, next()?);
        }
        Ok(())
    }

    /// Loads the next record, in the order of the keys. An error says why it is damaged.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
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

    fn write_watermarks(&self, group: PartitionId, changes: &mut Changes) {
        let key = keys::group_record(group, GroupRecord::SessionWatermarks);
        if self.watermarks_ms.is_empty() {
            return changes.delete(key);
        }
        let numbers = self.watermarks_ms.iter().flat_map(|(user, used_ms)| [*user, *used_ms]);
        changes.put(key, numbers.flat_map(u64::to_be_bytes).collect());
    }

    fn raise_watermark(&mut self, user: u64, used_ms: u64) {
        let watermark_ms = self.watermarks_ms.entry(user).or_default();
        *watermark_ms = used_ms.max(*watermark_ms);
        self.have_watermarks_changed = true;
    }

    /// Returns the users of the session.
    fn remove(&mut self, used_ms: u64, client: ClientId) -> Vec<u64> {
        self.by_use.remove(&(used_ms, client));
        let dropped = self.by_client.remove(&client).unwrap_or_default();
        self.memory = self.memory.saturating_sub(dropped.memory);
        self.obsolete_records.extend(dropped.records.into_iter().map(|write| (client, write)));
        self.changed.insert(client);
        dropped.users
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
            users: stored.users,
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
    /// The user for whom its memory counts.
    fn owner(&self) -> u64 {
        self.users.first().copied().unwrap_or_default()
    }

    fn add_user(&mut self, user: u64) {
        if !self.users.contains(&user) {
            self.users.push(user);
        }
    }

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
        other.users.iter().for_each(|user| self.add_user(*user));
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

    /// Writes the records of the responses that do not fit into that of the session, and deletes those that are no
    /// longer needed. Returns the size of all these responses.
    ///
    /// The result depends only on the responses, so all replicas store the same records.
    fn write_records(&mut self, group: PartitionId, client: &ClientId, changes: &mut Changes) -> usize {
        let key = |write| keys::session_response(group, client, write);
        for dropped in self.records.extract_if(.., |write| !self.responses.contains_key(write)) {
            changes.delete(key(dropped));
        }
        let mut small_bytes = 0;
        let mut record_bytes = 0;
        for (write, (_, response)) in self.responses.iter().rev() {
            small_bytes += if is_large(response) { 0 } else { response.len() };
            if is_large(response) || small_bytes > MAX_INLINE_BYTES {
                record_bytes += response.len();
                if self.records.insert(*write) {
                    changes.put(key(*write), Bytes::copy_from_slice(response));
                }
            } else if !self.records.is_empty() && self.records.remove(write) {
                changes.delete(key(*write));
            }
        }
        record_bytes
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
            known(
                *write,
                *fingerprint,
                (!self.records.contains(write)).then(|| Bytes::copy_from_slice(answer)),
            )
        });
        let answers = applied.chain(answered).collect();
        let session = Session {
            lowest_unacknowledged: self.lowest_unacknowledged,
            dropped_up_to: self.dropped_up_to,
            last_used_ms: self.last_used_ms,
            responses: answers,
            users: self.users.clone(),
        };
        session.encode_to_vec().into()
    }
}

/// What a session stores of a response, if its entry has `room` for this many bytes. `has_space`: the table may
/// grow.
pub(crate) fn stored_response(
    retry: &Retry,
    response: &PartitionResponse,
    room: usize,
    has_space: bool,
) -> Bytes {
    let max_bytes = if retry.of_node || retry.of_request_id && has_space { room } else { 0 };
    if response.encoded_len() <= max_bytes.max(MAX_RESPONSE_BYTES) {
        response.encode_to_vec().into()
    } else {
        unknown("its response was too large to store").encode_to_vec().into()
    }
}

/// The result of a write that may or may not have been applied.
pub(crate) fn unknown(why: &str) -> PartitionResponse {
    let detail = Detail::OutcomeUnknown(OutcomeUnknown { why: why.to_owned(), is_final: true });
    let message = format!("the outcome of this write is unknown: {why}; read the key to see");
    Failure::new(Reason::OutcomeUnknown, message).with_detail(detail).into()
}

/// The result of a write whose sequence number belongs to another write.
pub(crate) fn reused() -> PartitionResponse {
    let message = "this request was not applied, because another write has its client id and sequence number: two \
                   processes share one client, as after a fork or where a machine was restored from a snapshot; \
                   create a client in each of them";
    Failure::new(Reason::SequenceReused, message).into()
}

fn reused_request_id() -> PartitionResponse {
    let message = "this request id or idempotency key was already used for another request: use a new one for each request";
    Failure::new(Reason::SequenceReused, message).into()
}

fn is_large(response: &[u8]) -> bool {
    response.len() > MAX_RESPONSE_BYTES
}

#[cfg(test)]
mod tests;
