//! The usual operations in the life of a cluster.

use crds::cluster::{RebalanceMode, Retention};
use insta::assert_snapshot;
use placement::NodeState;

use super::world::{GIB, World, id, intent, pool, replace};
use crate::cluster::plan::{plan_deletion, plan_id};
use crate::dataplane::{MoveView, SettingView};

#[test]
fn a_cluster_is_created_once_and_then_left_alone() {
    let mut world = World::new(intent(3));
    assert_snapshot!(world.run(50));
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().requeue, None, "an idle cluster is not requeued");
}

#[test]
fn an_unhealthy_cluster_is_requeued_until_it_is_healthy() {
    let mut world = World::settled(3);
    assert_eq!(world.plan().requeue, None);
    world.view_mut().under_replicated = 1;
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().requeue, Some(3), "no event shows when a replica has caught up");
}

#[test]
fn a_cluster_grows() {
    let mut world = World::settled(3);
    world.intent.pools[0].replicas = 5;
    assert_snapshot!(world.run(50));
}

/// The world checks each step, so no size can lose data, whenever it arrives.
#[test]
fn a_cluster_follows_an_autoscaler_that_flaps() {
    for (retention, plans) in [Retention::Retain, Retention::Delete]
        .into_iter()
        .flat_map(|retention| (1..=12).map(move |plans| (retention, plans)))
    {
        let mut world = World::settled(3);
        world.intent.claims_when_scaled = retention;
        for replicas in [6, 3, 6, 4, 1, 5, 2, 6, 4] {
            world.intent.pools[0].replicas = replicas;
            for _ in 0..plans {
                world.advance();
                assert!(world.view().serving_alive().count() >= 3, "{}", world.transcript);
            }
        }
        let transcript = world.run(100);
        let ready = world.observed.pods.iter().filter(|pod| pod.ready).count();
        assert_eq!((world.view().nodes.len(), world.observed.pods.len(), ready), (4, 4, 4), "{transcript}");
    }
}

#[test]
fn a_cluster_shrinks_from_the_highest_ordinal() {
    let mut world = World::settled(5);
    world.intent.pools[0].replicas = 3;
    assert_snapshot!(world.run(50));
}

#[test]
fn claims_are_kept_under_the_retain_policy() {
    let mut world = World::settled(4);
    world.intent.claims_when_scaled = Retention::Retain;
    world.intent.pools[0].replicas = 3;
    assert_snapshot!(world.run(50));
    assert_eq!(world.observed.claims.len(), 4);
}

#[test]
fn kept_claims_of_removed_nodes_get_no_pods_in_a_cluster_that_is_applied_again() {
    // In the second case, a node has a higher ordinal than the kept claims.
    for nodes in [3, 4] {
        let mut world = World::settled(6);
        world.intent.claims_when_scaled = Retention::Retain;
        for replicas in [3, nodes] {
            world.intent.pools[0].replicas = replicas;
            world.run(80);
        }
        world.lose_quorum();
        let claims = std::mem::take(&mut world.observed.claims);
        let machines = std::mem::take(&mut world.observed.machines);
        world.observed = crate::cluster::observed::ObservedCluster { claims, machines, ..Default::default() };
        world.intent.pools[0].replicas = 3;
        let steps = world.run(80);
        assert_eq!(steps.matches("create StatefulSet").count(), nodes as usize, "{steps}");
        assert_eq!(world.view().serving_alive().count(), 3, "{steps}");
    }
}

#[test]
fn a_scale_down_is_cancelled_half_way() {
    let mut world = World::settled(5);
    world.drains_end = false;
    world.intent.pools[0].replicas = 3;
    world.run(50);
    world.intent.pools[0].replicas = 5;
    assert_snapshot!(world.run(50));
    assert!(world.view().nodes.values().all(|node| node.state == NodeState::Serving));
}

#[test]
fn a_scale_down_is_cancelled_after_any_of_its_steps() {
    for after in ["drain", "remove", "delete-stateful-set", "delete-claim"] {
        let mut world = World::settled(5);
        world.intent.pools[0].replicas = 3;
        world.run_until(50, |step| step.name() == after);
        world.intent.pools[0].replicas = 5;
        world.run(80);
        assert!(world.view().nodes.values().all(|node| node.state == NodeState::Serving && node.alive));
        let pods = world.observed.pods.len();
        let claims = world.observed.claims.len();
        assert_eq!((world.view().nodes.len(), pods, claims), (5, 5, 5), "after {after}");
    }
}

