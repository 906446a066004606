//! Tests of authentication over gRPC, with a real node and real connections.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use instance::Node;
use proto::v1::admin_client::AdminClient;
use proto::v1::kv_client::KvClient;
use proto::v1::{CurrentUserRequest, GetRequest, MapRequest};
use tempfile::TempDir;
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Request};

use super::connection::limit_connections;
use crate::connections::Connections;
use crate::node_for_tests::{self, SECRET, USER};

async fn start(folder: &TempDir) -> (Arc<Node>, Channel) {
    let node = node_for_tests::start_node(folder).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming =
        limit_connections(Box::new(listener), Connections::new(10, 1 << 20), Arc::clone(&node.tls));
    tokio::spawn(super::serve_clients(&node, Routes::default(), incoming, CancellationToken::new()));
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    (node, channel)
}

fn with_secret<T>(message: T, secret: &str) -> Request<T> {
    let mut request = Request::new(message);
    let credentials = BASE64_STANDARD.encode(format!("{USER}:{secret}"));
    request.metadata_mut().insert("authorization", format!("Basic {credentials}").parse().unwrap());
    request
}

#[tokio::test]
async fn a_call_needs_the_secret_of_a_user_until_the_user_is_dropped() {
    let folder = TempDir::new().unwrap();
    let (node, channel) = start(&folder).await;
    let mut admin = AdminClient::new(channel.clone());
    let anonymous = admin.current_user(CurrentUserRequest {}).await.unwrap().into_inner();
    assert_eq!(anonymous.user.unwrap_or_default().name, "");

    node_for_tests::add_user(&node.access);
    let refused = admin.current_user(CurrentUserRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let refused = admin.map(MapRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let wrong = KvClient::new(channel).get(with_secret(GetRequest::default(), "wrong")).await.unwrap_err();
    assert_eq!(wrong.code(), Code::Unauthenticated);
    let user = admin.current_user(with_secret(CurrentUserRequest {}, SECRET)).await.unwrap().into_inner();
    let user = user.user.unwrap_or_default();
    assert_eq!((user.name.as_str(), user.credentials.len()), (USER, 0));

    node_for_tests::drop_users(&node.access);
    let revoked = admin.current_user(with_secret(CurrentUserRequest {}, SECRET)).await.unwrap_err();
    assert_eq!(revoked.code(), Code::Unauthenticated);
    node.stop().await;
}

#[tokio::test]
async fn the_owner_of_a_node_needs_no_user() {
    let folder = TempDir::new().unwrap();
    let (node, _) = start(&folder).await;
    node_for_tests::drop_users(&node.access);
    let path = folder.path().join("admin.sock");
    let incoming = UnixListenerStream::new(UnixListener::bind(&path).unwrap());
    tokio::spawn(super::system_server(&node).serve_with_incoming(incoming));
    let connect = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(hyper_util::rt::TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://node").connect_with_connector(connect).await.unwrap();
    AdminClient::new(channel).current_user(CurrentUserRequest {}).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn a_call_without_a_user_is_refused_before_its_body_arrives() {
    let folder = TempDir::new().unwrap();
    let (node, channel) = start(&folder).await;
    node_for_tests::add_user(&node.access);
    for path in [
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/trilith.v1.KV/Batch",
        "/trilith.v1.KV/Stream",
        "/trilith.v1.Admin/PutUser",
    ] {
        let silent = axum::body::Body::from_stream(futures::stream::pending::<std::io::Result<Vec<u8>>>());
        let request = axum::http::Request::post(path).body(tonic::body::Body::new(silent)).unwrap();
        let response = tower::ServiceExt::oneshot(channel.clone(), request).await.unwrap();
        let code = tonic::Status::from_header_map(response.headers()).map(|status| status.code());
        assert_eq!(code, Some(Code::Unauthenticated), "{path}");
    }
    node.stop().await;
}
