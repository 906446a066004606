//! The admin API: one method for each call of `trilith.v1.Admin`.

use std::time::Duration;

use futures::{Stream, TryStreamExt as _};
use proto::admin::{self, AdminCall as _};
use proto::v1::{self, MapRequest, MapResponse};

use crate::attempts::{Attempts, Target, unary};
use crate::client::Client;
use crate::core::admin_client;
use crate::error::Error;
use crate::retry::{AttemptFailure, Effect};

/// The admin API, through any node or through one specific node.
#[derive(Debug, Clone)]
pub struct Admin {
    client: Client,
    target: Target,
    deadline: Duration,
}

macro_rules! methods {
    ($($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*) => {
        impl Admin {$($(
            #[doc = concat!("See [`v1::admin_client::AdminClient::", stringify!($method), "`].")]
            pub async fn $method(&self, request: v1::$request) -> Result<v1::$response, Error> {
                unary(self.attempts(request.rule().1.into()), |attempt| {
                    let message = request.clone();
                    async move { admin_client(attempt.channel.clone()).$method(attempt.request(message)).await }
                })
                .await
            }
        )*)*}
    };
}

proto::admin_calls!(methods);

impl From<admin::Effect> for Effect {
    fn from(effect: admin::Effect) -> Self {
        match effect {
            admin::Effect::ReadOnly => Self::ReadOnly,
            admin::Effect::Idempotent(_) | admin::Effect::Continuation => Self::Idempotent,
            admin::Effect::NotIdempotent(_) => Self::NotIdempotent,
        }
    }
}

impl Client {
    /// The admin API of the cluster, through any node.
    pub fn admin(&self) -> Admin {
        Admin { client: self.clone(), target: Target::Any, deadline: self.deadline() }
    }

    /// The admin API of the node at this address, for calls that concern only this node: creating
    /// or joining a cluster.
    pub fn admin_at(&self, address: &str) -> Admin {
        Admin { target: Target::Node(address.into()), ..self.admin() }
    }
}

impl Admin {
    /// The same API with another deadline for each call.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The current partition map.
    pub async fn map(&self) -> Result<MapResponse, Error> {
        unary(self.attempts(Effect::ReadOnly), |attempt| async move {
            let request = attempt.request(MapRequest { watch: false });
            let mut maps = admin_client(attempt.channel.clone()).map(request).await?.into_inner();
            let map = maps.message().await?;
            let map = map.ok_or_else(|| tonic::Status::unavailable("the node sent no map"))?;
            Ok(tonic::Response::new(map))
        })
        .await
    }

    /// The partition map, now and after each change. The stream ends when its connection fails.
    /// Call this again then.
    pub async fn watch_map(
        &self,
    ) -> Result<impl Stream<Item = Result<MapResponse, Error>> + Send + use<>, Error> {
        let maps = unary(self.attempts(Effect::ReadOnly), |attempt| async move {
            admin_client(attempt.channel).map(MapRequest { watch: true }).await
        })
        .await?;
        Ok(maps.map_err(|status| AttemptFailure::of(&status).error()))
    }

    fn attempts(&self, effect: Effect) -> Attempts {
        Attempts::new(&self.client, self.target.clone(), effect, self.deadline)
    }
}
