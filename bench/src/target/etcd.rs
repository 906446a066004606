//! An etcd client with puts, gets and ranges, over the v3 API.

use tonic::{
    Request,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};
use trilith_client::Tls;

use super::{
    ChannelPool, Operation, Outcome, Target, TargetError, channel,
    unary::{Caller, Unary},
};
use crate::etcd_rpc::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest, PutRequest,
    RangeRequest, StatusRequest, auth_client::AuthClient, kv_client::KvClient,
    maintenance_client::MaintenanceClient,
};

/// What clients need to access a cluster. By default, it requires neither TLS nor a user.
#[derive(Debug, Clone, Default)]
pub struct EtcdAccess {
    tls: Option<Tls>,
    token: Option<MetadataValue<Ascii>>,
}

impl EtcdAccess {
    /// Anonymous access, with TLS if it is given.
    pub fn anonymous(tls: Option<Tls>) -> Self {
        Self { tls, token: None }
    }

    /// Makes the cluster require authentication. Returns the access of a user with all rights.
    pub async fn require_user(self, endpoint: &str) -> Result<Self, TargetError> {
        let mut auth = AuthClient::new(channel::connect_with(endpoint, self.tls.as_ref()).await?);
        // Without this user, authentication cannot be enabled. The role of the same name always exists.
        let (name, password) = ("root".to_owned(), trilith_client::secret::generate());
        auth.user_add(AuthUserAddRequest { name: name.clone(), password: password.clone() }).await?;
        auth.user_grant_role(AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() }).await?;
        auth.auth_enable(AuthEnableRequest {}).await?;
        let token = auth.authenticate(AuthenticateRequest { name, password }).await?.into_inner().token;
        let mut token: MetadataValue<Ascii> =
            token.try_into().map_err(|_| TargetError::Unexpected("the token has invalid characters"))?;
        token.set_sensitive(true);
        Ok(Self { token: Some(token), ..self })
    }

    /// A request with the token of the user, as etcd's own clients send it.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// An etcd cluster. Each client uses one member, as etcd's own clients do.
#[derive(Debug, Clone)]
pub struct Etcd {
    pool: ChannelPool,
    access: EtcdAccess,
}

impl Etcd {
    /// Connects to the members at `endpoints`.
    pub async fn open(
        endpoints: &[String],
        connections: usize,
        access: &EtcdAccess,
    ) -> Result<Self, TargetError> {
        let pool = ChannelPool::open(endpoints, connections, access.tls.as_ref()).await?;
        Ok(Self { pool, access: access.clone() })
    }
}

impl Target for Etcd {
    type Connection = Unary<EtcdCaller>;

    async fn connect(&self, client: usize) -> Result<Self::Connection, TargetError> {
        let channel = self.pool.channel(self.pool.endpoint_of(client), client)?;
        Ok(Unary::new(EtcdCaller { member: KvClient::new(channel), access: self.access.clone() }))
    }
}

/// Calls one member.
#[derive(Debug)]
pub struct EtcdCaller {
    member: KvClient<Channel>,
    access: EtcdAccess,
}

impl Caller for EtcdCaller {
    async fn call(&mut self, operation: Operation) -> Result<Outcome, TargetError> {
        let range = match operation {
            Operation::Put { key, value } => {
                self.member.put(self.access.request(PutRequest { key, value, lease: 0 })).await?;
                return Ok(Outcome::Done);
            }
            Operation::Get { key } => RangeRequest { key, ..RangeRequest::default() },
            Operation::Range { key, end, limit } => {
                let range_end = if end.is_empty() { vec![0].into() } else { end };
                RangeRequest { key, range_end, limit: limit.cast_signed(), ..RangeRequest::default() }
            }
            _ => return Err(TargetError::Unsupported),
        };
        let found = self.member.range(self.access.request(range)).await?.into_inner();
        Ok(if found.kvs.is_empty() { Outcome::Missing } else { Outcome::Done })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The etcd version.
    pub version: String,
    pub is_leader: bool,
    /// Whether the member knows a leader, itself or another.
    pub knows_leader: bool,
}

/// Reads the status of a member.
pub async fn member_status(endpoint: &str, access: &EtcdAccess) -> Result<MemberStatus, TargetError> {
    let mut member = MaintenanceClient::new(channel::connect_with(endpoint, access.tls.as_ref()).await?);
    let status = member.status(access.request(StatusRequest {})).await?.into_inner();
    let own = status.header.map_or(0, |header| header.member_id);
    Ok(MemberStatus {
        version: status.version,
        is_leader: status.leader != 0 && status.leader == own,
        knows_leader: status.leader != 0,
    })
}
