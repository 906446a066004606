//! Converts openraft's messages to and from protobuf.

use bytes::Bytes;
use internal::{append_response, transfer_response};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use raft_log::entry::{BadEntry, decode_entry, encode_entry, membership_in, membership_out};
use raft_log::type_config::{
    LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id_of, position_of,
};
use state_machine::membership::{InvalidMembership, MembershipRecord};

/// Why a message is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadMessage {
    /// A required field is missing.
    #[error("a message from a peer has no {0}")]
    Missing(&'static str),
    /// An entry or a membership cannot be decoded.
    #[error("a message from a peer has an invalid entry or membership")]
    Entry(#[from] BadEntry),
    /// The snapshot metadata cannot be decoded.
    #[error("invalid snapshot metadata from a peer: {0}")]
    SnapshotMeta(#[from] InvalidMembership),
}

pub(crate) fn encode_vote(vote: &Vote) -> internal::Vote {
    let leader = vote.leader_id();
    internal::Vote {
        term: leader.term,
        replica: leader.voted_for,
        has_replica: true,
        committed: vote.is_committed(),
    }
}

pub(crate) fn decode_vote(vote: Option<internal::Vote>) -> Result<Vote, BadMessage> {
    let vote = vote.ok_or(BadMessage::Missing("vote"))?;
    if !vote.has_replica {
        return Err(BadMessage::Missing("replica in its vote"));
    }
    Ok(if vote.committed {
        Vote::new_committed(vote.term, vote.replica)
    } else {
        Vote::new(vote.term, vote.replica)
    })
}

pub fn encode_log_id(id: &LogId) -> internal::LogId {
    internal::LogId { term: **id.committed_leader_id(), index: id.index() }
}

pub fn decode_log_id(id: internal::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

pub fn encode_append(
    append: &AppendEntriesRequest<TypeConfig>,
    pipeline: u64,
    sequence: u64,
) -> internal::AppendRequest {
    internal::AppendRequest {
        vote: Some(encode_vote(&append.vote)),
        previous: append.prev_log_id.as_ref().map(encode_log_id),
        leader_commit: append.leader_commit.as_ref().map(encode_log_id),
        entries: append.entries.iter().map(encode_entry).collect(),
        pipeline,
        sequence,
        hibernate: false,
    }
}

pub fn decode_append(
    append: internal::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, BadMessage> {
    Ok(AppendEntriesRequest {
        vote: decode_vote(append.vote)?,
        prev_log_id: append.previous.map(decode_log_id),
        entries: append.entries.into_iter().map(decode_entry).collect::<Result<_, _>>()?,
        leader_commit: append.leader_commit.map(decode_log_id),
    })
}

/// Encodes the result of an append. An error ends the pipeline.
pub fn encode_append_result(
    pipeline: u64,
    result: Result<AppendResult<TypeConfig>, String>,
) -> internal::AppendResponse {
    use append_response::Outcome;
    let outcome = match result {
        Ok(Ok(Some(flushed))) => Outcome::Flushed(encode_log_id(&flushed)),
        Ok(Ok(None)) => Outcome::FlushedNothing(true),
        // Without the hint, the leader finds the end of the common log by a binary search.
        Ok(Err(AppendError::Conflict { log_id, hint: _ })) => Outcome::Conflict(encode_log_id(&log_id)),
        Ok(Err(AppendError::HigherVote(vote))) => Outcome::HigherVote(encode_vote(&vote)),
        Err(why) => Outcome::Broken(why),
    };
    internal::AppendResponse { pipeline, outcome: Some(outcome), ..internal::AppendResponse::default() }
}

pub fn decode_append_result(
    answer: internal::AppendResponse,
) -> Result<Result<AppendResult<TypeConfig>, String>, BadMessage> {
    use append_response::Outcome;
    Ok(match answer.outcome.ok_or(BadMessage::Missing("outcome"))? {
        Outcome::Flushed(id) => Ok(Ok(Some(decode_log_id(id)))),
        Outcome::FlushedNothing(_) => Ok(Ok(None)),
        Outcome::Conflict(id) => Ok(Err(AppendError::Conflict { log_id: decode_log_id(id), hint: None })),
        Outcome::HigherVote(vote) => Ok(Err(AppendError::HigherVote(decode_vote(Some(vote))?))),
        Outcome::Broken(why) => Err(why),
    })
}

pub fn encode_vote_request(request: &VoteRequest<TypeConfig>) -> internal::VoteRequest {
    internal::VoteRequest {
        vote: Some(encode_vote(&request.vote)),
        last: request.last_log_id.as_ref().map(encode_log_id),
        transfer_from: request.leadership_transfer_from.as_ref().map(encode_vote),
    }
}

pub fn decode_vote_request(request: internal::VoteRequest) -> Result<VoteRequest<TypeConfig>, BadMessage> {
    let mut decoded = VoteRequest::new(decode_vote(request.vote)?, request.last.map(decode_log_id));
    decoded.leadership_transfer_from =
        request.transfer_from.map(|from| decode_vote(Some(from))).transpose()?;
    Ok(decoded)
}

/// Encodes the response to a vote request.
pub fn encode_vote_response(answer: &VoteResponse<TypeConfig>) -> internal::VoteResponse {
    internal::VoteResponse {
        vote: Some(encode_vote(&answer.vote)),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(encode_log_id),
    }
}

/// Decodes the response to a vote request.
pub fn decode_vote_response(answer: internal::VoteResponse) -> Result<VoteResponse<TypeConfig>, BadMessage> {
    Ok(VoteResponse::new(decode_vote(answer.vote)?, answer.last.map(decode_log_id), answer.granted))
}

/// Encodes a leadership transfer.
pub fn encode_transfer(request: &TransferLeaderRequest<TypeConfig>) -> internal::TransferRequest {
    internal::TransferRequest {
        from_leader: Some(encode_vote(request.from_leader())),
        to_replica: *request.to_node_id(),
        last: request.last_log_id().map(encode_log_id),
    }
}

/// Decodes a leadership transfer.
pub fn decode_transfer(
    request: internal::TransferRequest,
) -> Result<TransferLeaderRequest<TypeConfig>, BadMessage> {
    let from = decode_vote(request.from_leader)?;
    Ok(TransferLeaderRequest::new(from, request.to_replica, request.last.map(decode_log_id)))
}

/// Encodes the result of a leadership transfer.
pub(crate) fn encode_transfer_result(
    answer: &TransferLeaderResponse<TypeConfig>,
) -> internal::TransferResponse {
    use transfer_response::Outcome;
    let outcome = match answer {
        Ok(()) => Outcome::Ok(true),
        Err(TransferLeaderError::VoteChanged { actual, .. }) => Outcome::VoteChanged(encode_vote(actual)),
        Err(TransferLeaderError::LogNotFlushed { actual: Some(id), .. }) => {
            Outcome::NotFlushed(encode_log_id(id))
        }
        Err(TransferLeaderError::LogNotFlushed { actual: None, .. }) => Outcome::NothingFlushed(true),
    };
    internal::TransferResponse { outcome: Some(outcome) }
}

/// Decodes the result of a leadership transfer. The expected values come from the request.
pub(crate) fn decode_transfer_result(
    answer: internal::TransferResponse,
    request: &TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, BadMessage> {
    use transfer_response::Outcome;
    let not_flushed =
        |actual| TransferLeaderError::LogNotFlushed { expected: request.last_log_id().copied(), actual };
    Ok(match answer.outcome.ok_or(BadMessage::Missing("outcome"))? {
        Outcome::Ok(_) => Ok(()),
        Outcome::VoteChanged(vote) => Err(TransferLeaderError::VoteChanged {
            expected: *request.from_leader(),
            actual: decode_vote(Some(vote))?,
        }),
        Outcome::NotFlushed(id) => Err(not_flushed(Some(decode_log_id(id)))),
        Outcome::NothingFlushed(_) => Err(not_flushed(None)),
    })
}

/// Encodes the last entry and the membership of a snapshot.
pub fn encode_snapshot_meta(meta: &SnapshotMeta) -> Bytes {
    let record = MembershipRecord {
        applied: meta.last_log_id.as_ref().map(position_of),
        changed_at: meta.last_membership.log_id().as_ref().map(position_of),
        membership: membership_out(meta.last_membership.membership()),
    };
    record.encode()
}

/// Decodes the last entry and the membership of a snapshot.
pub fn decode_snapshot_meta(bytes: &[u8]) -> Result<SnapshotMeta, BadMessage> {
    let record = MembershipRecord::decode(bytes)?;
    let changed_at = record.changed_at.map(log_id_of);
    Ok(SnapshotMeta {
        last_log_id: record.applied.map(log_id_of),
        last_membership: StoredMembership::new(changed_at, membership_in(record.membership)?),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use placement::NodeId;
    use raft_log::type_config::{Entry, EntryData, Membership, ReplicaLocation};

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    #[test]
    fn appends_round_trip() {
        let append = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(3, 9),
            prev_log_id: Some(id(2, 7)),
            entries: vec![
                Entry::new(id(3, 8), EntryPayload::Blank),
                Entry::new(id(3, 9), EntryPayload::Normal(EntryData(Bytes::from_static(b"x")))),
            ],
            leader_commit: None,
        };
        let back = decode_append(encode_append(&append, 4, 5)).unwrap();
        assert_eq!(format!("{back:?}"), format!("{append:?}"));
        let results = [
            Ok(Ok(Some(id(3, 9)))),
            Ok(Ok(None)),
            Ok(Err(AppendError::Conflict { log_id: id(2, 7), hint: None })),
            Ok(Err(AppendError::HigherVote(Vote::new(8, 1)))),
            Err("closed".to_owned()),
        ];
        for result in results {
            assert_eq!(decode_append_result(encode_append_result(1, result.clone())).unwrap(), result);
        }
    }

    #[test]
    fn votes_and_transfers_round_trip() {
        let mut request = VoteRequest::<TypeConfig>::new(Vote::new(5, 2), Some(id(4, 1)));
        request.leadership_transfer_from = Some(Vote::new_committed(4, 1));
        assert_eq!(decode_vote_request(encode_vote_request(&request)).unwrap(), request);
        let answer = VoteResponse::<TypeConfig>::new(Vote::new_committed(6, 1), None, true);
        assert_eq!(decode_vote_response(encode_vote_response(&answer)).unwrap(), answer);
        let transfer = TransferLeaderRequest::<TypeConfig>::new(Vote::new_committed(5, 1), 2, Some(id(5, 9)));
        assert_eq!(decode_transfer(encode_transfer(&transfer)).unwrap(), transfer);
        let not_flushed = Err(TransferLeaderError::LogNotFlushed { expected: Some(id(5, 9)), actual: None });
        for answer in [Ok(()), not_flushed] {
            assert_eq!(decode_transfer_result(encode_transfer_result(&answer), &transfer).unwrap(), answer);
        }
    }

    #[test]
    fn a_message_without_a_vote_is_rejected() {
        assert!(matches!(
            decode_append(internal::AppendRequest::default()),
            Err(BadMessage::Missing("vote"))
        ));
        assert!(matches!(decode_vote(Some(internal::Vote::default())), Err(BadMessage::Missing(_))));
    }

    #[test]
    fn snapshot_metadata_round_trips() {
        let location = ReplicaLocation { node: NodeId(uuid::Uuid::from_u128(7)) };
        let membership = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, location)])).unwrap();
        let full = SnapshotMeta {
            last_log_id: Some(id(2, 40)),
            last_membership: StoredMembership::new(Some(id(1, 3)), membership),
        };
        for meta in [SnapshotMeta::default(), full] {
            assert_eq!(decode_snapshot_meta(&encode_snapshot_meta(&meta)).unwrap(), meta);
        }
    }
}
