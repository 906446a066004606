//! Detects whether a gRPC server listens at an address, from its first bytes.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::error::ConnectErrorKind;

/// The preface of an HTTP/2 client, with an empty SETTINGS frame. A server responds with a SETTINGS
/// frame first.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const HTTP1_REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";
/// The type of a SETTINGS frame.
const SETTINGS: u8 = 4;

/// Why an endpoint cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProbeError {
    /// It does not accept connections.
    Unreachable(ConnectErrorKind, String),
    /// It uses another protocol.
    NotGrpc,
}

/// Connects to `host:port` and rejects servers that certainly do not use gRPC. A server that does
/// not respond in time may be a busy node, so it is accepted.
pub(crate) async fn probe(address: &str, within: Duration) -> Result<(), ProbeError> {
    let stream = connect(address, within).await;
    let stream =
        stream.map_err(|error| ProbeError::Unreachable(ConnectErrorKind::Other, error.to_string()))?;
    let Ok(response) = timeout(within, exchange(stream, HTTP2_PREFACE)).await else { return Ok(()) };
    let is_other = match response {
        Ok(frame) => !matches!(frame, [_, _, _, SETTINGS, _, 0, 0, 0, 0]),
        // An HTTP/1 server closes the connection after the preface, but so does a forwarded port
        // without a server.
        Err(_) => speaks_http1(address, within).await,
    };
    if is_other { Err(ProbeError::NotGrpc) } else { Ok(()) }
}

async fn speaks_http1(address: &str, within: Duration) -> bool {
    let Ok(stream) = connect(address, within).await else { return false };
    let response = timeout(within, exchange(stream, HTTP1_REQUEST)).await;
    matches!(response, Ok(Ok(response)) if response.starts_with(b"HTTP/1"))
}

async fn connect(address: &str, within: Duration) -> io::Result<TcpStream> {
    timeout(within, TcpStream::connect(address)).await?
}

/// Sends a request and reads the first nine bytes of the response, the size of an HTTP/2 frame
/// header.
async fn exchange(mut stream: TcpStream, request: &[u8]) -> io::Result<[u8; 9]> {
    stream.write_all(request).await?;
    let mut response = [0; 9];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_mins(4);

    /// Starts a server that reads one request per connection, responds and closes it. Returns its
    /// address.
    async fn server(answer: fn(&[u8]) -> &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 64];
                let length = stream.read(&mut request).await.unwrap();
                stream.write_all(answer(&request[..length])).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn servers_of_other_protocols_are_rejected() {
        let http: fn(&[u8]) -> &'static [u8] =
            |request| if request == HTTP1_REQUEST { b"HTTP/1.1 404 Not Found\r\n\r\n" } else { b"" };
        let redis: fn(&[u8]) -> &'static [u8] = |_| b"-ERR unknown command 'PRI'\r\n";
        for other in [http, redis] {
            assert_eq!(probe(&server(other).await, TEST_TIMEOUT).await, Err(ProbeError::NotGrpc));
        }
    }

    #[tokio::test]
    async fn a_server_is_accepted_unless_it_certainly_uses_another_protocol() {
        let closing = server(|_| b"").await;
        assert_eq!(probe(&closing, TEST_TIMEOUT).await, Ok(()));
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        assert_eq!(probe(&address, Duration::from_millis(50)).await, Ok(()));
        drop(silent);
        assert!(matches!(probe(&address, TEST_TIMEOUT).await, Err(ProbeError::Unreachable(..))));
    }
}
