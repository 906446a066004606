//! Records on disk. The input is decoded as each kind of record. A decoded record must be encoded
//! to the same bytes, or, if a record has several encodings, must stay the same when it is encoded
//! and decoded again.

use std::fmt::Debug;

use bytes::Bytes;
use meta::MetaState;
use peer_network::wire::{decode_snapshot_meta, encode_snapshot_meta};
use placement::ReplicaId;
use proto::v1::IndexType;
use raft_log::engine::Record;
use raft_log::entry::{decode_entry, encode_entry};
use raft_log::keys::{self, KeySink};
use state_machine::change::ChangeSet;
use state_machine::index::value::length_in;
use state_machine::item::StoredItem;
use state_machine::partition::{Descriptor, Progress};

const REPLICA: ReplicaId = ReplicaId(7);

pub fn run(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);

    if let Ok(item) = StoredItem::decode(bytes.clone()) {
        assert_eq!(StoredItem::decode_head(&bytes), Ok((item.version, item.expires_at_ms)));
        assert_eq!(item.encode(), bytes);
    }
    if let Ok(changes) = ChangeSet::decode(bytes.clone()) {
        assert_eq!(changes.encode(), bytes);
    }
    if let Ok(entry) = decode_entry(bytes.clone()) {
        assert_eq!(encode_entry(&entry), bytes);
    }
    if let Some(vote) = keys::decode_vote(&bytes) {
        assert_eq!(encoded_value(Record::Vote { replica: REPLICA, vote }), bytes);
    }
    if let Some(log_id) = keys::decode_log_id(&bytes) {
        assert_eq!(encoded_value(Record::Committed { replica: REPLICA, log_id: Some(log_id) }), bytes);
    }
    if let Some(record) = keys::decode_replica_record(REPLICA, &bytes) {
        assert_eq!(encoded_value(Record::Replica(record)), bytes);
    }
    check_round_trip(decode_snapshot_meta(&bytes), |meta| decode_snapshot_meta(&encode_snapshot_meta(meta)));
    check_round_trip(Progress::decode(&bytes), |progress| Progress::decode(&progress.encode()));
    check_round_trip(Descriptor::decode(&bytes), |descriptor| Descriptor::decode(&descriptor.encode()));
    // The record of the users. Its key is stable.
    check_round_trip(MetaState::load([(vec![10], bytes.clone())]), |state| {
        let users = state.records().into_iter().filter(|record| record.key == [10_u8]);
        MetaState::load(users.filter_map(|record| Some((record.key, record.value?))))
    });
    for kind in [IndexType::String, IndexType::Number, IndexType::Bool, IndexType::Timestamp] {
        assert!(length_in(kind, &bytes).is_none_or(|length| length <= bytes.len()));
    }
}

fn check_round_trip<T: PartialEq + Debug, E: Debug>(
    decoded: Result<T, E>,
    encode_and_decode: impl Fn(&T) -> Result<T, E>,
) {
    if let Ok(decoded) = decoded {
        assert_eq!(encode_and_decode(&decoded).expect("the record was encoded correctly"), decoded);
    }
}

/// Returns the value that the log writes for this record.
fn encoded_value(record: Record) -> Bytes {
    struct LastValue(Bytes);
    impl KeySink for LastValue {
        fn put(&mut self, _key: &[u8], value: Bytes) {
            self.0 = value;
        }
        fn delete(&mut self, _key: &[u8]) {}
        fn delete_range(&mut self, _from: &[u8], _to: &[u8]) {}
    }
    let mut last = LastValue(Bytes::new());
    keys::lower(&record, &mut last);
    last.0
}
