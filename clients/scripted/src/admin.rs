//! The Admin service for test servers, which need only some of its calls.

use futures::stream::BoxStream;
use proto::v1::admin_server::{Admin, AdminServer};
use proto::v1::{self, MapRequest, MapResponse};
use tonic::{Request, Response, Status};

pub type MapStream = BoxStream<'static, Result<MapResponse, Status>>;

/// A [`PartialAdmin`] as a complete service.
pub struct AdminAdapter<T>(T);

macro_rules! service {
    ($($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*) => {
        /// The calls that are not implemented fail.
        #[tonic::async_trait]
        pub trait PartialAdmin: Sized + Send + Sync + 'static {
            fn map(&self, request: MapRequest) -> MapStream;

            fn into_server(self) -> AdminServer<AdminAdapter<Self>> {
                AdminServer::new(AdminAdapter(self))
            }

            $($(async fn $method(&self, _: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                Err(Status::unimplemented("not scripted"))
            })*)*
        }

        #[tonic::async_trait]
        impl<T: PartialAdmin> Admin for AdminAdapter<T> {
            type MapStream = MapStream;

            async fn map(&self, request: Request<MapRequest>) -> Result<Response<MapStream>, Status> {
                Ok(Response::new(self.0.map(request.into_inner())))
            }

            $($(async fn $method(&self, request: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                self.0.$method(request).await
            })*)*
        }
    };
}

proto::admin_calls!(service);
