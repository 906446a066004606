//! A TCP proxy that delays all data, as the network between zones does.
//!
//! It uses threads, because tokio's timers are only accurate to a millisecond.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::ClusterError;

const CHUNK_BYTES: usize = 64 << 10;
/// With this many chunks on their way in one direction, the proxy stops reading.
const MAX_CHUNKS: usize = 1_024;

/// A proxy. It stops accepting connections on drop.
#[derive(Debug)]
pub struct DelayProxy {
    pub address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl DelayProxy {
    /// Forwards connections to a port on loopback, and adds this time to each round trip.
    pub fn start(target: u16, round_trip: Duration) -> Result<Self, ClusterError> {
        Self::between((Ipv4Addr::LOCALHOST, 0).into(), (Ipv4Addr::LOCALHOST, target).into(), round_trip)
    }

    /// The same between any two addresses.
    pub fn between(
        listen: SocketAddr,
        target: SocketAddr,
        round_trip: Duration,
    ) -> Result<Self, ClusterError> {
        let cannot = || ClusterError::io("cannot start a proxy");
        let listener = TcpListener::bind(listen).map_err(cannot())?;
        let proxy = Self { address: listener.local_addr().map_err(cannot())?, is_stopped: Arc::default() };
        let is_stopped = Arc::clone(&proxy.is_stopped);
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !is_stopped.load(Ordering::Relaxed)).flatten() {
                // If the target is down, the client sees its connection closed.
                let _ = TcpStream::connect(target).and_then(|server| {
                    forward(client.try_clone()?, server.try_clone()?, round_trip / 2)?;
                    forward(server, client, round_trip / 2)
                });
            }
        });
        Ok(proxy)
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        // Wakes the thread. This fails only if it has ended already.
        let _ = TcpStream::connect(self.address);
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
        let proxy = DelayProxy::start(echo.local_addr().unwrap().port(), round_trip).unwrap();
        thread::spawn(move || {
            let (stream, _) = echo.accept()?;
            io::copy(&mut &stream, &mut &stream)
        });
        let mut client = TcpStream::connect(proxy.address).unwrap();
        let sent: Vec<u8> = (0..=u8::MAX).cycle().take(3 * CHUNK_BYTES).collect();
        let (began, mut received) = (Instant::now(), vec![0; sent.len()]);
        client.write_all(&sent).unwrap();
        client.read_exact(&mut received).unwrap();
        assert!(received == sent && began.elapsed() >= round_trip);
    }
}
