//! The client protocols.

/// A client protocol. Also a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// REST.
    Http,
    /// The Redis protocol; every node serves every key.
    Redis,
    /// The Redis protocol for clients that support Redis Cluster.
    RedisCluster,
    Text,
}

impl Protocol {
    /// All protocols, in declaration order.
    pub const ALL: [Self; 5] = [Self::Grpc, Self::Http, Self::Redis, Self::RedisCluster, Self::Text];

    /// The name in metric labels.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Http => "http",
            Self::Redis => "redis",
            Self::RedisCluster => "redis-cluster",
            Self::Text => "text",
        }
    }
}
