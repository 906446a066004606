//! The test of a path to a node: a greeting and some padding, which the node returns.

use std::io;

use runtime::seams::network::ByteStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::transport::PROTOCOL_VERSION;

/// The first bytes of a probe.
pub(crate) const GREETING: [u8; 8] = [b't', b'r', b'p', b'r', b'o', b'b', b'e', PROTOCOL_VERSION];
/// More than a jumbo frame. With a wrong MTU, a link loses only full packets.
const PADDING_BYTES: usize = 10 << 10;

/// Probes a new connection. The caller limits the time.
pub(crate) async fn send(mut stream: Box<dyn ByteStream>) -> io::Result<()> {
    let mut padding = vec![0; PADDING_BYTES];
    stream.write_all(&[&GREETING[..], &padding].concat()).await?;
    stream.flush().await?;
    stream.read_exact(&mut padding).await.map(drop)
}

/// Responds to a probe whose greeting was read. The caller limits the time.
pub(crate) async fn respond(stream: &mut impl ByteStream) -> io::Result<()> {
    let mut padding = vec![0; PADDING_BYTES];
    stream.read_exact(&mut padding).await?;
    stream.write_all(&padding).await?;
    stream.flush().await
}
