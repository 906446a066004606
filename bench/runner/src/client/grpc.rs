//! gRPC connections, with the same settings for Trilith and etcd.

use std::time::Duration;

use anyhow::Context as _;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::{Interceptor, interceptor::InterceptedService};
use tonic::transport::Endpoint;
use tonic::{Request, Status};
use trilith_client::Tls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The flow-control window of HTTP/2. With a small one, clients would wait for window updates.
const WINDOW_BYTES: u32 = 4 << 20;

pub type Channel = InterceptedService<tonic::transport::Channel, Security>;

/// By default, connections are plain and anonymous.
#[derive(Debug, Clone, Default)]
pub struct Security {
    pub tls: Option<Tls>,
    /// The header that authenticates each call.
    pub header: Option<(&'static str, AsciiMetadataValue)>,
}

impl Interceptor for Security {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some((name, value)) = &self.header {
            let mut value = value.clone();
            // As in the client library. HTTP/2 then sends the whole header with each call.
            value.set_sensitive(true);
            request.metadata_mut().insert(*name, value);
        }
        Ok(request)
    }
}

/// One connection, which the first call opens.
pub fn channel(address: &str, security: &Security) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("invalid address {address:?}: use HOST:PORT"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let channel = match &security.tls {
        Some(tls) => tls.connect_lazily(&endpoint, CONNECT_TIMEOUT),
        None => endpoint.connect_lazy(),
    };
    Ok(InterceptedService::new(channel, security.clone()))
}
