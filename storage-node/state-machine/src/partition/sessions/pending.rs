//! The sessions as a leader sees them: the applied ones, and the responses in its entries in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use internal::{Retry, SessionWrite};

use super::{SharedSessions, Verdict, WriteId};

#[derive(Debug)]
pub(crate) struct PendingSessions {
    applied: SharedSessions,
    /// By client and write.
    pending: BTreeMap<(u128, WriteId), PendingResponse>,
    next_entry: Vec<SessionWrite>,
}

#[derive(Debug)]
struct PendingResponse {
    fingerprint: u32,
    lowest_unacknowledged: u64,
    response: Bytes,
}

impl PendingSessions {
    pub(crate) fn new(applied: SharedSessions) -> Self {
        Self { applied, pending: BTreeMap::new(), next_entry: Vec::new() }
    }

    /// Decides how to handle a write.
    pub(crate) fn judge(&self, retry: &Retry, user: u64, clock_ms: u64) -> Verdict {
        let Some(write @ (client, _)) = key_of(retry) else { return Verdict::Apply };
        let newest = self.pending.range(..=(client, (u64::MAX, u32::MAX))).next_back();
        if let Some((_, newest)) = newest.filter(|(key, _)| **key >= write) {
            match self.pending.get(&write) {
                Some(same) if same.fingerprint == retry.fingerprint => {
                    return Verdict::replay(&same.response);
                }
                Some(_) => return Verdict::Reused,
                None if retry.sequence < newest.lowest_unacknowledged => return Verdict::acknowledged(retry),
                None => {}
            }
        }
        match self.applied.lock().judge(retry, user, clock_ms) {
            Verdict::BeginSession if newest.is_some_and(|((other, _), _)| *other == client) => Verdict::Apply,
            verdict => verdict,
        }
    }

    /// Adds a response to the next entry.
    pub(crate) fn remember(&mut self, retry: &Retry, user: u64, response: Bytes) {
        let Some(write) = key_of(retry) else { return };
        let Retry { fingerprint, lowest_unacknowledged, .. } = *retry;
        self.pending.insert(
            write,
            PendingResponse { fingerprint, lowest_unacknowledged, response: response.clone() },
        );
        self.next_entry.push(SessionWrite { retry: Some(retry.clone()), response, user });
    }

    pub(crate) fn take_entry(&mut self) -> Vec<SessionWrite> {
        std::mem::take(&mut self.next_entry)
    }
}

fn key_of(retry: &Retry) -> Option<(u128, WriteId)> {
    let client = u128::from_le_bytes(retry.client[..].try_into().ok()?);
    Some((client, (retry.sequence, retry.batch_index)))
}
