//! Checks what remains after a request. Each long-lived use of each protocol is open beside the writes of another user.
//!
//! ```text
//!   uses ─▶ connection ─▶ cluster ◀─ writes
//!                            └─▶ live heap, gauges, stored bytes, processor time of each poll
//! ```
//!
//! The cluster is real, but has one thread and a paused clock. So the test knows the whole heap, and a sleep ends
//! only when no task has work.

mod cluster;
mod connection;
mod network;
mod uses;
mod writes;

use std::time::Duration;

use router::read_snapshots::MAX_SNAPSHOT_TTL;
use runtime::observability::Protocol;
use runtime::seams::simulation;
use state_machine::partition::execution::GROWTH_ALLOWANCE_BYTES;

use self::cluster::{Cluster, Memory, NODES, PARTITIONS};
use self::connection::{Connection, Observation, Reading, Request};
use self::uses::{Subject, Use, Width};
use self::writes::{FOREIGN, OWN, RedisPipeline};

/// The connections that have the same use, on all nodes together.
const CONNECTIONS: usize = 8;
/// What a connection may hold without a charge: its allowance, and the buffers of both ends.
const FREE_BYTES_PER_CONNECTION: i64 = 256 << 10;
/// The buffers and caches of the nodes differ by this much between two quiet moments.
const NOISE_BYTES: i64 = 512 << 10;
/// The heap may have this percentage of the gauges. Collections round their capacity up.
const MAX_HEAP_PERCENT: i64 = 125;
/// The gauges may have this percentage of the heap. Some charges are upper bounds.
const MAX_GAUGE_PERCENT: i64 = 300;
/// A poll may take this multiple of the processor time of all writes together. So the limit follows the machine.
const POLL_FACTOR: u32 = 2;
/// A further factor for the text protocol. It escapes each byte of a page, and tests compile it without optimisation.
const TEXT_POLL_FACTOR: u32 = 4;

