//! A TCP proxy that delays all data, as the network between zones does. Not every kernel has `netem`.
//!
//! It uses threads, because tokio's timers are only accurate to a millisecond.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 64 << 10;
/// With this many chunks on their way in one direction, the proxy stops reading.
const MAX_CHUNKS: usize = 1_024;

#[derive(clap::Args)]
pub struct Proxy {
    /// The address of the proxy.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The address to which it forwards connections.
    #[arg(long, value_name = "IP:PORT")]
    target: SocketAddr,
    /// The time that is added to each round trip.
    #[arg(long)]
    round_trip_ms: u64,
}

impl Proxy {
    /// Runs until the process exits.
    pub fn run(&self) -> io::Result<()> {
        serve(&TcpListener::bind(self.listen)?, self.target, Duration::from_millis(self.round_trip_ms));
        Ok(())
    }
}

fn serve(listener: &TcpListener, target: SocketAddr, round_trip: Duration) {
    for client in listener.incoming().flatten() {
        // If the target is down, the client sees its connection closed.
        let _ = TcpStream::connect(target).and_then(|server| {
            forward(client.try_clone()?, server.try_clone()?, round_trip / 2)?;
            forward(server, client, round_trip / 2)
        });
    }
}

/// Copies one direction of a connection, until either side closes it.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(MAX_CHUNKS);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let chunk = buffer.get(..length).unwrap_or_default().to_vec();
            if sender.send((Instant::now() + delay, chunk)).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_returns_complete_and_not_before_the_round_trip() {
        let echo = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let round_trip = Duration::from_millis(50);
        let target = echo.local_addr().unwrap();
        let proxy = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = proxy.local_addr().unwrap();
        thread::spawn(move || serve(&proxy, target, round_trip));
        thread::spawn(move || {
            let (stream, _) = echo.accept()?;
            io::copy(&mut &stream, &mut &stream)
        });
        let mut client = TcpStream::connect(address).unwrap();
        let sent: Vec<u8> = (0..=u8::MAX).cycle().take(3 * CHUNK_BYTES).collect();
        let began = Instant::now();
        let mut received = vec![0; sent.len()];
        client.write_all(&sent).unwrap();
        client.read_exact(&mut received).unwrap();
        assert!(received == sent && began.elapsed() >= round_trip);
    }
}
