//! The security mode of the nodes.

use crds::cluster::SecurityMode::{self, Offered, Open, Required};

use super::world::World;
use crate::cluster::plan::{Step, current_mode};
use crate::dataplane::SettingView;

/// A cluster whose nodes have certificates.
fn prepared() -> World {
    let mut world = World::settled(3);
    for node in world.view_mut().nodes.values_mut() {
        node.certificate_expires = 2_000_000;
    }
    world
}

/// The modes of the nodes on the way to the declared one.
fn modes(world: &mut World, declared: SecurityMode) -> Vec<SecurityMode> {
    world.intent.security = declared;
    let mut modes = Vec::new();
    for _ in 0..20 {
        world.observed.now += 10;
        let changed_at = world.observed.now;
        for step in world.plan().steps {
            let Step::DeclareSettings { declared_in, settings } = step else { continue };
            let set =
                |(name, value)| (name, SettingView { value, declared_in: declared_in.clone(), changed_at });
            world.view_mut().settings = settings.into_iter().map(set).collect();
            modes.push(current_mode(world.view()));
        }
    }
    modes
}

#[test]
fn nodes_never_reject_each_other_while_the_mode_changes() {
    let mut world = prepared();
    assert_eq!(modes(&mut world, Required), [Offered, Required]);
    assert_eq!(modes(&mut world, Open), [Offered, Open]);
}

/// A cluster whose nodes were started with the mode must not be open for a moment.
#[test]
fn a_cluster_that_started_secure_stays_so_until_its_spec_changes() {
    let mut world = prepared();
    for node in world.view_mut().nodes.values_mut() {
        node.requires_security = true;
    }
    assert_eq!(modes(&mut world, Required), [Required]);
    assert_eq!(modes(&mut world, Open), [Offered, Open]);
    assert_eq!(world.view().settings["security"].value, "open", "the nodes would return to their own mode");
}

#[test]
fn security_is_required_once_all_nodes_have_certificates() {
    let mut world = prepared();
    world.node_mut("kv-a-1-0").certificate_expires = 0;
    assert!(modes(&mut world, Required).is_empty());
    world.node_mut("kv-a-1-0").certificate_expires = 2_000_000;
    assert_eq!(modes(&mut world, Required), [Offered, Required]);
}
