//! How clients authenticate: the header of HTTP and gRPC, the session of a browser, and `AUTH` of the
//! text and the Redis protocol. Only the right name with the right secret may have access. The input
//! is also parsed as the file with the contexts of `trilith`.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use cli::contexts::Contexts;
use proto::v1::credential::Kind;
use proto::v1::{Credential, Failure, User};
use runtime::observability::Protocol;
use runtime::security::access::{AccessControl, Caller};
use server::basic_authentication;
use server::connections::ClientConnection;
use server::http::session;
use server::resp::parse::Parser;
use server::text::command::{Command, Secret};
use server::text::line::{Event, LineReader, escape};
use state_machine::access::{AccessPolicy, SecurityMode};

const NAME: &str = "ann";
const SECRET: &str = "secret";
const SECRET_SHA256: [u8; 32] = [
    0x2b, 0xb8, 0x0d, 0x53, 0x7b, 0x1d, 0xa3, 0xe3, 0x8b, 0xd3, 0x03, 0x61, 0xaa, 0x85, 0x56, 0x86, 0xbd,
    0xe0, 0xea, 0xcd, 0x71, 0x62, 0xfe, 0xf6, 0xa2, 0x5f, 0xe9, 0x7b, 0xf5, 0x27, 0xa2, 0x5b,
];
/// More than the longest input, escaped.
const MAX_BYTES: usize = 64 << 10;

static ACCESS: LazyLock<Arc<AccessControl>> = LazyLock::new(|| {
    let credential = Credential { kind: Some(Kind::TokenSha256(Bytes::from_static(&SECRET_SHA256))) };
    let user = User { name: NAME.to_owned(), credentials: vec![credential], ..User::default() };
    let access = AccessControl::new(SecurityMode::Required);
    let users = Arc::new(BTreeMap::from([(NAME.to_owned(), user)]));
    access.update(AccessPolicy { mode: SecurityMode::Required, users, ..AccessPolicy::default() });
    access
});

static CLIENT: LazyLock<Arc<ClientConnection>> = LazyLock::new(|| ClientConnection::local(Protocol::Http));

pub fn run(input: (&str, &str, &str)) {
    let (text, name, secret) = input;
    let right = BASE64_STANDARD.encode(format!("{NAME}:{SECRET}"));
    assert!(!has_access(text) || text.trim_end().ends_with(&right));
    assert!(!is_user(session::authenticate(text, &CLIENT, &ACCESS)), "a session was forged");
    let header = format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{secret}")));
    assert_eq!(has_access(&header), (name, secret) == (NAME, SECRET));

    let words = ["AUTH", name, secret].map(|word| Bytes::copy_from_slice(word.as_bytes()));
    let mut line = b"AUTH|".to_vec();
    escape(name.as_bytes(), &mut line);
    line.push(b'|');
    escape(secret.as_bytes(), &mut line);
    line.push(b'\n');
    let (_, event) = LineReader::new(MAX_BYTES, words.len()).feed(&line);
    let Some(Event::Line(Ok(line))) = event else { panic!("the line is rejected: {event:?}") };
    let [_, name, secret] = words.clone();
    assert_eq!(Command::parse(line), Ok(Command::Auth(name, Secret(secret))));

    let mut request = BytesMut::from(format!("*{}\r\n", words.len()).as_bytes());
    for word in &words {
        request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        request.extend_from_slice(word);
        request.extend_from_slice(b"\r\n");
    }
    let mut parser = Parser::new(MAX_BYTES, MAX_BYTES);
    parser.restrict(true);
    assert_eq!(parser.next(&mut request), Ok(Some(words.to_vec())));

    if let Ok(contexts) = Contexts::parse(text) {
        let _ = contexts.select(None);
    }
}

/// Whether a request with this header has a user.
fn has_access(header: &str) -> bool {
    is_user(basic_authentication::authenticate(Some(header), &CLIENT, &ACCESS))
}

fn is_user(caller: impl Future<Output = Result<Caller, Failure>>) -> bool {
    match pin!(caller).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(caller) => matches!(caller, Ok(Caller::User(_))),
        Poll::Pending => panic!("only passwords take time, and the user has none"),
    }
}
