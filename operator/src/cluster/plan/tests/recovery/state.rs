//! A state of the search: a `KVCluster`, and the world around it.

use std::rc::Rc;

use crds::cluster::{Pool, Retention, SecurityMode};
use crds::conditions::Finding;
use crds::{KVCluster, KVClusterSpec};

use super::super::world::{self, NEW_GROUP, Volumes, World};
use crate::cluster::apply::Outcome;
use crate::cluster::intent::Intent;
use crate::cluster::observe::ClusterState;
use crate::cluster::status::{Facts, findings};
use crate::cluster::validate::{InvalidSpec, ValidCluster, validate};

/// A little longer than `repair.delay` and `updates.timeout`.
const WAIT_SECONDS: u64 = 610;
/// The number of such waits without a change after which no timeout is left.
const QUIET_WAITS: usize = 2;
const MAX_ROUNDS: usize = 400;
pub const ZONES: [&str; 3] = ["z1", "z2", "z3"];
const FIRST_IMAGE: &str = "one";
pub const FIRST_CLASS: &str = "first";

/// The healthy cluster with which a search begins.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// The nodes of each pool. Several pools have a zone each.
    pub pools: &'static [i32],
    pub machines: usize,
    pub volumes: Volumes,
    pub has_autoscaler: bool,
    pub keeps_claims: bool,
    /// Whether the pods have a required anti-affinity by zone.
    pub one_per_zone: bool,
}

#[derive(Clone)]
pub struct State {
    pub layout: Layout,
    pub world: World,
    pub resource: Rc<KVCluster>,
    pub invalid: Option<InvalidSpec>,
    /// The spec that the operator works with.
    cluster: Rc<ValidCluster>,
    last_valid: Rc<KVClusterSpec>,
    /// The number of images so far.
    images: usize,
}

impl Layout {
    pub fn spec(self) -> KVClusterSpec {
        let pools = ["a", "b", "c"].into_iter().zip(self.pools).map(|(name, nodes)| Pool::new(name, *nodes));
        let mut spec = KVClusterSpec::of_pools(pools.collect());
        spec.image = Some(FIRST_IMAGE.to_owned());
        spec.pools.iter_mut().for_each(|pool| pool.storage.storage_class_name = Some(FIRST_CLASS.to_owned()));
        if self.keeps_claims {
            spec.claim_retention.when_scaled = Retention::Retain;
        }
        spec
    }
}

impl State {
    pub fn new(layout: Layout) -> Self {
        let mut world = World::new(world::intent(0));
        let zones = ZONES.map(str::to_owned);
        if layout.pools.len() > 1 {
            world.pool_zones = ["a", "b", "c"].map(str::to_owned).into_iter().zip(zones.clone()).collect();
        }
        if layout.has_autoscaler {
            world.autoscaled_zones = zones.into();
        }
        world.set_machines(layout.machines);
        world.volumes = layout.volumes;
        world.one_per_zone = layout.one_per_zone;
        world.admits_preflights = true;
        world.evicts = true;
        world.skips_timeouts = false;
        world.records_plans = false;
        let mut resource = KVCluster::new("kv", layout.spec());
        resource.metadata.namespace = Some("shop".to_owned());
        resource.metadata.uid = Some(world.intent.uid.to_string());
        let cluster = Rc::new(validate(&resource, FIRST_IMAGE, None).unwrap());
        let mut state = Self {
            layout,
            world,
            resource: Rc::new(resource),
            invalid: None,
            cluster,
            last_valid: Rc::new(layout.spec()),
            images: 1,
        };
        state.edit(|_| {});
        state.world.run(50);
        state.world.create_table();
        state
    }

    /// Changes the resource, and derives the desired state as the controller does. Returns whether it differs.
    pub fn edit(&mut self, change: impl FnOnce(&mut KVCluster)) -> bool {
        let mut resource = KVCluster::clone(&self.resource);
        change(&mut resource);
        let differs = resource != *self.resource;
        let invalid = validate(&resource, FIRST_IMAGE, None).err();
        // While the spec is invalid, the last valid one applies with the current annotations.
        if invalid.is_none() {
            self.last_valid = Rc::new(resource.spec.clone());
        }
        let effective = KVCluster { spec: KVClusterSpec::clone(&self.last_valid), ..resource.clone() };
        let cluster = validate(&effective, FIRST_IMAGE, None).expect("a spec to continue with");
        let mut intent = Intent { security: SecurityMode::Open, ..Intent::from(&cluster) };
        intent.settings.clear();
        // The name of the image is easier to read than a hash.
        for (pool, declared) in intent.pools.iter_mut().zip(&cluster.pools) {
            let group = if declared.spec.pod_template.spec.node_selector.is_some() { NEW_GROUP } else { "" };
            pool.inputs = format!("{}{group}", cluster.image);
        }
        self.world.intent = intent;
        self.world.match_machines();
        self.resource = Rc::new(resource);
        self.cluster = Rc::new(cluster);
        self.invalid = invalid;
        differs
    }

    /// Declares a new image, and returns the inputs of the first pool.
    pub fn update(&mut self) -> String {
        self.images += 1;
        let image = format!("image{}", self.images);
        self.edit(|resource| resource.spec.image = Some(image.clone()));
        self.world.intent.pools[0].inputs.clone()
    }

    /// Declares another storage class for all pools. Returns whether they had the first one.
    pub fn change_class(&mut self) -> bool {
        self.edit(|resource| {
            resource
                .spec
                .pools
                .iter_mut()
                .for_each(|pool| pool.storage.storage_class_name = Some("second".to_owned()));
        })
    }

    /// Executes one plan, or waits for a timeout. Returns whether anything has happened.
    pub fn advance(&mut self) -> bool {
        let has_changed = self.world.advance();
        if !has_changed {
            self.world.wait(WAIT_SECONDS);
        }
        has_changed
    }

    /// Runs until the operator has come to rest. Visits each new state on the way, with its round.
    pub fn rest(&mut self, mut visit: impl FnMut(usize, &Self)) {
        let mut quiet_waits = 0;
        for round in 0..MAX_ROUNDS {
            if quiet_waits == 0 {
                visit(round, self);
            }
            quiet_waits = if self.advance() { 0 } else { quiet_waits + 1 };
            if quiet_waits > QUIET_WAITS {
                return;
            }
        }
        panic!("the operator never comes to rest");
    }

    /// The conditions of the status.
    pub fn conditions(&self) -> Vec<Finding> {
        let (plan, observed) = self.world.plan_with_dry_runs();
        let facts = Facts {
            cluster: &self.cluster,
            intent: &self.world.intent,
            found: &ClusterState { observed, ..ClusterState::default() },
            plan: &plan,
            outcome: &Outcome::default(),
            invalid: self.invalid.as_ref(),
            api_error: None,
        };
        findings(facts).findings
    }
}
