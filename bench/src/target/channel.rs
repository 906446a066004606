//! gRPC connections, with the same settings for every target.

use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use trilith_client::Tls;

use super::TargetError;

/// A server on the same machine accepts sooner, or is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// HTTP/2 flow-control window. With the default of 64 KiB, a pipelining client would wait for
/// window updates rather than for the server.
const WINDOW_BYTES: u32 = 4 << 20;

/// TCP connections to a set of endpoints, shared by the clients.
#[derive(Debug, Clone)]
pub struct ChannelPool {
    by_endpoint: Vec<Vec<Channel>>,
}

impl ChannelPool {
    /// Opens `connections` in total, spread evenly over the endpoints, with at least one to each.
    pub async fn open(
        endpoints: &[String],
        connections: usize,
        tls: Option<&Tls>,
    ) -> Result<Self, TargetError> {
        if endpoints.is_empty() {
            return Err(TargetError::NoEndpoint);
        }
        let each = connections.div_ceil(endpoints.len()).max(1);
        let mut by_endpoint = Vec::with_capacity(endpoints.len());
        for endpoint in endpoints {
            let mut channels = Vec::with_capacity(each);
            for _ in 0..each {
                channels.push(connect_with(endpoint, tls).await?);
            }
            by_endpoint.push(channels);
        }
        Ok(Self { by_endpoint })
    }

    /// The number of endpoints.
    pub fn endpoints(&self) -> usize {
        self.by_endpoint.len()
    }

    /// The default endpoint of a client.
    pub fn endpoint_of(&self, client: usize) -> usize {
        client % self.by_endpoint.len().max(1)
    }

    /// A client's channel to an endpoint.
    pub fn channel(&self, endpoint: usize, client: usize) -> Result<Channel, TargetError> {
        // Clients are spread over the endpoints first, then over the channels of an endpoint, so
        // that each channel serves the same number of clients.
        let index = client / self.by_endpoint.len().max(1);
        self.by_endpoint
            .get(endpoint)
            .and_then(|channels| channels.get(index % channels.len().max(1)))
            .cloned()
            .ok_or(TargetError::NoEndpoint)
    }
}

/// Opens one plain connection.
pub async fn connect(address: &str) -> Result<Channel, TargetError> {
    connect_with(address, None).await
}

/// Opens one connection. With TLS, it is opened by the first request.
pub async fn connect_with(address: &str, tls: Option<&Tls>) -> Result<Channel, TargetError> {
    let endpoint = endpoint(address)?;
    if let Some(tls) = tls {
        return Ok(tls.connect_lazily(&endpoint, CONNECT_TIMEOUT));
    }
    endpoint.connect().await.map_err(|source| TargetError::Connect { endpoint: address.to_owned(), source })
}

fn endpoint(address: &str) -> Result<Endpoint, TargetError> {
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(uri).map_err(|_| TargetError::BadEndpoint(address.to_owned()))?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES))
}
