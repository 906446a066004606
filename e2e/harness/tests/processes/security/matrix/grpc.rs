//! All gRPC methods except those between nodes.

use anyhow::Context as _;
use bytes::Bytes;
use e2e::TIMEOUT;
use e2e::cluster::ask::channel;
use e2e::cluster::security::User;
use futures::{StreamExt as _, stream};
use prost::Message;
use prost_types::FileDescriptorSet;
use proto::v1::{
    AlterTableRequest, BatchRequest, BeginWatch, CancelMoveRequest, ChangeSettingsRequest, CopyRequest,
    CreateTableRequest, CurrentUserRequest, DeleteRequest, DescribeTableRequest, DrainNodeRequest,
    DropTableRequest, DropUserRequest, ExistsRequest, GetRequest, InitRequest, Interest, JoinRequest,
    ListEventsRequest, ListMovesRequest, ListNodesRequest, ListPartitionsRequest, ListSettingsRequest,
    ListSlowOperationsRequest, ListTablesRequest, ListUsersRequest, MapRequest, ModifyRequest,
    PlanRebalanceRequest, PutRequest, PutTokenIssuerRequest, PutUserRequest, QueryRequest, ScanRequest,
    SetClusterVersionRequest, SettingsHistoryRequest, StartMovesRequest, StatusRequest, StreamRequest,
    StreamResponse, TopRequest, TxnRequest, WatchRequest, interest, modify_request, result, watch_request,
};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use super::{Answer, Expectation, Level, covering};

const PACKAGE: &str = "/trilith.v1.";

/// The path of a method and its encoded request.
pub type Call = (String, Bytes);

