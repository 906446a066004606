//! Delays a burst of new connections, so that they do not replace each other before they can log in.
//!
//! The backlog of the kernel could delay them too. But a flood would keep it full, and it would then drop probes.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use storage_node::observability::Protocol;
use storage_node::seams::clock;
use storage_node::seams::network::{AcceptResult, Acceptor, Socket};
use tokio::time::{Instant, sleep};

use super::ConnectionLimits;
use super::slots::LOGIN_GRACE_PERIOD;

/// For all ports together, because the kernel buffers data for each. With more, the first of a queue stops waiting.
const MAX_WAITING_CONNECTIONS: usize = 256;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A port whose connections wait while they would interrupt a login.
pub struct AcceptQueue {
    port: Box<dyn Acceptor>,
    protocol: Protocol,
    limits: Arc<ConnectionLimits>,
    waiting: Mutex<VecDeque<WaitingConnection>>,
}

struct WaitingConnection {
    socket: Box<dyn Socket>,
    deadline: Instant,
    _counted: Arc<()>,
}

impl AcceptQueue {
    pub fn new(port: Box<dyn Acceptor>, protocol: Protocol, limits: Arc<ConnectionLimits>) -> Self {
        Self { port, protocol, limits, waiting: Mutex::default() }
    }

    fn pop_due(&self) -> Option<Box<dyn Socket>> {
        let mut waiting = self.waiting.lock();
        let deadline = waiting.front()?.deadline;
        let count = Arc::strong_count(&self.limits.waiting_count) - 1;
        let may_wait = count <= MAX_WAITING_CONNECTIONS && clock::now() < deadline;
        if may_wait && self.limits.slots.would_interrupt_login(self.protocol) {
            return None;
        }
        waiting.pop_front().map(|connection| connection.socket)
    }
}

impl Acceptor for AcceptQueue {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.port.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, AcceptResult> {
        Box::pin(async {
            loop {
                if let Some(socket) = self.pop_due() {
                    return Ok(socket);
                }
                let has_waiting = !self.waiting.lock().is_empty();
                let socket = tokio::select! {
                    biased;
                    accepted = self.port.accept() => accepted?,
                    () = sleep(RETRY_INTERVAL), if has_waiting => continue,
                };
                self.waiting.lock().push_back(WaitingConnection {
                    socket,
                    deadline: clock::now() + LOGIN_GRACE_PERIOD,
                    _counted: Arc::clone(&self.limits.waiting_count),
                });
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::atomic::Ordering;

    use futures::FutureExt as _;
    use storage_node::security::access::Transport;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::advance;

    use super::*;
    use crate::connections::{ClientConnection, ConnectionPermit, Connections};

    /// Connections that have all arrived.
    struct Burst(Mutex<Vec<Box<dyn Socket>>>);

    impl Acceptor for Burst {
        fn local_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn accept(&self) -> BoxFuture<'_, AcceptResult> {
            Box::pin(async {
                let Some(socket) = self.0.lock().pop() else { return pending().await };
                Ok(socket)
            })
        }
    }

    async fn burst(all: &Connections, protocol: Protocol, count: usize) -> AcceptQueue {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sockets = Vec::new();
        for _ in 0..count {
            let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            sockets.push(Acceptor::accept(&listener).await.unwrap());
        }
        AcceptQueue::new(Box::new(Burst(Mutex::new(sockets))), protocol, Arc::clone(&all.limits))
    }

    /// Admits the connections that do not wait.
    fn admit(all: &Arc<Connections>, queue: &AcceptQueue) -> Vec<ConnectionPermit> {
        let client = || ClientConnection::new(queue.protocol, String::new(), Transport::new(None), true);
        std::iter::from_fn(|| queue.accept().now_or_never()).map(|_| all.admit(client()).unwrap()).collect()
    }

    fn replaced(permits: &[ConnectionPermit]) -> usize {
        permits.iter().filter(|permit| permit.client.is_replaced.load(Ordering::Acquire)).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_waits_for_room_or_for_the_end_of_the_grace_period() {
        let all = Connections::new(4, 0);
        let queue = burst(&all, Protocol::Grpc, 7).await;
        let mut first = admit(&all, &queue);
        assert_eq!((first.len(), replaced(&first)), (4, 0));
        first.pop();
        let second = admit(&all, &queue);
        assert_eq!((second.len(), replaced(&first)), (1, 0));
        advance(LOGIN_GRACE_PERIOD).await;
        assert_eq!((admit(&all, &queue).len(), replaced(&first)), (2, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn all_queues_together_are_limited_in_length_and_in_time() {
        let all = Connections::new(4, 0);
        let queue = burst(&all, Protocol::Grpc, MAX_WAITING_CONNECTIONS + 10).await;
        let first = admit(&all, &queue);
        assert_eq!((first.len(), replaced(&first)), (10, 6));
        let other_port = admit(&all, &burst(&all, Protocol::Redis, 2).await);
        assert_eq!(other_port.len(), 2);
        let start = clock::now();
        queue.accept().await.unwrap();
        assert_eq!(start.elapsed(), LOGIN_GRACE_PERIOD);
        assert_eq!(admit(&all, &queue).len(), MAX_WAITING_CONNECTIONS - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_on_one_port_delays_no_probe_on_another() {
        let all = Connections::new(4, 0);
        let logins = admit(&all, &burst(&all, Protocol::Grpc, 7).await);
        let probes = admit(&all, &burst(&all, Protocol::Http, 1).await);
        assert_eq!((probes.len(), replaced(&logins)), (1, 0));
    }
}
