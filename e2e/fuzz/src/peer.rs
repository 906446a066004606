//! Frames from other nodes. Decoded messages must stay the same when they are encoded and decoded
//! again, and log entries must be encoded to the same bytes.

use std::fmt::Debug;

use bytes::Bytes;
use internal::Frame;
use internal::message::Body;
use peer_network::wire::{self, BadMessage};
use prost::Message as _;

pub fn run(bytes: &[u8]) {
    let Ok(frame) = Frame::decode(Bytes::copy_from_slice(bytes)) else { return };
    for body in frame.messages.into_iter().filter_map(|message| message.body) {
        match body {
            Body::Append(append) => {
                let Ok(read) = wire::decode_append(append.clone()) else { continue };
                assert_eq!(wire::encode_append(&read, append.pipeline, append.sequence), append);
            }
            Body::AppendResponse(answer) => check_round_trip(answer, |answer| {
                let pipeline = answer.pipeline;
                wire::decode_append_result(answer).map(|result| wire::encode_append_result(pipeline, result))
            }),
            Body::Vote(request) | Body::PreVote(request) => check_round_trip(request, |request| {
                wire::decode_vote_request(request).map(|request| wire::encode_vote_request(&request))
            }),
            Body::VoteResponse(answer) | Body::PreVoteResponse(answer) => {
                check_round_trip(answer, |answer| {
                    wire::decode_vote_response(answer).map(|answer| wire::encode_vote_response(&answer))
                })
            }
            Body::Transfer(request) => check_round_trip(request, |request| {
                wire::decode_transfer(request).map(|request| wire::encode_transfer(&request))
            }),
            _ => {}
        }
    }
}

/// Checks that a decoded message can be encoded and decoded again without changes.
fn check_round_trip<M: Clone + PartialEq + Debug>(
    message: M,
    decode_and_encode: impl Fn(M) -> Result<M, BadMessage>,
) {
    if let Ok(decoded) = decode_and_encode(message) {
        assert_eq!(decode_and_encode(decoded.clone()).expect("the node encoded this message"), decoded);
    }
}
