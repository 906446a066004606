//! The admin calls that the metadata leader executes. `proto::admin` declares all calls.
//!
//! ```text
//!   gRPC, REST ─▶ Node::admin: right, audit log ─▶ ClusterAdmin::call ─▶ the metadata leader ─▶ its handler
//! ```

use std::sync::Arc;
use std::time::Duration;

use backup::Backups;
use bytes::Bytes;
use control::meta_client::MetaClient;
use control::meta_leader::{MetaLeader, is_not_leader};
use control::node_calls::{Dispatch, NodeCalls, RunningCall, decode, handle, unknown_call};
use control::node_clock::NodeClock;
use control::planner::Planner;
use proto::admin::{AdminCall, Effect};
use proto::v1::{self, Failure};
use repair::node_replacement::Replacements;
use repair::partition_recovery::PartitionRecoveries;
use repair::scrub::Scrubber;
use runtime::seams::clock;
use tokio::time::Instant;

use self::compaction::{CompactionLock, Compactions};

mod cluster;
pub(crate) mod compaction;
mod moves;
mod nodes;
mod settings;
pub(crate) mod table_readiness;
mod tables;
mod users;

/// Sends admin calls to the metadata leader, and dispatches them there. It has a field for each group in the
/// table of calls, and that has a method for each call.
pub(crate) struct ClusterAdmin {
    meta_client: Arc<MetaClient>,
    cluster: cluster::Cluster,
    pub nodes: nodes::Nodes,
    compactions: Compactions,
    tables: tables::Tables,
    moves: moves::Moves,
    settings: settings::Settings,
    users: users::Users,
    backups: Arc<Backups>,
    scrubber: Arc<Scrubber>,
    recovery: PartitionRecoveries,
}

/// A call that has a handler on the metadata leader.
pub(crate) trait LeaderCall: AdminCall {}

impl ClusterAdmin {
    pub(crate) fn new(
        meta: &Arc<MetaLeader>,
        node_calls: &Arc<NodeCalls>,
        clocks: NodeClock,
        backups: &Arc<Backups>,
        scrubber: Arc<Scrubber>,
        planner: &Arc<Planner>,
    ) -> Self {
        let meta = || Arc::clone(meta);
        let backups = || Arc::clone(backups);
        let node = node_calls.node;
        let meta_client = || Arc::clone(&node_calls.meta_client);
        let node_calls = Arc::clone(node_calls);
        let replacements = Replacements::default();
        Self {
            meta_client: meta_client(),
            cluster: cluster::Cluster {
                meta: meta(),
                node,
                backups: backups(),
                planner: Arc::clone(planner),
            },
            nodes: nodes::Nodes { meta: meta(), meta_client: meta_client(), replacements },
            compactions: Compactions { meta: meta(), node_calls, lock: CompactionLock::default() },
            tables: tables::Tables {
                meta: meta(),
                backups: backups(),
                schema_lock: tokio::sync::Mutex::default(),
            },
            moves: moves::Moves { meta: meta(), planner: Arc::clone(planner) },
            settings: settings::Settings { meta: meta(), clocks },
            users: users::Users { meta: meta() },
            backups: backups(),
            scrubber,
            recovery: PartitionRecoveries { meta: meta(), meta_client: meta_client() },
        }
    }

    /// Executes a call on the metadata leader, wherever it is. This checks no rights.
    pub(crate) async fn call<C: LeaderCall>(
        &self,
        call: &C,
        deadline: Instant,
    ) -> Result<C::Response, Failure> {
        decode(C::NAME, self.send(C::NAME, call.encode_to_vec().into(), call.rule().1, deadline).await?)
    }

    fn send(&self, name: &'static str, request: Bytes, effect: Effect, deadline: Instant) -> RunningCall<'_> {
        Box::pin(async move {
            loop {
                let result = if self.meta_client.is_leader() {
                    self.dispatch(name, request.clone()).ok_or_else(|| unknown_call(name))?.await
                } else {
                    self.meta_client.call(name, request.clone(), &effect, deadline).await
                };
                match result {
                    // Leadership has moved to or from this node before anything was changed. Try again.
                    Err(failure) if is_not_leader(&failure) && clock::now() < deadline => {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                    result => return result,
                }
            }
        })
    }
}

macro_rules! dispatch {
    (called_node $own:tt $($group:ident { $($method:ident($request:ident) -> $response:ident: $rule:expr;)* })*) => {
        dispatch! {
            $($($group.$method(v1::$request))*)*
            // The called node needs the metadata leader for a part of these.
            cluster.status(v1::StatusRequest)
            cluster.list_events(v1::ListEventsRequest)
            tables.create_table(v1::CreateTableRequest)
            tables.describe_table(v1::DescribeTableRequest)
            cluster.record_events(internal::RecordEvents)
        }
    };
    ($($group:ident.$method:ident($request:ty))*) => {
        $(impl LeaderCall for $request {})*

        impl Dispatch for ClusterAdmin {
            fn dispatch(&self, name: &str, request: Bytes) -> Option<RunningCall<'_>> {
                match name {
                    $(<$request>::NAME => {
                        type Response = <$request as AdminCall>::Response;
                        Some(handle::<$request, Response, _>(request, |call| self.$group.$method(call)))
                    })*
                    _ => None,
                }
            }
        }
    };
}

proto::admin_calls!(dispatch);
