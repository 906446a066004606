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
//! All sessions are in memory. If those of a node need too much, the leaders of its partitions drop
//! the oldest ones with a command, so that all replicas drop the same.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use placement::PartitionId;
use prost::Message;
use proto::Code;
use proto::v1::{
    Failure, OutcomeUnknown, Result as OperationResult, Retry, SequenceReused, Session, StoredResponse,
    error_detail::Detail,
};

use crate::engine::Changes;
use crate::keys;

/// A session expires this long after its last use.
pub const SESSION_TTL_MS: u64 = 10 * 60 * 1000;
/// Clients retry a write for at most this long.
pub const MAX_RETRY_AGE_MS: u64 = 5 * 60 * 1000;
const MAX_SESSIONS: usize = 10_000;
/// Enough for the responses of the largest batch.
const MAX_RESPONSES: usize = 1024;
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

/// The sessions of a partition.
#[derive(Debug, Default)]
pub struct Sessions {
    by_client: HashMap<ClientId, ClientSession>,
    by_use: BTreeSet<(u64, ClientId)>,
    changed: HashSet<ClientId>,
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
            return match OperationResult::decode(&answer[..]) {
                Ok(answer) => Verdict::AlreadyApplied(answer),
                Err(_) => Verdict::Unknown("its response is damaged"),
            };
        }
        if retry.sequence < session.lowest_unacknowledged {
            // Clients never use an acknowledged sequence number again. A late first attempt is
            // rejected as well: its client has already received the response to a later attempt.
            return if again {
                Verdict::Unknown("the client has already acknowledged the response")
            } else {
                Verdict::Reused
            };
        }
        if known.is_some() || retry.sequence <= session.dropped_up_to {
            return Verdict::Unknown("its response was dropped");
        }
        // This session may have begun after an earlier one was dropped together with the response.
        if may_be_forgotten { forgotten } else { Verdict::Apply }
    }

    /// Stores the response to a write.
    pub fn remember(&mut self, retry: &Retry, answer: &OperationResult, clock_ms: u64) {
        let Ok(client) = ClientId::try_from(&retry.client[..]) else { return };
        let session = self.by_client.entry(client).or_default();
        self.by_use.remove(&(session.last_used_ms, client));
        session.last_used_ms = clock_ms;
        self.by_use.insert((clock_ms, client));
        if retry.lowest_unacknowledged > session.lowest_unacknowledged {
            session.lowest_unacknowledged = retry.lowest_unacknowledged;
            session.responses = session.responses.split_off(&(retry.lowest_unacknowledged, 0));
            session.applied = session.applied.split_off(&(retry.lowest_unacknowledged, 0));
        }
        let kept = if retry.of_node || answer.encoded_len() <= MAX_RESPONSE_BYTES {
            answer.encode_to_vec()
        } else {
            unknown("its response was too large to store").encode_to_vec()
        };
        let is_large = kept.len() > MAX_RESPONSE_BYTES;
        session.responses.insert((retry.sequence, retry.batch_index), (retry.fingerprint, kept.into()));
        session.enforce_limits(is_large);
        self.changed.insert(client);
    }

    /// Merges the sessions of an absorbed partition. Its clients send their writes here from now
    /// on.
    pub fn absorb(&mut self, other: Self) {
        self.watermark_ms = self.watermark_ms.max(other.watermark_ms);
        for (client, theirs) in other.by_client {
            let session = self.by_client.entry(client).or_default();
            self.by_use.remove(&(session.last_used_ms, client));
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
            self.changed.insert(client);
        }
    }

    /// The number of sessions, and their approximate memory.
    pub fn usage(&self) -> SessionUsage {
        SessionUsage { count: self.by_client.len(), bytes: self.memory }
    }

    /// Adds the changed sessions to a write batch.
    pub fn drain_into(&mut self, group: PartitionId, changes: &mut Changes) {
        for client in self.changed.drain() {
            let key = keys::session(group, &client);
            let Some(session) = self.by_client.get_mut(&client) else {
                changes.delete(key);
                continue;
            };
            let encoded = session.encode();
            self.memory = self.memory.saturating_sub(session.memory);
            session.memory = session.measure(encoded.len());
            self.memory += session.memory;
            changes.put(key, encoded);
        }
    }

    /// Loads a stored session.
    pub fn load(&mut self, client: ClientId, bytes: &[u8]) -> Result<(), prost::DecodeError> {
        let stored = Session::decode(bytes)?;
        let (mut answers, mut applied) = (BTreeMap::new(), BTreeMap::new());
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
        while (self.responses.len() > MAX_RESPONSES || bytes > MAX_SESSION_BYTES)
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
        self.responses = self.responses.split_off(&(self.lowest_unacknowledged, 0));
        self.applied = self.applied.split_off(&(self.lowest_unacknowledged, 0));
        self.enforce_limits(true);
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
            known(*write, *fingerprint, Some(Bytes::copy_from_slice(answer)))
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

/// The result of a write that may or may not have been applied.
pub fn unknown(why: &str) -> OperationResult {
    let detail = Detail::OutcomeUnknown(OutcomeUnknown { why: why.to_owned(), is_final: true });
    let message = format!("the outcome of this write is unknown: {why}; read the key to see");
    Failure::new(Code::Unknown, message, Some(detail)).into()
}

/// The result of a write whose sequence number belongs to another write.
pub fn reused() -> OperationResult {
    let message = "this request was not applied, because another write has its client id and sequence number: two \
                   processes share one client, as after a fork or where a machine was restored from a snapshot; \
                   create a client in each of them";
    let detail = Some(Detail::SequenceReused(SequenceReused {}));
    Failure::new(Code::FailedPrecondition, message, detail).into()
}

#[cfg(test)]
mod tests {
    use proto::v1::PutResponse;

    use super::*;

    fn write(sequence: u64, attempt: u32) -> Retry {
        Retry {
            client: Bytes::from_static(&[7; 16]),
            sequence,
            lowest_unacknowledged: 0,
            attempt,
            age_ms: u64::from(attempt) * 100,
            batch_index: 0,
            ..Retry::default()
        }
    }

    /// One of several writes with the same number.
    fn one_of_several(fingerprint: u32, attempt: u32) -> Retry {
        Retry { fingerprint, ..write(1, attempt) }
    }

    fn response(version: u64) -> OperationResult {
        PutResponse { applied: true, version }.into()
    }

    #[test]
    fn a_retried_write_gets_its_first_response() {
        let mut sessions = Sessions::default();
        assert_eq!(sessions.judge(&write(1, 0), 1000), Verdict::Apply);
        sessions.remember(&write(1, 0), &response(5), 1000);
        assert_eq!(sessions.judge(&write(1, 1), 2000), Verdict::AlreadyApplied(response(5)));
        // Even the first attempt, arriving after the second.
        assert_eq!(sessions.judge(&write(1, 0), 2000), Verdict::AlreadyApplied(response(5)));
        assert_eq!(sessions.judge(&write(2, 1), 2000), Verdict::Apply);
    }

    #[test]
    fn another_write_under_the_same_number_is_rejected() {
        let mut sessions = Sessions::default();
        sessions.remember(&one_of_several(7, 0), &response(5), 1000);
        let mut sessions = reloaded(&mut sessions);
        for attempt in [0, 1] {
            assert_eq!(
                sessions.judge(&one_of_several(7, attempt), 1000),
                Verdict::AlreadyApplied(response(5))
            );
            assert_eq!(sessions.judge(&one_of_several(8, attempt), 1000), Verdict::Reused);
        }
        // Also when only its fingerprint is left.
        for sequence in 2..=MAX_RESPONSES as u64 + 1 {
            sessions.remember(&write(sequence, 0), &response(sequence), 1000);
        }
        let sessions = reloaded(&mut sessions);
        assert!(matches!(sessions.judge(&one_of_several(7, 1), 1000), Verdict::Unknown(_)));
        assert_eq!(sessions.judge(&one_of_several(8, 1), 1000), Verdict::Reused);
    }

    #[test]
    fn different_writes_with_the_same_number_are_unknown_after_a_merge() {
        let of = |fingerprint, version| {
            let mut sessions = Sessions::default();
            sessions.remember(&one_of_several(fingerprint, 0), &response(version), 1000);
            sessions
        };
        let mut merged = of(7, 5);
        merged.absorb(of(8, 6));
        let merged = reloaded(&mut merged);
        for fingerprint in [7, 8] {
            assert!(matches!(merged.judge(&one_of_several(fingerprint, 1), 1000), Verdict::Unknown(_)));
        }
        // After a split and a merge, both partitions have the same response.
        let mut merged = of(7, 5);
        merged.absorb(of(7, 5));
        assert_eq!(merged.judge(&one_of_several(7, 1), 1000), Verdict::AlreadyApplied(response(5)));
        assert_eq!(merged.judge(&one_of_several(8, 1), 1000), Verdict::Reused);
    }

    #[test]
    fn the_parts_of_a_batch_are_distinguished() {
        let mut sessions = Sessions::default();
        let part = |part| Retry { batch_index: part, ..write(1, 0) };
        sessions.remember(&part(0), &response(5), 1000);
        assert_eq!(sessions.judge(&part(1), 1000), Verdict::Apply);
        sessions.remember(&part(1), &response(6), 1000);
        assert_eq!(sessions.judge(&part(0), 1000), Verdict::AlreadyApplied(response(5)));
        assert_eq!(sessions.judge(&part(1), 1000), Verdict::AlreadyApplied(response(6)));
        assert_eq!(sessions.judge(&write(2, 0), 1000), Verdict::Apply);
    }

    #[test]
    fn an_acknowledged_write_is_never_applied_again() {
        let mut sessions = Sessions::default();
        sessions.remember(&write(1, 0), &response(5), 1000);
        sessions.remember(&Retry { lowest_unacknowledged: 2, ..write(2, 0) }, &response(6), 1000);
        assert_eq!(sessions.judge(&write(1, 0), 1000), Verdict::Reused);
        assert!(matches!(sessions.judge(&write(1, 1), 1000), Verdict::Unknown(_)));
    }

    #[test]
    fn a_write_with_a_dropped_response_is_unknown_and_not_applied_again() {
        let mut sessions = Sessions::default();
        // The first attempt arrives late, and again after its retry.
        for sequence in (2..=MAX_RESPONSES as u64 + 2).filter(|sequence| *sequence != 5) {
            sessions.remember(&write(sequence, 0), &response(sequence), 1000);
        }
        assert_eq!(sessions.judge(&write(1, 0), 1000), Verdict::Apply);
        sessions.remember(&write(1, 1), &response(1), 1000);
        let mut sessions = reloaded(&mut sessions);
        for attempt in [0, 1] {
            assert!(matches!(sessions.judge(&write(1, attempt), 1000), Verdict::Unknown(_)));
            assert_eq!(sessions.judge(&write(2, attempt), 1000), Verdict::AlreadyApplied(response(2)));
            assert_eq!(sessions.judge(&write(5, attempt), 1000), Verdict::Apply, "it was never applied");
        }
        for sequence in 10_000..10_000 + (MAX_RESPONSES + MAX_APPLIED_WRITES) as u64 {
            sessions.remember(&write(sequence, 0), &response(sequence), 1000);
        }
        for sequence in [1, 2, 5] {
            assert!(matches!(sessions.judge(&write(sequence, 0), 1000), Verdict::Unknown(_)));
        }
    }

    #[test]
    fn a_write_from_before_a_dropped_session_is_unknown_in_a_new_one() {
        let mut sessions = Sessions::from_watermark(2000);
        sessions.remember(&one_of_several(7, 0), &response(1), 2500);
        // First sent at 1500, when the dropped session may have included it.
        let old = Retry { sequence: 2, age_ms: 1500, ..one_of_several(8, 1) };
        assert!(matches!(sessions.judge(&old, 3000), Verdict::Unknown(_)));
        assert_eq!(sessions.judge(&Retry { age_ms: 500, ..old.clone() }, 3000), Verdict::Apply);
        assert_eq!(sessions.judge(&Retry { attempt: 0, ..old }, 3000), Verdict::Apply);
    }

    /// The sessions as they are after a restart. Only one of them may have changed.
    fn reloaded(sessions: &mut Sessions) -> Sessions {
        let mut changes = Changes::default();
        sessions.drain_into(PartitionId(1), &mut changes);
        let [crate::engine::Change::Put(key, value)] = &changes.changes[..] else { panic!() };
        let mut again = Sessions::default();
        again.load(keys::session_client(key).unwrap(), value).unwrap();
        again
    }

    #[test]
    fn a_session_expires_after_its_ttl_and_is_deleted() {
        let mut sessions = Sessions::default();
        sessions.remember(&write(1, 0), &response(5), 1000);
        sessions.expire(1000 + SESSION_TTL_MS - 1);
        assert_eq!(sessions.judge(&write(1, 1), 1000), Verdict::AlreadyApplied(response(5)));
        sessions.expire(1000 + SESSION_TTL_MS);
        assert_eq!(sessions.judge(&write(1, 1), 1000 + SESSION_TTL_MS), Verdict::Apply);
        let mut changes = Changes::default();
        sessions.drain_into(PartitionId(1), &mut changes);
        assert!(matches!(changes.changes[..], [crate::engine::Change::Delete(_)]));
    }

    #[test]
    fn the_oldest_sessions_are_dropped_to_free_memory() {
        let mut sessions = Sessions::default();
        let of = |client: u8| Retry { client: Bytes::copy_from_slice(&[client; 16]), ..write(1, 1) };
        for client in 0..10 {
            sessions.remember(&of(client), &response(5), 1000 + u64::from(client));
        }
        let mut changes = Changes::default();
        sessions.drain_into(PartitionId(1), &mut changes);
        let full = sessions.usage();
        assert_eq!(full.count, 10);
        assert!(full.bytes > 10 * SESSION_MEMORY, "{full:?}");
        let mut reloaded = Sessions::default();
        for change in &changes.changes {
            let crate::engine::Change::Put(key, value) = change else { panic!() };
            reloaded.load(keys::session_client(key).unwrap(), value).unwrap();
        }
        assert_eq!(reloaded.usage(), full);

        sessions.keep(4, 1010);
        assert_eq!(sessions.usage(), SessionUsage { count: 4, bytes: full.bytes / 10 * 4 });
        let dropped = Retry { age_ms: 5, ..of(5) };
        assert!(matches!(sessions.judge(&dropped, 1010), Verdict::Unknown(_)), "it is not applied again");
        assert_eq!(sessions.judge(&of(6), 1010), Verdict::AlreadyApplied(response(5)));
    }

    #[test]
    fn too_old_a_write_is_unknown() {
        let old = Retry { age_ms: MAX_RETRY_AGE_MS + 1, ..write(1, 3) };
        assert!(matches!(Sessions::default().judge(&old, 0), Verdict::Unknown(_)));
    }

    #[test]
    fn sessions_survive_a_restart() {
        let mut sessions = Sessions::default();
        sessions.remember(&write(1, 0), &response(5), 1000);
        let again = reloaded(&mut sessions);
        assert_eq!(again.judge(&write(1, 1), 1000), Verdict::AlreadyApplied(response(5)));
    }
}
