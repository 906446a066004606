//! The admin service of the test server. It implements only `Map`.

use std::sync::Arc;

use proto::v1::MapRequest;
use scripted::{MapStream, PartialAdmin};

use super::State;

pub struct Admin(pub Arc<State>);

impl PartialAdmin for Admin {
    fn map(&self, _: MapRequest) -> MapStream {
        Box::pin(futures::stream::iter([Ok(self.0.map.clone())]))
    }
}
