//! The faults and changes of the search.

use crds::Switch;
use crds::annotations::PAUSED;
use crds::cluster::SettingValue;
use kube::ResourceExt;

use super::super::world::{BrokenDisk, Volumes, World};
use super::state::{FIRST_CLASS, State};

#[derive(Debug, Clone, Copy, Hash)]
pub enum Fault {
    LostMachine(&'static str),
    /// An autoscaler gets no machines there either.
    LostZone(&'static str),
    DeletedMachine(&'static str),
    /// The pods of a machine reach nothing, but its kubelet works.
    CutOff(&'static str),
    /// The local disk of a machine breaks, but its kubelet works.
    BrokenDisk(&'static str, BrokenDisk),
    /// The containers of a machine keep running.
    HungKubelet(&'static str),
    Cordon(&'static str),
    /// A taint that announces no drain.
    Taint(&'static str),
    Drain(&'static str),
    /// Other pods leave no room on a free machine.
    FullMachine(&'static str),
    MachinesReturn,
    /// The claim and the pod of the newest node are deleted.
    LostVolume,
    /// All claims are deleted while their pods run.
    DeletedClaims,
    /// The first storage class is deleted.
    RetiredClass,
    NewClass,
    /// The first pool selects another group of machines. Only the machines from m4 on are in it.
    NewSelector,
    /// The disk of the oldest node fails.
    FailingDisk,
    /// The operator is killed after the first step of a plan.
    OperatorKilled,
    /// All pods with the current template run out of memory again and again.
    OutOfMemory,
    /// A policy rejects pods with the current template, and one of them is deleted.
    NewPolicy,
    /// A quota leaves no room for a further pod.
    PodQuota,
    /// A quota leaves room for one further claim.
    ClaimQuota,
    Update,
    MissingImage,
    /// The pods of an update start, and then crash.
    CrashingUpdate,
    /// The spec is changed to pods that a policy rejects.
    ForbiddenUpdate,
    /// The same, but a dry run does not show the rejection.
    UpdateForbiddenLater,
    /// The first pool gets two more nodes.
    ScaleUp,
    /// It gets two fewer, also if the table needs them.
    ScaleDown,
    InvalidSpec,
    /// The first spec is applied again.
    Revert,
    Hibernation,
    Pause,
    DisabledRepair,
}

pub const FAULTS: [Fault; 38] = [
    Fault::LostMachine("m1"),
    Fault::LostMachine("m3"),
    Fault::LostMachine("m4"),
    Fault::LostZone("z1"),
    Fault::DeletedMachine("m1"),
    Fault::CutOff("m2"),
    Fault::BrokenDisk("m1", BrokenDisk::Provisions),
    Fault::BrokenDisk("m3", BrokenDisk::CannotProvision),
    Fault::HungKubelet("m2"),
    Fault::Cordon("m3"),
    Fault::Taint("m1"),
    Fault::Drain("m1"),
    Fault::Drain("m2"),
    Fault::FullMachine("m4"),
    Fault::MachinesReturn,
    Fault::LostVolume,
    Fault::DeletedClaims,
    Fault::RetiredClass,
    Fault::NewClass,
    Fault::NewSelector,
    Fault::FailingDisk,
    Fault::OperatorKilled,
    Fault::OutOfMemory,
    Fault::NewPolicy,
    Fault::PodQuota,
    Fault::ClaimQuota,
    Fault::Update,
    Fault::MissingImage,
    Fault::CrashingUpdate,
    Fault::ForbiddenUpdate,
    Fault::UpdateForbiddenLater,
    Fault::ScaleUp,
    Fault::ScaleDown,
    Fault::InvalidSpec,
    Fault::Revert,
    Fault::Hibernation,
    Fault::Pause,
    Fault::DisabledRepair,
];

impl Fault {
    /// Returns false if the fault is impossible in this state, or changes nothing.
    pub fn inject(self, state: &mut State) -> bool {
        state.world.note(&format!("{self:?}"));
        let has_effect = self.apply(state).is_some();
        if has_effect {
            state.world.settle();
        }
        has_effect
    }

    fn apply(self, state: &mut State) -> Option<()> {
        let world = &mut state.world;
        let machines = &world.observed.machines;
        let require = |holds: bool| holds.then_some(());
        match self {
            Self::LostMachine(name) => {
                require(machines.get(name)?.ready)?;
                world.lose_machine(name);
            }
            Self::LostZone(zone) => {
                world.autoscaled_zones.remove(zone);
                world.hung.retain(|name| machines.get(name).is_some_and(|machine| machine.zone != zone));
                world
                    .observed
                    .machines
                    .values_mut()
                    .for_each(|machine| machine.ready &= machine.zone != zone);
            }
            Self::DeletedMachine(name) => {
                require(machines.contains_key(name))?;
                world.delete_machine(name);
            }
            Self::CutOff(name) => require(world.cut_off.insert(name.to_owned()))?,
            Self::BrokenDisk(name, disk) => {
                require(world.volumes == Volumes::Local && machines.contains_key(name))?;
                require(world.broken_disks.insert(name.to_owned(), disk).is_none())?;
            }
            Self::Cordon(name) => {
                require(!machines.get(name)?.cordoned)?;
                world.cordon(name);
            }
            Self::HungKubelet(name) => {
                require(machines.get(name)?.ready)?;
                world.hang_kubelet(name);
            }
            Self::Taint(name) => {
                require(!machines.get(name)?.cordoned)?;
                world.taint(name, true);
            }
            Self::Drain(name) => {
                require(!machines.get(name)?.cordoned)?;
                world.drain_machine(name);
            }
            Self::FullMachine(name) => {
                let is_free = world.observed.pods.iter().all(|pod| pod.machine.as_deref() != Some(name));
                require(machines.contains_key(name) && is_free && world.full.insert(name.to_owned()))?;
            }
            Self::MachinesReturn => {
                require(
                    machines.values().any(|machine| !machine.ready || machine.cordoned)
                        || !world.cut_off.is_empty(),
                )?;
                world.restore_machines();
            }
            Self::LostVolume => world.delete_claim_and_pod(&running_nodes(world).pop()?),
            Self::DeletedClaims => {
                // Without a pod, a claim is gone at once.
                require(world.observed.claims.iter().all(|claim| !claim.deleting))?;
                world.observed.claims.iter_mut().for_each(|claim| claim.deleting = true);
            }
            Self::RetiredClass => {
                require(world.retired_classes.is_empty())?;
                world.retire_class(FIRST_CLASS);
            }
            Self::NewClass => require(state.change_class())?,
            Self::NewSelector => {
                require(world.new_group.is_empty())?;
                let is_new = |name: &&String| {
                    name.as_str() > "m3"
                        && world.observed.pods.iter().all(|pod| pod.machine.as_ref() != Some(name))
                };
                world.new_group = machines.keys().filter(is_new).cloned().collect();
                let selector = [("group".to_owned(), "new".to_owned())].into();
                require(state.edit(|resource| {
                    resource.spec.pools[0].pod_template.spec.node_selector = Some(selector);
                }))?;
            }
            Self::FailingDisk => {
                world.observed.data.known()?;
                let node =
                    world.view_mut().nodes.values_mut().find(|node| node.alive && !node.disk_failing)?;
                node.disk_failing = true;
            }
            Self::OperatorKilled => {
                let plan = world.plan();
                require(plan.steps.len() > 1)?;
                world.execute_plan(&plan, |_| true);
            }
            Self::OutOfMemory => world.crashing.push(world.observed.templates.get("a")?.inputs.clone()),
            Self::NewPolicy => {
                world.forbidden.push(world.observed.templates.get("a")?.inputs.clone());
                world.delete_pod(running_nodes(world).first()?);
            }
            Self::PodQuota => world.quota = Some(world.used_memory()),
            Self::ClaimQuota => world.claim_quota = Some(world.observed.claims.len() + 1),
            Self::Update => {
                state.update();
            }
            Self::MissingImage => {
                let image = state.update();
                state.world.broken.push(image);
            }
            Self::CrashingUpdate => {
                let image = state.update();
                state.world.crashing.push(image);
            }
            Self::ForbiddenUpdate => {
                let image = state.update();
                state.world.forbidden.push(image);
            }
            Self::UpdateForbiddenLater => {
                let image = state.update();
                state.world.forbidden_later.push(image);
            }
            Self::ScaleUp => require(!state.layout.one_per_zone && scale(state, 2))?,
            Self::ScaleDown => require(scale(state, -2))?,
            Self::InvalidSpec => {
                require(state.edit(|resource| {
                    resource.spec.config = [("memory".to_owned(), SettingValue::Number(1 << 40))].into();
                }))?;
                assert!(state.invalid.is_some());
            }
            Self::Revert => {
                let spec = state.layout.spec();
                require(state.edit(|resource| resource.spec = spec))?;
            }
            Self::Hibernation => {
                world.intent.hibernate = true;
                world.advance();
                world.intent.hibernate = false;
            }
            Self::Pause => require(state.edit(|resource| {
                resource.annotations_mut().insert(PAUSED.to_owned(), "true".to_owned());
            }))?,
            Self::DisabledRepair => {
                require(state.edit(|resource| resource.spec.repair.mode = Switch::Disabled))?;
            }
        }
        Some(())
    }
}

/// The names of the nodes that run, the oldest first.
fn running_nodes(world: &World) -> Vec<String> {
    world.cluster().nodes.values().filter(|node| node.alive).map(|node| node.name.clone()).collect()
}

fn scale(state: &mut State, by: i32) -> bool {
    state.edit(|resource| {
        let replicas = &mut resource.spec.pools[0].replicas;
        *replicas = replicas.map(|replicas| (replicas + by).max(1));
    })
}
