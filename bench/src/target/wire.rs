//! Pipelined TCP connections for simple protocols.
//!
//! Redis, NATS and ZooKeeper have protocols that need only a few lines of code here. Compared with
//! their client libraries, this takes less CPU time from the servers on the same machine. It also
//! adds no dependencies, whose features would be enabled in the storage node as well.

use std::{collections::HashMap, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{Connection, Outcome, Request, Response, TargetError, Ticket};

/// A server on the same machine accepts sooner, or is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Size of the read buffer.
const READ_SIZE: usize = 64 << 10;

/// Encodes operations and decodes responses in the protocol of one system.
pub trait Protocol: Send + 'static {
    /// Appends a request to `out`. Its response has the same `number`.
    /// Without a value, the operation is a get.
    fn encode(&mut self, number: u32, key: &Bytes, value: Option<&Bytes>, out: &mut BytesMut);

    /// Takes the next response from `incoming`, or returns `None` if it is incomplete. Messages
    /// that the server expects in return, such as pongs, are appended to `out`.
    fn decode(
        &mut self,
        incoming: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Result<Option<(u32, Outcome)>, TargetError>;
}

/// One TCP connection with any number of operations in flight.
#[derive(Debug)]
pub struct WireConnection<P> {
    protocol: P,
    stream: TcpStream,
    incoming: BytesMut,
    outgoing: BytesMut,
    in_flight: HashMap<u32, Ticket>,
    next_number: u32,
}

impl<P: Protocol> WireConnection<P> {
    /// A connection that is ready for operations.
    pub fn new(protocol: P, stream: TcpStream) -> Self {
        Self {
            protocol,
            stream,
            incoming: BytesMut::with_capacity(READ_SIZE),
            outgoing: BytesMut::with_capacity(READ_SIZE),
            in_flight: HashMap::new(),
            next_number: 0,
        }
    }
}

impl<P: Protocol> Connection for WireConnection<P> {
    async fn send(&mut self, batch: &mut Vec<Request>) -> Result<(), TargetError> {
        for Request { operation, ticket } in batch.drain(..) {
            let number = self.next_number;
            // Some protocols use signed numbers and reserve the negative ones.
            self.next_number = (number + 1) & 0x7fff_ffff;
            self.in_flight.insert(number, ticket);
            let (key, value) = operation.into_put_or_get()?;
            self.protocol.encode(number, &key, value.as_ref(), &mut self.outgoing);
        }
        Ok(self.stream.write_all_buf(&mut self.outgoing).await?)
    }

    async fn receive(&mut self, responses: &mut Vec<Response>) -> Result<(), TargetError> {
        loop {
            let before = responses.len();
            while let Some((number, outcome)) =
                self.protocol.decode(&mut self.incoming, &mut self.outgoing)?
            {
                let ticket = self.in_flight.remove(&number);
                let ticket = ticket.ok_or(TargetError::Unexpected("no request is in flight"))?;
                responses.push(Response { ticket, outcome });
            }
            if responses.len() > before {
                return Ok(());
            }
            // If this future is cancelled, the rest stays in the buffer and is sent with the next
            // batch.
            self.stream.write_all_buf(&mut self.outgoing).await?;
            self.incoming.reserve(READ_SIZE);
            if self.stream.read_buf(&mut self.incoming).await? == 0 {
                return Err(TargetError::StreamEnded);
            }
        }
    }
}

/// Opens a TCP connection with `TCP_NODELAY`.
pub async fn connect(endpoint: &str) -> Result<TcpStream, TargetError> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint))
        .await
        .map_err(|_| std::io::Error::from(std::io::ErrorKind::TimedOut))??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Takes the first line with its line end, or returns `None` if the line is incomplete.
pub fn take_line(incoming: &mut BytesMut) -> Option<BytesMut> {
    let end = incoming.windows(2).position(|pair| pair == b"\r\n")?;
    Some(incoming.split_to(end + 2))
}
