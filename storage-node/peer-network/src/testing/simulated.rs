//! Simulated time and an in-memory network for tests, so that the load of the machine does not matter.

use std::cell::RefCell;
use std::io;

use futures::future::BoxFuture;
use runtime::seams::network::ConnectResult;
use runtime::seams::simulation::{self, Network};
use tokio::io::{DuplexStream, duplex};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const BUFFER_BYTES: usize = 256 << 10;
const BACKLOG: usize = 64;

thread_local! {
    /// The listeners of this test, by port. None: the test is not simulated.
    static LISTENERS: RefCell<Option<Vec<mpsc::Sender<io::Result<DuplexStream>>>>> = const { RefCell::new(None) };
}

/// Simulates the current test, unless its runtime has several threads.
pub fn begin() {
    if !is_active() && Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        tokio::time::pause();
        LISTENERS.set(Some(Vec::new()));
        simulation::begin(1, Network { open });
    }
}

/// Whether the current test is simulated.
pub fn is_active() -> bool {
    LISTENERS.with_borrow(Option::is_some)
}

/// Returns a new address, and the connections to it.
pub(crate) fn listen() -> (String, ReceiverStream<io::Result<DuplexStream>>) {
    let (listener, connections) = mpsc::channel(BACKLOG);
    LISTENERS.with_borrow_mut(|listeners| {
        let listeners = listeners.as_mut().expect("the test is simulated");
        listeners.push(listener);
        (format!("simulated:{}", listeners.len() - 1), connections.into())
    })
}

fn open(address: String) -> BoxFuture<'static, ConnectResult> {
    Box::pin(async move { Ok(Box::new(dial(&address)?) as _) })
}

fn dial(address: &str) -> io::Result<DuplexStream> {
    let (client, server) = duplex(BUFFER_BYTES);
    let accepted = LISTENERS.with_borrow(|listeners| {
        let port: usize = address.strip_prefix("simulated:")?.parse().ok()?;
        listeners.as_ref()?.get(port)?.try_send(Ok(server)).ok()
    });
    accepted.map(|()| client).ok_or(io::ErrorKind::ConnectionRefused.into())
}