#[test]
fn a_cluster_does_not_shrink_below_what_its_tables_need() {
    let mut world = World::settled(3);
    world.intent.pools[0].replicas = 2;
    assert_snapshot!(world.run(50));
}

#[test]
fn a_pool_that_is_no_longer_declared_is_drained_first() {
    let mut world = World::settled(3);
    world.intent.pools = vec![pool("b", 3)];
    assert_snapshot!(world.run(80));
    assert_eq!(world.observed.templates.keys().collect::<Vec<_>>(), ["b"]);
    assert!(world.observed.claims.iter().all(|claim| claim.seat.pool == "b"));
}

#[test]
fn a_removed_pool_leaves_no_claim_that_was_never_bound() {
    let mut world = World::settled(3);
    world.intent.claims_when_scaled = Retention::Retain;
    world.full = world.observed.machines.keys().cloned().collect();
    world.intent.pools.push(pool("b", 2));
    world.run(80);
    assert_eq!(world.observed.claims.len(), 5);
    world.intent.pools.pop();
    world.run(80);
    assert_eq!(world.observed.claims.len(), 3);
}

#[test]
fn pods_are_restarted_one_zone_at_a_time_and_the_metadata_leader_last() {
    let mut world = World::settled(4);
    world.node_mut("kv-a-1-0").leaders = 5;
    world.intent.pools[0].inputs = "two".to_owned();
    assert_snapshot!(world.run(80));
}

#[test]
fn claims_grow() {
    let mut world = World::settled(3);
    world.intent.pools[0].storage = 20 * GIB;
    world.observed.claims[2].growable = Some(false);
    assert_snapshot!(world.run(50));
}

#[test]
fn full_volumes_grow_up_to_the_maximum_size() {
    let sizes = |world: &World| -> Vec<u64> {
        world.observed.claims.iter().map(|claim| claim.requested / GIB).collect()
    };
    let mut world = World::settled(3);
    world.intent.pools[0].max_storage = Some(15 * GIB);
    assert!(world.plan().is_empty());
    assert_eq!(world.plan().requeue, Some(30), "no event shows that a disk is full");

    world.node_mut("kv-a-1-0").disk_used = 8 * GIB;
    world.run(50);
    assert_eq!(sizes(&world), [13; 3]);
    world.intent.pools[0].replicas = 4;
    world.run(80);
    assert_eq!(sizes(&world), [13; 4], "a new node has as much space as the others");

    world.node_mut("kv-a-1-0").disk_used = 10 * GIB;
    world.run(50);
    assert_eq!(sizes(&world), [15; 4]);
    world.node_mut("kv-a-1-0").disk_used = 14 * GIB;
    assert!(world.plan().is_empty() && world.plan().requeue.is_none(), "{}", world.plan());
}

/// The file system grows some time after the claim.
#[test]
fn a_volume_does_not_grow_twice_for_the_same_reason() {
    let mut world = World::settled(3);
    world.intent.pools[0].max_storage = Some(100 * GIB);
    let node = world.node_mut("kv-a-1-0");
    node.disk_room = Some(GIB / 2);
    node.disk_total = 10 * GIB;
    world.run(50);
    assert!(world.observed.claims.iter().all(|claim| claim.requested == 13 * GIB));
}

#[test]
fn moves_follow_the_rebalance_mode() {
    let mut world = World::settled(4);
    let shown = |world: &World| world.plan().to_string();
    world.propose(replace(1, id(1), id(4)), "partition 1 of orders: from kv-a-0-0 to kv-a-3-0");
    let auto = shown(&world);
    world.intent.rebalance.mode = RebalanceMode::Disabled;
    let off = shown(&world);
    world.intent.rebalance.mode = RebalanceMode::Manual;
    let waiting = shown(&world);
    world.intent.rebalance.approved = Some("another".to_owned());
    assert!(world.plan().is_empty(), "another plan was approved");
    world.intent.rebalance.approved = plan_id(world.view());
    let approved = shown(&world);
    assert_snapshot!(format!("auto\n{auto}off\n{off}manual\n{waiting}approved\n{approved}"));
}

