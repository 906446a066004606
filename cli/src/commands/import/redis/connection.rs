//! A blocking connection to a Redis, which sends pipelines and reads their replies one by one.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use rustls_platform_verifier::BuilderVerifierExt as _;
use url::Url;

use crate::exit::UsageError;
use crate::item_file::MAX_ITEM_BYTES;

const DEFAULT_PORT: u16 = 6379;
/// How long connecting, or one read or write, may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a line, which is a number, a status or an error.
const MAX_LINE_BYTES: u64 = 64 << 10;

/// A connection to a database.
pub struct RedisConnection {
    name: String,
    /// The database in the URL.
    pub database: Option<u64>,
    stream: BufReader<Box<dyn Stream>>,
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

impl RedisConnection {
    /// Connects to `redis://USER:PASSWORD@HOST:PORT/DB`, or `rediss://…` with TLS.
    pub fn open(url: &str) -> anyhow::Result<Self> {
        let url = Url::parse(url).map_err(|error| UsageError(format!("invalid URL: {error}")))?;
        let is_encrypted = match url.scheme() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            other => {
                let why = format!("unknown scheme {other}: use redis://HOST:PORT/DB, or rediss:// for TLS");
                return Err(UsageError(why).into());
            }
        };
        // Without the password.
        let host = url.host_str().unwrap_or_default();
        let name = format!("Redis at {host}:{}", url.port().unwrap_or(DEFAULT_PORT));
        let database = match url.path().trim_matches('/') {
            "" => Ok(None),
            number => number.parse::<u64>().map(Some),
        };
        // The path can be the rest of a password with a slash.
        let database =
            database.map_err(|_| UsageError("the path of the URL is not the number of a database".into()))?;
        let open = || {
            let stream = connect(&url)?;
            let stream: Box<dyn Stream> =
                if is_encrypted { Box::new(encrypt(stream, host)?) } else { Box::new(stream) };
            let mut connection = Self { name: name.clone(), database, stream: BufReader::new(stream) };
            connection.authenticate(&url)?;
            connection.select(database.unwrap_or(0))?;
            io::Result::Ok(connection)
        };
        // Not as the source of the error: a connection that the server closes would count as a closed
        // pipe of this program.
        open().map_err(|error| anyhow::anyhow!("cannot connect to {name}: {error}"))
    }

