//! The network of a cluster: ports on this machine, or one network namespace per node. With
//! namespaces, running nodes can be disconnected from each other.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use self::loss::Loss;
use crate::programs::run_blocking;

pub mod loss;

/// The number that stands for clients in [`Network::lose`]. Their packets come from the last
/// address of the bridge.
pub const CLIENTS: usize = 253;
/// Ports below the ephemeral range. An outgoing connection can therefore not take the port of a
/// stopped node.
const PORT_RANGE: std::ops::Range<u16> = 15_000..32_000;
/// The ports of a node without a port offset.
const DEFAULT_PORTS: [u16; 6] = [6379, 6380, GRPC_PORT, 7401, 7402, 7403];
const GRPC_PORT: u16 = 7400;

/// The listen addresses of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// gRPC, for applications.
    pub grpc: SocketAddr,
    /// Connections of other nodes.
    pub peer: SocketAddr,
    pub http: SocketAddr,
    pub redis: SocketAddr,
    /// Redis in cluster mode.
    pub redis_cluster: SocketAddr,
    /// The text-lines protocol.
    pub text: SocketAddr,
    /// The command prefix that runs a program in the node's network namespace.
    pub command_prefix: Vec<String>,
}

/// The network between the nodes of a cluster.
#[derive(Debug)]
pub enum Network {
    /// The loopback interface of this machine.
    Loopback,
    /// An IPv6 address of this machine.
    Ipv6(Ipv6Addr),
    /// A bridge with one network namespace per node.
    Namespaces(Bridge),
}

/// A bridge on this machine with its network namespaces. Dropping it removes them.
#[derive(Debug)]
pub struct Bridge {
    /// The prefix of interface names, which must be unique on the machine and have at most 15
    /// characters.
    interface_prefix: String,
    subnet: u8,
    nodes: usize,
}

impl NodeAddresses {
    fn with_free_ports(host: IpAddr) -> anyhow::Result<Self> {
        let free = || Ok::<_, anyhow::Error>(SocketAddr::from((host, free_port()?)));
        Ok(Self {
            grpc: free()?,
            peer: free()?,
            http: free()?,
            redis: free()?,
            redis_cluster: free()?,
            text: free()?,
            command_prefix: Vec::new(),
        })
    }
}

impl Network {
    /// Creates a network of namespaces; fails if that is not permitted.
    pub fn with_namespaces() -> anyhow::Result<Self> {
        let id = std::process::id() % 0xffff;
        let subnet = u8::try_from(id % 250).unwrap_or(0);
        let bridge = Bridge { interface_prefix: format!("tl{id:x}"), subnet, nodes: 0 };
        ip(&["link", "add", &bridge.interface_prefix, "type", "bridge"])?;
        ip(&["addr", "add", &format!("{}/24", bridge.address(254)), "dev", &bridge.interface_prefix])?;
        ip(&["link", "set", &bridge.interface_prefix, "up"])?;
        Ok(Self::Namespaces(bridge))
    }

    /// Addresses for one more node.
    pub fn allocate_addresses(&mut self) -> anyhow::Result<NodeAddresses> {
        match self {
            Self::Loopback => NodeAddresses::with_free_ports(Ipv4Addr::LOCALHOST.into()),
            Self::Ipv6(host) => NodeAddresses::with_free_ports((*host).into()),
            Self::Namespaces(bridge) => bridge.allocate_addresses(),
        }
    }

    /// Disconnects a node from all other nodes. Clients still reach it.
    pub fn cut(&self, node: usize) -> anyhow::Result<()> {
        self.bridge()?.change_routes(node, "add")
    }

    /// Undoes [`Network::cut`].
    pub fn heal(&self, node: usize) -> anyhow::Result<()> {
        self.bridge()?.change_routes(node, "del")
    }

    /// Drops this percentage of packets on the given paths. A path is a sender (a node or
    /// [`CLIENTS`]) and a receiver.
    pub fn drop_packets(&self, paths: &[(usize, usize)], percent: u32) -> anyhow::Result<Loss> {
        self.drop_matching(paths, "", percent)
    }

    /// Drops the packets on these paths that match a condition of nftables, as a firewall does.
    pub fn block(&self, paths: &[(usize, usize)], filter: &str) -> anyhow::Result<Loss> {
        self.drop_matching(paths, filter, 100)
    }

    fn drop_matching(&self, paths: &[(usize, usize)], filter: &str, percent: u32) -> anyhow::Result<Loss> {
        let bridge = self.bridge()?;
        let mut sources: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (from, to) in paths {
            sources.entry(bridge.namespace(*to)).or_default().push(bridge.address(from + 1));
        }
        Loss::begin(&sources, filter, percent)
    }