#[test]
fn moves_for_a_merge_of_partitions_are_not_cancelled() {
    let mut world = World::settled(4);
    world.intent.rebalance.mode = RebalanceMode::Disabled;
    let order = replace(1, id(1), id(4));
    world.view_mut().moves.push(MoveView { id: 7, order, line: String::new() });
    assert!(world.plan().to_string().contains("cancel"), "{}", world.plan());
    world.view_mut().tables[0].target_partitions = 4;
    assert!(!world.plan().to_string().contains("cancel"), "{}", world.plan());
}

#[test]
fn a_cluster_hibernates_and_restarts() {
    let mut world = World::settled(3);
    world.intent.hibernate = true;
    let hibernated = world.run(50);
    world.lose_quorum();
    world.intent.hibernate = false;
    let restarted = world.run(50);
    assert_snapshot!(format!("{hibernated}---\n{restarted}"));
    assert_eq!(world.observed.pods.iter().filter(|pod| pod.ready).count(), 3);
}

#[test]
fn a_paused_cluster_is_not_changed() {
    let mut world = World::settled(3);
    world.intent.pools[0].replicas = 5;
    world.intent.pools[0].inputs = "two".to_owned();
    world.intent.paused = true;
    assert!(world.plan().is_empty());
}

#[test]
fn a_deletion_follows_the_retention_policy() {
    let world = World::settled(3);
    let mut observed = world.observed.clone();
    let kept = plan_deletion("kv", &observed, false).to_string();
    let sets = plan_deletion("kv", &observed, true).to_string();
    observed.sets.clear();
    let claims = plan_deletion("kv", &observed, true).to_string();
    for claim in &mut observed.claims {
        claim.deleting = true;
    }
    for pod in &mut observed.pods {
        pod.deleting = true;
    }
    assert!(plan_deletion("kv", &observed, true).is_empty(), "the finalizer stays until the pods are gone");
    observed.machines.get_mut("m2").unwrap().ready = false;
    let force_deleted = plan_deletion("kv", &observed, true).to_string();
    observed.claims.clear();
    observed.pods.clear();
    let end = plan_deletion("kv", &observed, true).to_string();
    assert_snapshot!(format!("retain\n{kept}delete\n{sets}{claims}a machine is gone\n{force_deleted}{end}"));
}

#[test]
fn the_cluster_version_goes_up_once_every_node_is_there_and_supports_it() {
    let mut world = World::settled(3);
    for name in ["kv-a-0-0", "kv-a-1-0"] {
        world.node_mut(name).supports_version = 3;
    }
    assert!(world.plan().is_empty(), "one node does not support it");
    world.node_mut("kv-a-2-0").supports_version = 2;
    world.node_mut("kv-a-2-0").alive = false;
    assert!(world.plan().is_empty(), "one node is unreachable, and may return with another release");
    world.node_mut("kv-a-2-0").alive = true;
    world.intent.raises_version = false;
    assert!(world.plan().is_empty(), "a downgrade must stay possible");
    world.intent.raises_version = true;
    let steps: Vec<String> = world.plan().steps.iter().map(ToString::to_string).collect();
    assert_eq!(steps, ["raise the cluster version from 1 to 2"]);
    world.run(50);
    assert_eq!(world.view().cluster_version, 2);
    assert!(world.plan().is_empty());
}

#[test]
fn runtime_settings_are_declared_without_a_restart() {
    let mut world = World::settled(3);
    world.intent.settings = [("slow_operation".to_owned(), "200ms".to_owned())].into();
    world.run(50);
    assert_eq!(world.view().settings["slow_operation"].declared_in, "KVCluster shop/kv");
    world.view_mut().settings.clear();
    let steps: Vec<String> = world.plan().steps.iter().map(ToString::to_string).collect();
    assert_eq!(steps, ["set slow_operation=200ms for all nodes"]);
    world.run(50);
    let elsewhere = SettingView { value: "1".to_owned(), declared_in: String::new(), changed_at: 0 };
    world.view_mut().settings.insert("scan_page_items".to_owned(), elsewhere);
    assert!(world.plan().is_empty(), "settings from elsewhere are not changed");
}
