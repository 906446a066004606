//! TCP listeners for which `[::]` means all addresses of both IP families, on every machine.
//!
//! So a pod has the same settings in IPv4, IPv6 and dual-stack clusters.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

/// The same as that of [`TcpListener::bind`].
const BACKLOG_CONNECTIONS: u32 = 128;

/// Listens on an address. `[::]` also accepts IPv4, whatever `net.ipv6.bindv6only` is. It stands for
/// `0.0.0.0` if the kernel has no IPv6.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        bind_all(TcpSocket::new_v6(), address.port()).await
    } else {
        TcpListener::bind(address).await
    }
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