    /// The name of the server for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn select(&mut self, database: u64) -> io::Result<()> {
        self.call(&[b"SELECT", database.to_string().as_bytes()])
    }

    /// Sends commands.
    pub fn send(&mut self, commands: &[u8]) -> io::Result<()> {
        let stream = self.stream.get_mut();
        stream.write_all(commands)?;
        stream.flush()
    }

    /// Reads a reply that is an integer.
    pub fn integer(&mut self) -> io::Result<i64> {
        match self.line()? {
            (b':', number) => parse(&number),
            line => Err(unexpected(&line)),
        }
    }

    /// Reads a reply that is an integer. Returns `None` for nil or an error.
    pub fn optional_integer(&mut self) -> io::Result<Option<i64>> {
        match self.line()? {
            (b':', number) => parse(&number).map(Some),
            (b'-', _) => Ok(None),
            (b'$', length) if length == b"-1" => Ok(None),
            line => Err(unexpected(&line)),
        }
    }

    /// Reads the beginning of a reply that is a string or nil. The caller reads the bytes from [`Self::input`], and
    /// ends with [`Self::skip_string`].
    pub fn string_length(&mut self) -> io::Result<Option<u64>> {
        match self.line()? {
            (b'$', length) if length == b"-1" => Ok(None),
            (b'$', length) => parse(&length).map(Some),
            line => Err(unexpected(&line)),
        }
    }

    /// The bytes that the server sends.
    pub fn input(&mut self) -> &mut dyn BufRead {
        &mut self.stream
    }

    /// Skips the remaining bytes of a string, and its line ending.
    pub fn skip_string(&mut self, remaining: u64) -> io::Result<()> {
        io::copy(&mut (&mut self.stream).take(remaining), &mut io::sink())?;
        self.stream.read_exact(&mut [0; 2])
    }

    /// Reads the beginning of a reply that is an array, and returns the number of its elements.
    pub fn array(&mut self) -> io::Result<u64> {
        match self.line()? {
            (b'*', count) => parse(&count),
            line => Err(unexpected(&line)),
        }
    }

    /// Reads a reply that is a string or a status.
    pub fn string(&mut self) -> io::Result<Bytes> {
        self.optional_string()?.ok_or_else(|| io::Error::other("unexpected reply: nil"))
    }

    /// Reads a reply that is a string, a status or nil.
    pub fn optional_string(&mut self) -> io::Result<Option<Bytes>> {
        let length = match self.line()? {
            (b'+', status) => return Ok(Some(status.into())),
            (b'$', length) if length == b"-1" => return Ok(None),
            (b'$', length) => parse::<usize>(&length)?,
            line => return Err(unexpected(&line)),
        };
        if length > MAX_ITEM_BYTES {
            let why = format!("a reply has {length} bytes, but the maximum is {MAX_ITEM_BYTES}");
            return Err(io::Error::other(why));
        }
        let mut bytes = vec![0; length + 2];
        self.stream.read_exact(&mut bytes)?;
        bytes.truncate(length);
        Ok(Some(bytes.into()))
    }

    fn authenticate(&mut self, url: &Url) -> io::Result<()> {
        let Some(password) = url.password() else { return Ok(()) };
        let user: Vec<u8> = percent_decode_str(url.username()).collect();
        let password: Vec<u8> = percent_decode_str(password).collect();
        // Before version 6, Redis had no users.
        let result = match user.is_empty() {
            true => self.call(&[b"AUTH", &password]),
            false => self.call(&[b"AUTH", &user, &password]),
        };
        // A server that does not know the command quotes its arguments.
        let quoted = format!("'{}'", String::from_utf8_lossy(&password));
        result.map_err(|error| io::Error::other(error.to_string().replace(&quoted, proto::redact::HIDDEN)))
    }

    /// Sends a command whose reply is only a status.
    fn call(&mut self, command: &[&[u8]]) -> io::Result<()> {
        let mut encoded = Vec::new();
        add_command(&mut encoded, command);
        self.send(&encoded)?;
        self.string().map(drop)
    }

    /// Reads a line, and returns its type and the rest without the line ending.
    fn line(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let mut line = Vec::new();
        let read = (&mut self.stream).take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
        read.map_err(|error| match error.kind() {
            // This is how a socket reports a timeout.
            io::ErrorKind::WouldBlock => {
                io::Error::new(io::ErrorKind::TimedOut, "the server did not respond")
            }
            _ => error,
        })?;
        match line.strip_suffix(b"\r\n").and_then(|line| line.split_first()) {
            Some((kind, rest)) => Ok((*kind, rest.to_vec())),
            None if line.is_empty() => {
                Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection"))
            }
            None => Err(io::Error::other(format!("not a reply of Redis: {}", line.escape_ascii()))),
        }
    }
}

/// Adds a command to others that are sent together.
pub fn add_command(commands: &mut Vec<u8>, words: &[&[u8]]) {
    commands.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        commands.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        commands.extend_from_slice(word);
        commands.extend_from_slice(b"\r\n");
    }
}

fn connect(url: &Url) -> io::Result<TcpStream> {
    let mut connected = Err(io::Error::other("the host has no address"));
    for address in url.socket_addrs(|| Some(DEFAULT_PORT))? {
        connected = TcpStream::connect_timeout(&address, TIMEOUT);
        if connected.is_ok() {
            break;
        }
    }
    let stream = connected?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Encrypts a connection, and verifies the server's certificate with the authorities that the system
/// trusts.
fn encrypt(stream: TcpStream, host: &str) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let provider = issuer::crypto_provider();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_platform_verifier())
        .map_err(io::Error::other)?
        .with_no_client_auth();
    // An IPv6 address has brackets in a URL.
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let host = ServerName::try_from(host).map_err(io::Error::other)?;
    let connection = ClientConnection::new(Arc::new(config), host).map_err(io::Error::other)?;
    Ok(StreamOwned::new(connection, stream))
}

fn parse<T: std::str::FromStr>(number: &[u8]) -> io::Result<T> {
    let parsed = std::str::from_utf8(number).ok().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| io::Error::other(format!("not a number in a reply: {}", number.escape_ascii())))
}

/// The error for a reply of the wrong type, or for an error that the server returned.
fn unexpected((kind, text): &(u8, Vec<u8>)) -> io::Error {
    let text = String::from_utf8_lossy(text);
    match kind {
        b'-' => io::Error::other(text.into_owned()),
        _ => io::Error::other(format!("unexpected reply: {}{text}", char::from(*kind))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_rejected() {
        for (url, part) in [
            ("http://localhost", "unknown scheme http"),
            ("redis://localhost/orders", "the path of the URL is not the number"),
            ("redis://localhost:port", "invalid URL"),
        ] {
            let error = RedisConnection::open(url).err().unwrap();
            assert!(error.is::<UsageError>() && error.to_string().contains(part), "{url}: {error}");
        }
    }
}
