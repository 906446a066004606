//! What `trilith-node --create` prints: how clients use the node, and how other nodes join it.

use proto::v1::Addresses;
use runtime::config::{ADMIN_SOCKET, NodeConfig};
use state_machine::access::SecurityMode;

/// The first commands to try, and how other nodes join.
pub fn connection_info(config: &NodeConfig, addresses: &Addresses) -> String {
    let commands = if config.security == SecurityMode::Required {
        let socket = config.data.join(ADMIN_SOCKET);
        format!("    trilith user create admin --role admin -e unix:{}\n", socket.display())
    } else {
        let redis = host_and_port(&addresses.redis)
            .map(|(host, port)| format!("    redis-cli -h {host} -p {port} get a\n"));
        let text = host_and_port(&addresses.text)
            .map(|(host, port)| format!("    printf 'GET|a\\n' | nc -N {host} {port}\n"));
        format!(
            "    trilith -e {} put a 1\n    curl http://{}/api/v1/kv/a\n{}{}",
            addresses.grpc,
            addresses.http,
            redis.unwrap_or_default(),
            text.unwrap_or_default()
        )
    };
    let is_reachable = |address: std::net::SocketAddr| !address.ip().is_loopback();
    let join = if is_reachable(config.listen_grpc) && is_reachable(config.listen_peer) {
        format!("Other nodes join with --join {}.", addresses.grpc)
    } else {
        let port = |address| host_and_port(address).map_or("", |(_, port)| port);
        let grpc = port(&addresses.grpc);
        let peer = port(&addresses.peer);
        format!(
            "Only nodes on this machine can join, with --join {}. To let other machines join, restart this\n\
             node with --listen-grpc IP:{grpc} and --listen-peer IP:{peer}, and use --join IP:{grpc}.",
            addresses.grpc
        )
    };
    format!("The table `default` is ready. Try it:\n\n{commands}\n{join}\n")
}

/// The host without the brackets of IPv6, and the port. None: the listener is off.
fn host_and_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port))
}
