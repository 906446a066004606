//! Damaged segments of the log. Decoded records must be encoded to the same bytes. If a batch is
//! damaged, the reader must find the later batches, and so distinguish damage from the end of the
//! log.

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use placement::ReplicaId;
use raft_log::engine::Record;
use raft_log::segments::batch::{decode, encode, first, holds_later};
use raft_log::type_config::{Entry, EntryData, LogId};

const SECRET: u64 = 7;
const HEADER_BYTES: usize = 16;
const MAX_BATCHES: usize = 5;

pub fn run(input: (&[u8], Vec<u8>, u32, u8)) {
    let (input_bytes, lengths, position, flipped_bits) = input;
    if let Some(records) = decode(input_bytes, None) {
        let mut encoded = Vec::new();
        encode(&records, SECRET, 1, None, &mut encoded).expect("only encryption can fail");
        assert_eq!(encoded.get(HEADER_BYTES..HEADER_BYTES + input_bytes.len()), Some(input_bytes));
    }
    let _ = read(input_bytes);

    let mut file = Vec::new();
    let mut ends = Vec::new();
    for (number, length) in (1_u64..).zip(lengths.into_iter().take(MAX_BATCHES)) {
        let payload = EntryPayload::Normal(EntryData(Bytes::from(vec![length; length.into()])));
        let entries = vec![Entry::new(LogId::new_term_index(1, number), payload)];
        let records = [Record::Append { replica: ReplicaId(7), entries }];
        encode(&records, SECRET, number, None, &mut file).expect("only encryption can fail");
        ends.push(file.len());
    }
    // Unused space at the end of the file.
    file.resize(file.len() + 64, 0);
    assert_eq!(read(&file), (ends.len(), false));
    let position = position as usize % file.len();
    let damaged_batch = ends.iter().take_while(|end| **end <= position).count();
    file[position] ^= flipped_bits;
    let (intact, is_damaged) = read(&file);
    // Changes of padding have no effect.
    if intact < ends.len() {
        assert_eq!(
            (intact, is_damaged),
            (damaged_batch, damaged_batch + 1 < ends.len()),
            "position {position} of {ends:?}"
        );
    }
}

/// Returns the number of intact batches at the beginning, and whether later ones follow damage.
fn read(mut rest: &[u8]) -> (usize, bool) {
    let mut intact = 0;
    while let Some(batch) = first(rest, SECRET, intact as u64 + 1) {
        intact += 1;
        rest = rest.get(batch.length..).unwrap_or_default();
    }
    (intact, holds_later(rest, SECRET, intact as u64 + 1))
}
