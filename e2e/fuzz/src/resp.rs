//! Input of the Redis protocol. The requests must not depend on how the input is divided into
//! chunks, the parser must respect its limits, and encoded requests must be parsed correctly. No
//! command may panic, or damage a collection.

use bytes::{Bytes, BytesMut};
use redis_commands::Error;
use redis_commands::memory::MemoryStore;
use server::resp::parse::{Parser, ProtocolError, Request};

const MAX_ARGUMENT_BYTES: usize = 200;
const MAX_REQUEST_BYTES: usize = 1000;

pub fn run(input: (u8, &[u8])) {
    let (chunk_bytes, input) = input;
    let result = read(input, input.len().max(1));
    assert_eq!(result, read(input, usize::from(chunk_bytes).max(1)));
    let (requests, error) = result;
    let mut store = MemoryStore::default();
    for request in requests {
        assert!(!request.is_empty());
        assert_ne!(store.run(MemoryStore::environment(None), &request), Err(Error::Interrupted));
        let bytes: usize = request.iter().map(Bytes::len).sum();
        let fits = bytes + request.len() * size_of::<Bytes>() <= MAX_REQUEST_BYTES
            && request.iter().all(|argument| argument.len() <= MAX_ARGUMENT_BYTES);
        // The limits do not apply to inline commands, which have a length limit of their own.
        assert!(fits || bytes <= input.len());
        if fits {
            let encoded = encode(&request);
            assert_eq!(read(&encoded, encoded.len()), (vec![request], None));
        }
    }
    if let Some(error) = error {
        assert!(error.to_string().starts_with("Protocol error: "));
    }
}

/// Returns the parsed requests, and the error that ended the parsing, if any.
fn read(input: &[u8], chunk_bytes: usize) -> (Vec<Request>, Option<ProtocolError>) {
    let mut parser = Parser::new(MAX_ARGUMENT_BYTES, MAX_REQUEST_BYTES);
    let mut buffer = BytesMut::new();
    let mut requests = Vec::new();
    for chunk in input.chunks(chunk_bytes) {
        buffer.extend_from_slice(chunk);
        loop {
            match parser.next(&mut buffer) {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            }
        }
        assert!(parser.held_bytes() <= MAX_REQUEST_BYTES);
    }
    (requests, None)
}

/// Encodes a request as clients do.
fn encode(request: &Request) -> Vec<u8> {
    let mut encoded = format!("*{}\r\n", request.len()).into_bytes();
    for argument in request {
        encoded.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        encoded.extend_from_slice(argument);
        encoded.extend_from_slice(b"\r\n");
    }
    encoded
}
