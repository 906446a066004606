//! Input of the text protocol. The lines must not depend on how the input is divided into chunks,
//! the reader must respect its limits, and encoded lines must be parsed correctly.

use server::text::command::Command;
use server::text::line::{Event, LineReader, escape};

const MAX_LINE_BYTES: usize = 256;
const MAX_FIELDS: usize = 9;

pub fn run(input: (u8, &[u8])) {
    let (chunk_bytes, input) = input;
    let events = read(input, input.len().max(1));
    assert_eq!(events, read(input, usize::from(chunk_bytes).max(1)));
    for event in events {
        let Event::Line(Ok(line)) = event else { continue };
        assert!(line.bytes.len() <= MAX_LINE_BYTES && line.ends.len() <= MAX_FIELDS);
        let mut encoded = Vec::new();
        for (index, field) in line.fields().enumerate() {
            if index > 0 {
                encoded.push(b'|');
            }
            escape(field, &mut encoded);
        }
        encoded.push(b'\n');
        let again = read(&encoded, encoded.len());
        let [Event::Line(Ok(again))] = again.as_slice() else { panic!("{again:?}") };
        assert_eq!((&again.bytes, &again.ends), (&line.bytes, &line.ends));
        match Command::parse(line) {
            Ok(Command::Batch(pairs)) => assert!(!pairs.is_empty()),
            Ok(_) => {}
            Err(error) => assert!(!error.to_string().is_empty()),
        }
    }
}

fn read(input: &[u8], chunk_bytes: usize) -> Vec<Event> {
    let mut reader = LineReader::new(MAX_LINE_BYTES, MAX_FIELDS);
    let mut events = Vec::new();
    for mut rest in input.chunks(chunk_bytes) {
        while !rest.is_empty() {
            let (consumed, event) = reader.feed(rest);
            assert!(consumed > 0 || matches!(event, Some(Event::InvalidByte(_))));
            assert!(reader.held_bytes() <= 4 * (MAX_LINE_BYTES + 8 * MAX_FIELDS));
            rest = rest.get(consumed..).expect("the reader consumes at most its input");
            events.extend(event);
            if matches!(events.last(), Some(Event::InvalidByte(_))) {
                return events;
            }
        }
    }
    events
}