    /// Limits the bandwidth towards a node, or removes the limit. Packets are queued for up to half
    /// a second, and dropped after that.
    pub fn limit_bandwidth(&self, node: usize, limited: bool) -> anyhow::Result<()> {
        let interface = self.bridge()?.bridge_interface(node);
        let limit = ["tbf", "rate", "2mbit", "burst", "32kb", "latency", "500ms"];
        let (command, how) = if limited { ("add", &limit[..]) } else { ("del", &[][..]) };
        run_blocking("tc", &[&["qdisc", command, "dev", &interface, "root"], how].concat()).map(drop)
    }

    fn bridge(&self) -> anyhow::Result<&Bridge> {
        match self {
            Self::Loopback | Self::Ipv6(_) => anyhow::bail!("network faults need network namespaces"),
            Self::Namespaces(bridge) => Ok(bridge),
        }
    }
}

impl Bridge {
    fn address(&self, host: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 213, self.subnet, u8::try_from(host).unwrap_or(u8::MAX))
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}-{node}", self.interface_prefix)
    }

    /// The name of a node's network interface on the bridge.
    fn bridge_interface(&self, node: usize) -> String {
        format!("{}h{node}", self.interface_prefix)
    }

    fn allocate_addresses(&mut self) -> anyhow::Result<NodeAddresses> {
        let node = self.nodes;
        self.nodes += 1;
        let space = self.namespace(node);
        let outside = self.bridge_interface(node);
        let inside = format!("{}n{node}", self.interface_prefix);
        let address = self.address(node + 1);
        ip(&["netns", "add", &space])?;
        ip(&["link", "add", &outside, "type", "veth", "peer", "name", &inside, "netns", &space])?;
        ip(&["link", "set", &outside, "master", &self.interface_prefix, "up"])?;
        ip(&["-n", &space, "addr", "add", &format!("{address}/24"), "dev", &inside])?;
        ip(&["-n", &space, "link", "set", &inside, "up"])?;
        ip(&["-n", &space, "link", "set", "lo", "up"])?;
        let at = |port: u16| SocketAddr::from((address, port));
        let prefix = ["ip", "netns", "exec", &space].map(str::to_owned).to_vec();
        Ok(NodeAddresses {
            grpc: at(7400),
            peer: at(7401),
            http: at(7402),
            redis: at(6379),
            redis_cluster: at(6380),
            text: at(7403),
            command_prefix: prefix,
        })
    }

    fn change_routes(&self, node: usize, verb: &str) -> anyhow::Result<()> {
        let space = self.namespace(node);
        for other in (0..self.nodes).filter(|other| *other != node) {
            let address = format!("{}/32", self.address(other + 1));
            ip(&["-n", &space, "route", verb, "blackhole", &address])?;
        }
        Ok(())
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        // A namespace and its interfaces exist until the last connection in it is closed. Therefore
        // the interfaces are deleted first.
        for node in 0..self.nodes {
            let _ = ip(&["link", "del", &self.bridge_interface(node)]);
            let _ = ip(&["netns", "del", &self.namespace(node)]);
        }
        let _ = ip(&["link", "del", &self.interface_prefix]);
    }
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    run_blocking("ip", arguments).map(drop)
}

/// A free port of the loopback interface that no scenario has assigned yet.
pub fn free_port() -> anyhow::Result<u16> {
    assign_ports(|port| vec![port])
}

/// A port offset for `nodes` nodes whose ports are free and not assigned yet. The ports of each
/// node are the default ports, plus the offset, plus ten per earlier node.
pub fn free_port_offset(nodes: u16) -> anyhow::Result<u16> {
    let ports = |first: u16| {
        (0..nodes).flat_map(|node| DEFAULT_PORTS.map(|port| first - GRPC_PORT + port + 10 * node)).collect()
    };
    Ok(assign_ports(ports)? - GRPC_PORT)
}

/// Assigns the ports that `ports` derives from a random port, and returns the random port.
///
/// A port must stay assigned while its node is stopped, also for other processes. The UDP port with the same
/// number is the lock for that. It is released when this process exits.
fn assign_ports(ports: impl Fn(u16) -> Vec<u16>) -> anyhow::Result<u16> {
    for _ in 0..1_000 {
        let first = rand::random_range(PORT_RANGE);
        let lock = |port| {
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(|_| lock)
        };
        if let Ok(locks) = ports(first).into_iter().map(lock).collect::<Result<Vec<_>, _>>() {
            std::mem::forget(locks);
            return Ok(first);
        }
    }
    anyhow::bail!("no port from {} to {} is free", PORT_RANGE.start, PORT_RANGE.end)
}
