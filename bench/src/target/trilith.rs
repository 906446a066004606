//! A Trilith client that makes unary calls.

use tonic::transport::Channel;

use proto::v1::{DeleteRequest, GetRequest, PutRequest, ScanRequest, kv_client::KvClient};

use super::{
    ChannelPool, Operation, Outcome, Target, TargetError,
    routes::{Routes, Routing},
    unary::{Caller, Unary},
};

/// A table of a Trilith cluster.
#[derive(Debug, Clone)]
pub struct Trilith {
    pub(super) pool: ChannelPool,
    pub(super) routes: Option<Routes>,
    pub(super) table: String,
}

impl Trilith {
    /// Connects to the nodes at `endpoints`. An empty table name means `default`.
    pub async fn open(
        endpoints: &[String],
        connections: usize,
        table: &str,
        routing: Routing,
    ) -> Result<Self, TargetError> {
        let routes = match routing {
            Routing::Leader => Some(Routes::fetch(endpoints, table).await?),
            Routing::Any => None,
        };
        let pool = ChannelPool::open(endpoints, connections, None).await?;
        Ok(Self { pool, routes, table: table.to_owned() })
    }
}

impl Target for Trilith {
    type Connection = Unary<TrilithCaller>;

    async fn connect(&self, client: usize) -> Result<Self::Connection, TargetError> {
        let nodes = (0..self.pool.endpoints())
            .map(|endpoint| Ok(KvClient::new(self.pool.channel(endpoint, client)?)))
            .collect::<Result<_, TargetError>>()?;
        let own = self.pool.endpoint_of(client);
        Ok(Unary::new(TrilithCaller {
            nodes,
            default_node: own,
            routes: self.routes.clone(),
            table: self.table.clone(),
        }))
    }
}

/// Calls the node that is responsible for an operation.
#[derive(Debug)]
pub struct TrilithCaller {
    nodes: Vec<KvClient<Channel>>,
    default_node: usize,
    routes: Option<Routes>,
    table: String,
}

impl Caller for TrilithCaller {
    async fn call(&mut self, operation: Operation) -> Result<Outcome, TargetError> {
        let routed = self.routes.as_ref().and_then(|routes| routes.endpoint_of(&operation));
        let node = self.nodes.get_mut(routed.unwrap_or(self.default_node)).ok_or(TargetError::NoEndpoint)?;
        let table = self.table.clone();
        match operation {
            Operation::Put { key, value } => {
                let request = PutRequest { table, key, value, ..PutRequest::default() };
                let response = node.put(request).await?.into_inner();
                if response.applied {
                    Ok(Outcome::Done)
                } else {
                    Err(TargetError::Unexpected("the put was not applied"))
                }
            }
            Operation::Get { key } => {
                let found = node.get(GetRequest { table, key, ..GetRequest::default() }).await?.into_inner();
                Ok(if found.item.is_none() { Outcome::Missing } else { Outcome::Done })
            }
            Operation::Delete { key } => {
                node.delete(DeleteRequest { table, key, ..DeleteRequest::default() }).await?;
                Ok(Outcome::Done)
            }
            Operation::Range { key: start, end, limit } => {
                let request = ScanRequest { table, start, end, limit, ..ScanRequest::default() };
                let (mut pages, mut items) = (node.scan(request).await?.into_inner(), 0);
                while let Some(page) = pages.message().await? {
                    items += page.items.len();
                }
                Ok(if items == 0 { Outcome::Missing } else { Outcome::Done })
            }
            Operation::ReadModifyWrite { .. } => Err(TargetError::Unsupported),
        }
    }
}
