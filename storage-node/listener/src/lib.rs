//! TCP listeners for which `[::]` means all addresses of both IP families, on every machine.
//!
//! So a pod has the same settings in IPv4, IPv6 and dual-stack clusters.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

/// The same as that of [`TcpListener::bind`].
const BACKLOG_CONNECTIONS: u32 = 128;
/// By default, Linux buffers up to 4 MiB for a client that does not read. The memory limit of a container includes
/// them. Bytes in flight do not count here, so distant clients keep their throughput.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// Listens on an address. `[::]` also accepts IPv4, whatever `net.ipv6.bindv6only` is. It stands for
/// `0.0.0.0` if the kernel has no IPv6.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = if address.ip() == Ipv6Addr::UNSPECIFIED {
        bind_all(TcpSocket::new_v6(), address.port()).await?
    } else {
        TcpListener::bind(address).await?
    };
    // Connections inherit the option. Some sandboxes do not have it.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(&listener).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    Ok(listener)
}

async fn bind_all(ipv6: io::Result<TcpSocket>, port: u16) -> io::Result<TcpListener> {
    // Kernels and sandboxes refuse the family with different errors. Any other cause also fails IPv4.
    let Ok(socket) = ipv6 else { return TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await };
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(BACKLOG_CONNECTIONS)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    // Containers often have no IPv6, which `make test` must not need.
    #[tokio::test]
    #[ignore = "make test-faults"]
    async fn both_families_connect_although_sockets_default_to_ipv6_only() {
        let socket = TcpSocket::new_v6().unwrap();
        SockRef::from(&socket).set_only_v6(true).unwrap();
        let listener = bind_all(Ok(socket), 0).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn the_kernel_buffers_little_for_a_client_that_does_not_read() {
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap();
        let _client = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        connection.writable().await.unwrap();
        let written = connection.try_write(&vec![0; 8 << 20]).unwrap();
        assert!(written < 512 << 10, "{written} bytes");
    }

    #[tokio::test]
    async fn a_kernel_without_ipv6_listens_on_ipv4() {
        let listener = bind_all(Err(io::ErrorKind::Unsupported.into()), 0).await.unwrap();
        assert_eq!(listener.local_addr().unwrap().ip(), Ipv4Addr::UNSPECIFIED);
    }

    #[tokio::test]
    #[ignore = "make test-faults"]
    async fn a_port_that_is_taken_in_one_family_is_an_error() {
        let taken = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
        let port = taken.local_addr().unwrap().port();
        let error = bind((Ipv6Addr::UNSPECIFIED, port).into()).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
