//! Write-ahead log files after a crash or damage. An incomplete last record must be truncated at
//! its start. Damage before another record must not be treated as an incomplete last record.

use raft_log::wal::damage::examine;

const BLOCK_BYTES: usize = 32 * 1024;
const HEADER_BYTES: usize = 7;
/// The header of a batch has its sequence number and the number of its changes.
const BATCH_HEADER_BYTES: usize = 12;
const MAX_RECORDS: usize = 5;

/// The position of a record in its file.
#[derive(Debug, Clone, Copy)]
struct Record {
    start: usize,
    end: usize,
}

pub fn run(input: (&[u8], Vec<u16>, u32, u8)) {
    let (input_bytes, lengths, position, flipped_bits) = input;
    let _ = examine(&mut &*input_bytes);

    let (mut file, records) = write(&lengths);
    assert_eq!(examine(&mut &file[..]).expect("reads from memory do not fail"), None);
    let position = position as usize % (file.len() + 1);
    let damage = examine(&mut file.get(..position).expect("the position is in the file"))
        .expect("reads from memory do not fail");
    let intact_end =
        records.iter().take_while(|record| record.end <= position).last().map_or(0, |record| record.end);
    let next_start = records
        .iter()
        .find(|record| record.end > position)
        .map_or(position, |record| record.start.min(position));
    match damage {
        None => assert!(
            position == intact_end || position == next_start && position.is_multiple_of(BLOCK_BYTES),
            "position {position} is within a record"
        ),
        Some(damage) => {
            // The padding at the end of a block may be kept or truncated.
            assert!(
                (intact_end..=next_start).contains(&(damage.record_start as usize)),
                "{damage:?}, expected {next_start}"
            );
            assert!(!damage.later_record, "{damage:?}");
        }
    }

    let damaged_record = records.iter().position(|record| (record.start..record.end).contains(&position));
    if let (Some(index), true) = (damaged_record, flipped_bits != 0) {
        file[position] ^= flipped_bits;
        let damage = examine(&mut &file[..])
            .expect("reads from memory do not fail")
            .expect("the checksum detects the change");
        assert_eq!(damage.record_start as usize, records[index].start);
        assert_eq!(
            damage.later_record,
            index + 1 < records.len(),
            "{damage:?} in record {index} of {records:?}"
        );
    }
}

/// Creates a file with batches of these lengths, in the format of RocksDB. Batches with an odd
/// length end near the end of a block, where records are split. A fuzzer would hardly find these
/// cases.
fn write(lengths: &[u16]) -> (Vec<u8>, Vec<Record>) {
    let mut file = Vec::new();
    let mut records = Vec::new();
    for (number, length) in lengths.iter().take(MAX_RECORDS).enumerate() {
        let free_bytes = BLOCK_BYTES - file.len() % BLOCK_BYTES;
        let length = match length % 2 {
            0 => usize::from(length / 2),
            _ => free_bytes.saturating_sub(HEADER_BYTES + BATCH_HEADER_BYTES + usize::from(length / 2 % 32)),
        };
        let mut batch = (number as u64 + 1).to_le_bytes().to_vec();
        batch.resize(BATCH_HEADER_BYTES + length, number as u8);
        let mut start = None;
        let mut rest = &batch[..];
        loop {
            let free_bytes = BLOCK_BYTES - file.len() % BLOCK_BYTES;
            if free_bytes < HEADER_BYTES {
                file.resize(file.len() + free_bytes, 0);
                continue;
            }
            let (payload, remaining) = rest.split_at(rest.len().min(free_bytes - HEADER_BYTES));
            let kind = match (start.is_none(), remaining.is_empty()) {
                (true, true) => 1,
                (true, false) => 2,
                (false, false) => 3,
                (false, true) => 4,
            };
            start.get_or_insert(file.len());
            let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload);
            file.extend(checksum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes());
            file.extend((payload.len() as u16).to_le_bytes());
            file.push(kind);
            file.extend(payload);
            rest = remaining;
            if rest.is_empty() {
                break;
            }
        }
        records.push(Record { start: start.unwrap_or_default(), end: file.len() });
    }
    (file, records)
}