/// All methods. Requests for administrators change nothing, or name objects that do not exist.
pub(super) fn expectations() -> anyhow::Result<Vec<Expectation<Call>>> {
    let files = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET)?.file;
    let services = files.iter().flat_map(|file| &file.service);
    let served = services.flat_map(|service| {
        service.method.iter().map(|method| format!("{}/{}", service.name(), method.name()))
    });
    let key = || Bytes::from_static(b"k");
    let get = || GetRequest { key: key(), ..Default::default() };
    let put = || PutRequest { key: key(), value: "1".into(), ..Default::default() };
    let operations = || vec![get().into(), put().into()];
    let append = Some(modify_request::Change::Append("1".into()));
    let watch = watch_request();
    let arguments = ["HSET", "h", "a", "1"].map(Bytes::from).to_vec();
    let spare = || "spare".to_owned();
    // All requests for a node have the same encoding.
    let node = || DrainNodeRequest { node: "missing".to_owned() };
    let rights = [
        ("KV/Get", Level::Read, encoded(&get())),
        ("KV/Exists", Level::Read, encoded(&ExistsRequest { key: key(), ..Default::default() })),
        ("KV/Scan", Level::Read, encoded(&ScanRequest::default())),
        (
            "KV/Query",
            Level::Read,
            encoded(&QueryRequest { index: "missing".to_owned(), ..Default::default() }),
        ),
        ("KV/Watch", Level::Read, encoded(&watch)),
        ("KV/Put", Level::Write, encoded(&put())),
        (
            "KV/Modify",
            Level::Write,
            encoded(&ModifyRequest { key: key(), change: append, ..Default::default() }),
        ),
        (
            "KV/Copy",
            Level::Write,
            encoded(&CopyRequest {
                source: key(),
                destination: "{k}copy".into(),
                replace: true,
                ..Default::default()
            }),
        ),
        ("KV/Batch", Level::Write, encoded(&BatchRequest { operations: operations(), ..Default::default() })),
        ("KV/Txn", Level::Write, encoded(&TxnRequest { then: operations(), ..Default::default() })),
        ("KV/Stream", Level::Write, encoded(&StreamRequest { operations: vec![put().into()] })),
        ("KV/Command", Level::Write, encoded(&proto::v1::CommandRequest { arguments, ..Default::default() })),
        ("KV/Delete", Level::Write, encoded(&DeleteRequest { key: key(), ..Default::default() })),
        ("Admin/Status", Level::Inspect, encoded(&StatusRequest::default())),
        ("Admin/Map", Level::Inspect, encoded(&MapRequest::default())),
        ("Admin/ListNodes", Level::Inspect, encoded(&ListNodesRequest::default())),
        ("Admin/ListTables", Level::Inspect, encoded(&ListTablesRequest::default())),
        ("Admin/ListPartitions", Level::Inspect, encoded(&ListPartitionsRequest::default())),
        ("Admin/PlanRebalance", Level::Inspect, encoded(&PlanRebalanceRequest::default())),
        ("Admin/ListMoves", Level::Inspect, encoded(&ListMovesRequest::default())),
        ("Admin/ListSettings", Level::Inspect, encoded(&ListSettingsRequest::default())),
        ("Admin/ListEvents", Level::Inspect, encoded(&ListEventsRequest::default())),
        ("Admin/ListSlowOperations", Level::Inspect, encoded(&ListSlowOperationsRequest::default())),
        ("Admin/Top", Level::Inspect, encoded(&TopRequest::default())),
        ("Admin/SettingsHistory", Level::Inspect, encoded(&SettingsHistoryRequest::default())),
        ("Admin/CurrentUser", Level::Inspect, encoded(&CurrentUserRequest::default())),
        (
            "Admin/DescribeTable",
            Level::Inspect,
            encoded(&DescribeTableRequest { name: "default".to_owned(), ..DescribeTableRequest::default() }),
        ),
        ("Admin/CanRestart", Level::Inspect, encoded(&node())),
        (
            "Admin/CreateTable",
            Level::Alter,
            encoded(&CreateTableRequest { name: spare(), ..Default::default() }),
        ),
        (
            "Admin/AlterTable",
            Level::Alter,
            encoded(&AlterTableRequest { name: spare(), ..Default::default() }),
        ),
        ("Admin/DropTable", Level::Alter, encoded(&DropTableRequest { name: spare() })),
        ("Admin/Init", Level::Admin, encoded(&InitRequest::default())),
        ("Admin/Join", Level::Admin, encoded(&JoinRequest::default())),
        ("Admin/StartMoves", Level::Admin, encoded(&StartMovesRequest::default())),
        ("Admin/CancelMove", Level::Admin, encoded(&CancelMoveRequest::default())),
        ("Admin/ChangeSettings", Level::Admin, encoded(&ChangeSettingsRequest::default())),
        ("Admin/ListUsers", Level::Admin, encoded(&ListUsersRequest::default())),
        ("Admin/StartBackup", Level::Admin, encoded(&proto::v1::StartBackupRequest {})),
        ("Admin/ListBackups", Level::Admin, encoded(&proto::v1::ListBackupsRequest::default())),
        ("Admin/VerifyBackup", Level::Admin, encoded(&proto::v1::VerifyBackupRequest::default())),
        ("Admin/DeleteBackup", Level::Admin, encoded(&proto::v1::DeleteBackupRequest::default())),
        ("Admin/MarkBackup", Level::Admin, encoded(&proto::v1::MarkBackupRequest::default())),
        ("Admin/CheckBackupStore", Level::Admin, encoded(&proto::v1::CheckBackupStoreRequest::default())),
        ("Admin/GetJob", Level::Admin, encoded(&proto::v1::GetJobRequest::default())),
        ("Admin/TestBackup", Level::Admin, encoded(&proto::v1::TestBackupRequest::default())),
        ("Admin/RestoreTable", Level::Admin, encoded(&proto::v1::RestoreTableRequest::default())),
        ("Admin/RestoreCluster", Level::Admin, encoded(&proto::v1::RestoreClusterRequest::default())),
        ("Admin/Recover", Level::Admin, encoded(&proto::v1::RecoverRequest::default())),
        ("Admin/RecoverMetadata", Level::Admin, encoded(&proto::v1::RecoverMetadataRequest::default())),
        ("Admin/DrainNode", Level::Admin, encoded(&node())),
        ("Admin/UndrainNode", Level::Admin, encoded(&node())),
        ("Admin/RemoveNode", Level::Admin, encoded(&node())),
        ("Admin/TransferLeaders", Level::Admin, encoded(&node())),
        ("Admin/CompactNode", Level::Admin, encoded(&proto::v1::CompactNodeRequest::default())),
        ("Admin/Scrub", Level::Admin, encoded(&proto::v1::ScrubRequest::default())),
        ("Admin/SetClusterVersion", Level::Admin, encoded(&SetClusterVersionRequest { version: 1 })),
        (
            "Admin/PutUser",
            Level::Admin,
            encoded(&PutUserRequest { name: "eve".to_owned(), ..Default::default() }),
        ),
        ("Admin/DropUser", Level::Admin, encoded(&DropUserRequest { name: "eve".to_owned() })),
        ("Admin/PutTokenIssuer", Level::Admin, encoded(&PutTokenIssuerRequest::default())),
    ];
    covering(served, |name| {
        let (_, needs, request) = rights.iter().find(|(method, ..)| *method == name)?;
        Some((*needs, (format!("{PACKAGE}{name}"), request.clone())))
    })
}

