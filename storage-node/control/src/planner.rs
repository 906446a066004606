//! The current plan of the metadata leader. The scheduler, the status and `PlanRebalance` share it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meta::{MetaState, rebalancing};
use placement::{Leaders, NodeId, Revision};
use planner::{Plan, Rebalancer};
use runtime::config::{LiveConfig, RebalanceMode};
use runtime::seams::{clock, threads};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::meta_leader::MetaLeader;

/// Loads and sizes change all the time. A plan is made again for them after a hundred times the time that it
/// took, within these limits.
const MIN_PLAN_AGE: Duration = Duration::from_secs(1);
const MAX_PLAN_AGE: Duration = Duration::from_secs(30);

pub struct Planner {
    meta: Arc<MetaLeader>,
    config: LiveConfig,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    /// The term of the meta group. The rebalancer knows nothing about the time of other leaders.
    term: u64,
    rebalancer: Rebalancer,
    last: Option<(Inputs, Arc<Plan>, Instant)>,
}

/// What makes a plan outdated at once.
#[derive(PartialEq)]
struct Inputs {
    revision: Revision,
    active_moves: usize,
    alive: BTreeSet<NodeId>,
    leaders: Leaders,
    mode: RebalanceMode,
}

impl Planner {
    pub fn new(meta: Arc<MetaLeader>, config: LiveConfig) -> Arc<Self> {
        Arc::new(Self { meta, config, memory: Mutex::default() })
    }

    pub(crate) fn mode(&self) -> RebalanceMode {
        self.config.get().rebalance
    }

    /// The plan for a state. A large cluster takes long, so it is made on another thread.
    pub async fn plan(&self, state: &Arc<MetaState>) -> Arc<Plan> {
        let mut memory = self.memory.lock().await;
        let view = self.meta.view();
        if memory.term != view.term {
            *memory = Memory { term: view.term, ..Memory::default() };
        }
        let alive = view.alive();
        let mode = self.mode();
        let revision = state.map().revision;
        let active_moves = state.active_moves().count();
        let inputs =
            Inputs { revision, active_moves, leaders: view.reports().groups(&alive).leaders(), alive, mode };
        let started = clock::now();
        if let Some((_, plan, _)) =
            memory.last.as_ref().filter(|(known, _, until)| *known == inputs && started < *until)
        {
            return Arc::clone(plan);
        }
        let mut rebalancer = memory.rebalancer.clone();
        let state = Arc::clone(state);
        let (plan, rebalancer) = threads::blocking(move || {
            let plan =
                rebalancing::plan(&mut rebalancer, &state, &view.observed(), mode != RebalanceMode::Off);
            (Arc::new(plan), rebalancer)
        })
        .await;
        let until = clock::now() + (started.elapsed() * 100).clamp(MIN_PLAN_AGE, MAX_PLAN_AGE);
        memory.rebalancer = rebalancer;
        memory.last = Some((inputs, Arc::clone(&plan), until));
        plan
    }
}
