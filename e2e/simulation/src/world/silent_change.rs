//! The end of some runs: an item of one replica changes without breaking a checksum.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::World;
use crate::checks;
use crate::damage::{self, DiskDamage, SilentChange};
use crate::site::Site;

/// The scrub that is running may have passed the partition. The next one must find the change. With a node
/// that is down, each of them waits for it.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(60);

impl World<'_> {
    /// Changes a random replica, and checks that a scrub repairs it if a majority is equal, and only then.
    pub(super) fn change_silently(
        &mut self,
        change: SilentChange,
        random: &mut StdRng,
    ) -> anyhow::Result<()> {
        let mut replicas: Vec<_> = checks::replicas(&self.sites).collect();
        let first = random.random_range(0..replicas.len());
        replicas.rotate_left(first);
        let mut changed = None;
        for (site, group) in replicas {
            if damage::change_silently(site, &group)? {
                changed = Some((site.name.clone(), group));
                break;
            }
        }
        let Some((name, group)) = changed else { return Ok(()) };
        let partition = group.group;
        self.trace.log(format_args!("an item of partition {partition} changes on {name}: {change:?}"));
        let has_replica = |site: &Site| {
            site.name != name
                && site.node().and_then(|node| node.member().ok()?.groups.get(group.group)).is_some()
        };
        let Some(other) = self.sites.iter().position(|site| has_replica(site)) else { return Ok(()) };
        self.checks.changed_node = Some(name);
        // A new replica may get the change with its snapshot. No check can tell which replicas must be equal then.
        let replica_ids = |world: &Self| -> BTreeSet<_> {
            let of_group = checks::replicas(&world.sites).filter(|(_, other)| other.group == partition);
            of_group.map(|(_, other)| other.replica).collect()
        };
        let known = replica_ids(self);
        let is_copied = |world: &Self| !replica_ids(world).is_subset(&known);
        if change == SilentChange::WithoutMajority {
            self.sim.crash(self.sites[other].name.as_str());
            self.step_until("a scrub reports the difference", |world| {
                is_copied(world)
                    || checks::meta_state(&world.sites)
                        .is_some_and(|state| state.differences().next().is_some())
            })?;
            ensure!(checks::is_healthy(&group), "a replica is repaired without a majority");
            return Ok(());
        }
        self.step_until("a scrub finds the change", |world| is_copied(world) || !checks::is_healthy(&group))?;
        if is_copied(self) {
            self.trace.log("the partition was moved first, so the run ends");
            return Ok(());
        }
        drop(group);
        // From now on, all healthy replicas must be equal.
        self.checks.changed_node = None;
        if change == SilentChange::WithLostState {
            self.damage(other, DiskDamage::Manifest)?;
        }
        self.settle()
    }

    fn step_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let deadline = self.sim.elapsed() + SCRUB_TIMEOUT;
        while !condition(self) {
            ensure!(self.sim.elapsed() < deadline, "it is not the case that {what}");
            self.step()?;
        }
        self.trace.log(what);
        Ok(())
    }
}