/// A watch on all keys, which begins with the existing items.
pub fn watch_request() -> WatchRequest {
    let interest =
        Interest { id: 1, which: Some(interest::Which::Prefix(Bytes::new())), ..Default::default() };
    let begin = BeginWatch { with_items: true, interests: vec![interest], ..Default::default() };
    WatchRequest { request: Some(watch_request::Request::Begin(begin)) }
}

/// Encodes a request.
pub fn encoded(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// A connection that can call any method.
pub struct Connection(Channel);

impl Connection {
    /// Connects to a node without TLS.
    pub fn open(address: &str) -> anyhow::Result<Self> {
        Ok(Self(channel(&format!("http://{address}"))?))
    }

    /// Calls a method, and returns its stream of responses.
    pub async fn call(
        &self,
        user: Option<&User>,
        method: &str,
        message: Bytes,
    ) -> Result<Streaming<Bytes>, Status> {
        let messages = stream::iter([message]);
        // A watch ends with its stream of requests.
        let messages = if method.ends_with("/Watch") {
            messages.chain(stream::pending()).boxed()
        } else {
            messages.boxed()
        };
        let mut request = Request::new(messages);
        if let Some(user) = user {
            let value = user.authorization().parse();
            let value = value.map_err(|_| Status::internal("the header is invalid"))?;
            request.metadata_mut().insert("authorization", value);
        }
        e2e::grpc::call(&self.0, method, request).await
    }

    /// Calls a method, and returns how its first response begins.
    pub(super) async fn send(&self, user: Option<&User>, (method, request): &Call) -> anyhow::Result<Answer> {
        let first = async { self.call(user, method, request.clone()).await?.message().await };
        let code = match timeout(TIMEOUT, first).await.context("there is no response")? {
            // Each operation of this stream has its own result.
            Ok(Some(response)) if method.ends_with("/Stream") => {
                let results = StreamResponse::decode(response)?.results;
                let failure = results.into_iter().find_map(|result| match result.result? {
                    result::Result::Failure(failure) => Some(failure.code),
                    _ => None,
                });
                failure.map_or(Code::Ok, Code::from_i32)
            }
            Ok(_) => Code::Ok,
            Err(status) => status.code(),
        };
        anyhow::ensure!(code != Code::Unavailable, "the node is unavailable");
        Ok(match code {
            Code::Unauthenticated => Answer::Unauthenticated,
            Code::PermissionDenied => Answer::PermissionDenied,
            _ => Answer::Served,
        })
    }
}