/// What a use has held while the cluster was quiet.
#[derive(Debug)]
struct Outcome {
    while_open: Memory,
    after_close: Memory,
    /// The snapshots of the databases that no gauge shows, or that outlast their time limit.
    hidden_snapshots: u64,
    longest_poll: Duration,
    observations: Vec<Observation>,
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_gauges_count_what_a_narrow_use_holds() {
    check_uses(Width::Narrow);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_gauges_count_what_a_wide_use_holds() {
    check_uses(Width::Wide);
}

#[test]
fn no_long_lived_use_observes_keys_that_its_user_may_not_read() {
    let cluster = Cluster::start();
    cluster.write(&writes::small(OWN));
    let observe = |writes: &[RedisPipeline]| {
        let uses = uses::probes(&cluster.token());
        let connections: Vec<_> = (0..NODES)
            .flat_map(|node| uses.iter().map(move |usage| (node, usage)))
            .map(|(node, usage)| (usage.name.clone(), cluster.open(node, usage, Reading::Always)))
            .collect();
        cluster.wait_until_quiet();
        connections.iter().for_each(|(_, connection)| connection.clear_transcript());
        writes.iter().for_each(|pipeline| cluster.write(pipeline));
        cluster.wait_until_quiet();
        let observed = connections.iter().map(|(name, connection)| (name.clone(), connection.observation()));
        observed.collect::<Vec<_>>()
    };
    let with_own_writes = observe(&[writes::small(OWN)]);
    assert!(
        with_own_writes.iter().any(|(_, observed)| observed.messages.len() > 1),
        "no use has got an event"
    );
    let with_all_writes = observe(&[writes::small(FOREIGN), writes::small(OWN), writes::small(FOREIGN)]);
    let without_writes = observe(&[RedisPipeline::default()]);
    let with_foreign_writes = observe(&[writes::small(FOREIGN)]);
    let alone = with_own_writes.iter().chain(&without_writes);
    let beside = with_all_writes.iter().chain(&with_foreign_writes);
    let differences: Vec<_> = alone
        .zip(beside)
        .filter(|((_, alone), (_, beside))| {
            alone.is_closed != beside.is_closed || alone.messages != beside.messages
        })
        .map(|((name, alone), (_, beside))| format!("{name}:\n  alone  {alone:?}\n  beside {beside:?}"))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Above its quota, a partition is charged for at most its allowance. The test `metering` of the state machine
/// compares the charge of each single request.
#[test]
#[ignore = "make test-exhaustive"]
fn a_table_above_its_quota_stores_no_more_than_it_is_charged() {
    let cluster = Cluster::start();
    let subscribers = uses::generate(Width::Narrow, Subject::Own, &cluster.token());
    let _open: Vec<_> = subscribers.iter().map(|usage| cluster.open(0, usage, Reading::Always)).collect();
    cluster.write(&writes::large());
    cluster.exceed_quota();
    let before = cluster.stored_bytes();
    let charged = PARTITIONS * GROWTH_ALLOWANCE_BYTES;
    for (name, pipeline) in writes::repeated() {
        cluster.try_write(&pipeline);
        cluster.wait_until_quiet();
        let stored = cluster.stored_bytes().saturating_sub(before);
        assert!(
            stored <= charged,
            "{stored} bytes were stored after {name}, but at most {charged} were charged"
        );
    }
}

fn check_uses(width: Width) {
    let cluster = Cluster::start();
    cluster.write(&writes::initial_items());
    let burst: Vec<_> = (0..CONNECTIONS)
        .map(|number| cluster.open(number % NODES, &uses::burst(), Reading::Always))
        .collect();
    cluster.wait_until_quiet();
    drop(burst);
    let writes = writes::large();
    // The first writes enable the history, and fill the buffers and caches.
    let mut token = cluster.token();
    cluster.write(&writes);
    let began = simulation::worker_time();
    cluster.write(&writes);
    let max_poll = simulation::worker_time().saturating_sub(began) * POLL_FACTOR;
    cluster.take_longest_poll();
    let mut violations = Vec::new();
    for position in 0..uses::generate(width, Subject::Own, &token).len() {
        for reading in [Reading::Always, Reading::Never] {
            // A watch that resumes begins before the last writes.
            let usage = uses::generate(width, Subject::Own, &token).swap_remove(position);
            token = cluster.token();
            let outcome = measure(&cluster, &usage, reading, &writes);
            let problems = outcome.problems(&usage, reading, max_poll);
            let Outcome { while_open, after_close, longest_poll, .. } = outcome;
            eprintln!("{}, {reading:?}: {while_open:?}, then {after_close:?}; {longest_poll:?}", usage.name);
            violations
                .extend(problems.iter().map(|problem| format!("{}, {reading:?}: {problem}", usage.name)));
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn measure(cluster: &Cluster, usage: &Use, reading: Reading, writes: &RedisPipeline) -> Outcome {
    cluster.wait_until_quiet();
    let before = cluster.memory();
    let connections: Vec<_> =
        (0..CONNECTIONS).map(|number| cluster.open(number % NODES, usage, reading)).collect();
    cluster.wait_until_quiet();
    connections.iter().for_each(Connection::end_opening);
    cluster.write(writes);
    cluster.wait_until_quiet();
    let while_open = cluster.memory() - before;
    let observations = connections.iter().map(Connection::observation).collect();
    let mut hidden_snapshots = cluster.snapshots_without_gauge();
    if cluster.snapshots() > 0 {
        cluster.sleep(MAX_SNAPSHOT_TTL);
        cluster.wait_until_quiet();
        hidden_snapshots = hidden_snapshots.max(cluster.snapshots());
    }
    cluster.run(async { drop(connections) });
    cluster.wait_until_quiet();
    let after_close = cluster.memory() - before;
    Outcome {
        while_open,
        after_close,
        hidden_snapshots,
        longest_poll: cluster.take_longest_poll(),
        observations,
    }
}

impl Outcome {
    fn problems(&self, usage: &Use, reading: Reading, max_poll: Duration) -> Vec<String> {
        let mut problems = Vec::new();
        let free_while_open = NOISE_BYTES + CONNECTIONS as i64 * FREE_BYTES_PER_CONNECTION;
        for (moment, memory, free) in [
            ("while open", self.while_open, free_while_open),
            ("after the close", self.after_close, NOISE_BYTES),
        ] {
            if memory.heap > memory.gauges.max(0) * MAX_HEAP_PERCENT / 100 + free {
                problems.push(format!("memory is not counted {moment}: {memory:?}"));
            }
            if !usage.has_lazy_caches && memory.gauges > memory.heap.max(0) * MAX_GAUGE_PERCENT / 100 + free {
                problems.push(format!("memory is counted more than once {moment}: {memory:?}"));
            }
        }
        if self.hidden_snapshots > 0 {
            problems.push(format!("{} snapshots have no gauge or no time limit", self.hidden_snapshots));
        }
        let is_text = matches!(usage.request, Request::Plain(Protocol::Text, _));
        let max_poll = if is_text { max_poll * TEXT_POLL_FACTOR } else { max_poll };
        if self.longest_poll > max_poll {
            problems.push(format!("a poll took {:?}, and the limit is {max_poll:?}", self.longest_poll));
        }
        // A use that was rejected would pass all other checks.
        if reading == Reading::Always
            && !self.observations.iter().any(|observation| usage.is_served(observation))
        {
            problems.push(format!("no connection was served: {:?}", self.observations[0].error));
        }
        problems
    }
}
