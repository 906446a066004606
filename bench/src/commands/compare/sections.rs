//! What is measured: the sections of the page, with their loads and their goals.

use std::time::Duration;

use bench::{
    load::{Distribution, Keys, Load, LoadModel, Read, Workload, Write},
    report::Goal,
    target::Routing,
};

use super::results::Figure::{
    self, CpuTime, Memory, Outage, P50, P99, SyncsPerPut, Throughput, WriteAmplification,
};
use crate::commands::system::System::{self, Etcd, Nats, Noop, Redis, Trilith, TrilithStream, ZooKeeper};

pub const KEY_BYTES: usize = 16;
pub const LEADER_KILLED: &str = "leader killed";
pub const ALL_KILLED: &str = "all nodes killed";
const MS: Duration = Duration::from_millis(1);
/// The timeout of a load that ends after a number of operations.
const COUNTED_TIMEOUT: Duration = Duration::from_hours(1);

/// Loads that run one after the other on the same cluster.
pub struct Section {
    /// Its name on the command line.
    pub name: &'static str,
    pub title: &'static str,
    pub description: &'static str,
    pub systems: &'static [System],
    /// The time that is added to each round trip between nodes.
    pub round_trip: Option<Duration>,
    /// The memory limit of each node of Trilith.
    pub memory: Option<&'static str>,
    /// Whether all rounds run on one cluster, because it takes minutes to prepare.
    pub has_one_cluster: bool,
    pub steps: Vec<Step>,
    /// The figures on the page. The first one decides which system leads.
    pub figures: &'static [Figure],
    pub goals: Vec<Comparison>,
}

pub enum Step {
    /// Creates a table of Trilith with this number of partitions.
    Table(String, u32),
    /// A load that is not measured, such as the first write of all keys.
    Prepare(Case),
    Measure(Case),
    /// Two loads at the same time, each on its own thread.
    Together(Case, Box<Case>),
    /// Kills all nodes, and then the leader.
    Outages,
}

/// A load, and where it goes.
#[derive(Clone)]
pub struct Case {
    pub name: &'static str,
    /// The clients are divided evenly among these tables. An empty name means `default`.
    pub tables: Vec<String>,
    pub routing: Routing,
    pub load: Load,
    /// Other systems skip it.
    pub only: Option<System>,
}

/// A figure of Trilith with a goal, relative to a baseline.
pub struct Comparison {
    pub name: &'static str,
    pub figure: Figure,
    pub load: &'static str,
    pub baseline: Baseline,
    pub must: Option<Goal>,
    pub aim: Goal,
}

pub enum Baseline {
    /// The same load on etcd.
    Etcd,
    /// The highest value among these loads on Trilith.
    Own(&'static [&'static str]),
    /// The figure is a ratio itself.
    None,
}

impl Section {
    fn new(name: &'static str, title: &'static str, description: &'static str, steps: Vec<Step>) -> Self {
        let (systems, figures) = (&[Trilith, Etcd], &[Throughput, P99]);
        Self {
            name,
            title,
            description,
            systems,
            round_trip: None,
            memory: None,
            has_one_cluster: false,
            steps,
            figures,
            goals: Vec::new(),
        }
    }

    /// The names of the measured loads, in order.
    pub fn loads(&self) -> Vec<&'static str> {
        let names = self.steps.iter().flat_map(|step| match step {
            Step::Table(..) | Step::Prepare(_) => Vec::new(),
            Step::Measure(case) => vec![case.name],
            Step::Together(one, other) => vec![one.name, other.name],
            Step::Outages => vec![LEADER_KILLED, ALL_KILLED],
        });
        names.collect()
    }
}

impl Case {
    fn new(name: &'static str, clients: usize, time: Duration, workload: Workload) -> Self {
        let load = Load::closed(clients, time, workload).with_warm_up(time / 4);
        Self { name, tables: vec![String::new()], routing: Routing::Leader, load, only: None }
    }

    /// A load that ends after a number of operations.
    fn counted(name: &'static str, clients: usize, operations: u64, workload: Workload) -> Self {
        let load = Load { operations: Some(operations), ..Load::closed(clients, COUNTED_TIMEOUT, workload) };
        Self { load, ..Self::new(name, clients, Duration::ZERO, puts(1, 0)) }
    }

    /// Writes each key once.
    fn fill(keys: u64, value_bytes: usize) -> Self {
        Self::counted("", 1_024, keys, workload(keys, value_bytes, Distribution::Sequential, 0.0))
    }

    fn on(self, table: &str) -> Self {
        Self { tables: vec![table.to_owned()], ..self }
    }

    fn with_model(self, model: LoadModel) -> Self {
        Self { load: Load { model, ..self.load }, ..self }
    }

    fn only_trilith(self) -> Self {
        Self { only: Some(Trilith), ..self }
    }
}

fn workload(keys: u64, value_bytes: usize, distribution: Distribution, read_share: f64) -> Workload {
    Workload::new(Keys::new(keys, KEY_BYTES, distribution), (value_bytes, value_bytes), read_share, 1)
}

fn puts(keys: u64, value_bytes: usize) -> Workload {
    workload(keys, value_bytes, Distribution::Uniform, 0.0)
}

fn reads(keys: u64, read: Read) -> Workload {
    puts(keys, 0).with_read_share(1.0).with_operations(read, Write::Update)
}

/// A goal. Whether the figure must be above or below it follows from the figure.
fn goal(
    name: &'static str,
    (figure, load): (Figure, &'static str),
    baseline: Baseline,
    (must, aim): (Option<f64>, f64),
) -> Comparison {
    let bound = if figure == Throughput { Goal::AtLeast } else { Goal::AtMost };
    Comparison { name, figure, load, baseline, must: must.map(bound), aim: bound(aim) }
}

/// All sections. Each load is measured for `time`. The large data sets are divided by `shrink`.
pub fn all(time: Duration, shrink: u64) -> Vec<Section> {
    vec![
        loopback(time),
        any_node(time),
        distant_zones(time),
        near_zones(time),
        ranges(time, 100_000 / shrink),
        large_ranges("large-ranges", "Ranges in 1.5 million keys", time, 1_500_000 / shrink),
        large_ranges("larger-ranges", "Ranges in 7.5 million keys", time, 7_500_000 / shrink),
        ycsb(time, 100_000 / shrink),
        tables(time),
        partitions(time),
        flood(time),
        large_values(shrink),
        many_keys(time, 10_000_000 / shrink),
        outages(100_000 / shrink),
    ]
}

fn loopback(time: Duration) -> Section {
    let (put, get) = (puts(10_000, 256), reads(10_000, Read::Get));
    let case = |name, clients, workload: &Workload| Case::new(name, clients, time, workload.clone());
    let steps = vec![
        Step::Prepare(Case::fill(10_000, 256)),
        // Warms up just-in-time compilers and caches.
        Step::Prepare(case("", 64, &put.with_read_share(0.5))),
        Step::Measure(case("put, 64 clients", 64, &put)),
        Step::Measure(case("get, 64 clients", 64, &get)),
        Step::Measure(case("95 % gets, 64 clients", 64, &put.with_read_share(0.95))),
        Step::Measure(case("put, 1 client", 1, &put)),
        Step::Measure(case("get, 1 client", 1, &get)),
        Step::Measure(case("put, 512 clients", 512, &put)),
        Step::Measure(case("get, 512 clients", 512, &get)),
        Step::Measure(case("put of 64 KiB, 16 clients", 16, &puts(1_000, 64 << 10))),
    ];
    let description = "10,000 keys with values of 256 bytes. Requests go to the leader.";
    Section {
        systems: &[Trilith, TrilithStream, Etcd, Redis, Nats, ZooKeeper, Noop],
        figures: &[Throughput, P50, P99, CpuTime, Memory, WriteAmplification, SyncsPerPut],
        ..Section::new("loopback", "Puts and gets on loopback", description, steps)
    }
}

fn any_node(time: Duration) -> Section {
    let case =
        |name, workload| Step::Measure(Case { routing: Routing::Any, ..Case::new(name, 64, time, workload) });
    let steps = vec![
        Step::Prepare(Case::fill(10_000, 256)),
        case("put", puts(10_000, 256)),
        case("get", reads(10_000, Read::Get)),
    ];
    let description = "64 clients spread their requests over the nodes, as behind a load balancer.";
    Section {
        goals: vec![
            goal("puts at any node, beside etcd", (Throughput, "put"), Baseline::Etcd, (None, 3.0)),
            goal("gets at any node, beside etcd", (Throughput, "get"), Baseline::Etcd, (None, 3.0)),
        ],
        ..Section::new("any-node", "Puts and gets at any node", description, steps)
    }
}

const PAUSING: &str = "32 clients with pauses";

fn zones(name: &'static str, title: &'static str, round_trip: Duration, time: Duration) -> Section {
    let case = |name, clients| Case::new(name, clients, time, puts(10_000, 256));
    let steps = vec![
        Step::Measure(case("1 client", 1)),
        Step::Measure(case(PAUSING, 32).with_model(LoadModel::Pausing(40 * MS))),
        Step::Measure(case("64 clients", 64)),
        Step::Measure(case("512 clients", 512)),
    ];
    let description = "Puts at the leader. A proxy delays the traffic between the nodes. Pauses are random, with a \
                       mean of 40 ms.";
    Section {
        round_trip: Some(round_trip),
        figures: &[P50, P99, Throughput],
        ..Section::new(name, title, description, steps)
    }
}

fn distant_zones(time: Duration) -> Section {
    let alone = || Baseline::Own(&["1 client"]);
    Section {
        goals: vec![
            goal(
                "put p50 with 10 ms between nodes, beside etcd",
                (P50, PAUSING),
                Baseline::Etcd,
                (Some(1.0), 1.0),
            ),
            goal("the same beside a lone client", (P50, PAUSING), alone(), (None, 1.05)),
            goal("the same at p99", (P99, PAUSING), alone(), (None, 1.3)),
        ],
        ..zones("zones-10", "Zones with a round trip of 10 ms", 10 * MS, time)
    }
}

fn near_zones(time: Duration) -> Section {
    let name = "put p50 with 2 ms between nodes, beside etcd";
    Section {
        goals: vec![goal(name, (P50, PAUSING), Baseline::Etcd, (Some(0.9), 0.75))],
        ..zones("zones-2", "Zones with a round trip of 2 ms", 2 * MS, time)
    }
}

fn ranges(time: Duration, keys: u64) -> Section {
    const RANGE: &str = "range of 10 keys";
    const FROM: &str = "10 keys from a random start";
    let case = |name, keys, read| Case::new(name, 16, time, reads(keys, read));
    let deletes = workload(keys, 0, Distribution::Sequential, 0.0).with_operations(Read::Get, Write::Delete);
    let steps = vec![
        Step::Prepare(Case::fill(keys, 256)),
        Step::Measure(case("get", keys, Read::Get)),
        Step::Measure(case("range of 10 keys, first seconds", keys, Read::Range(10, 10))),
        Step::Measure(case(RANGE, keys, Read::Range(10, 10))),
        Step::Measure(case(FROM, keys, Read::From(10))),
        Step::Measure(case("range of 1,000 keys", keys, Read::Range(1_000, 1_000))),
        Step::Prepare(Case::counted("", 256, keys / 10 * 9, deletes).only_trilith()),
        Step::Measure(case("10 keys behind 90,000 deleted ones", 1, Read::From(10)).only_trilith()),
    ];
    let description = "16 clients read from 100,000 keys with values of 256 bytes. For a range without an end, \
                       etcd also counts all keys after the start.";
    Section {
        goals: vec![
            goal("range of 10 keys, beside etcd", (Throughput, RANGE), Baseline::Etcd, (Some(1.2), 2.0)),
            goal(
                "10 keys from a random start, beside a get",
                (Throughput, FROM),
                Baseline::Own(&["get"]),
                (Some(0.3), 0.5),
            ),
        ],
        ..Section::new("ranges", "Ranges", description, steps)
    }
}

fn large_ranges(name: &'static str, title: &'static str, time: Duration, keys: u64) -> Section {
    const FROM: &str = "10 keys from a random start";
    let without_warm_up = |name, read| {
        Step::Measure(Case {
            load: Load::closed(16, time, reads(keys, read)),
            ..Case::new(name, 0, time, puts(1, 0))
        })
    };
    let steps = vec![
        Step::Prepare(Case::fill(keys, 100)),
        without_warm_up(FROM, Read::From(10)),
        without_warm_up("get", Read::Get),
    ];
    let description =
        "16 clients read values of 100 bytes, without a warm-up. Each node has `memory: 512MiB`.";
    Section {
        systems: &[Trilith],
        memory: Some("512MiB"),
        has_one_cluster: true,
        goals: vec![goal(title, (Throughput, FROM), Baseline::Own(&["get"]), (Some(0.4), 0.5))],
        ..Section::new(name, title, description, steps)
    }
}

fn ycsb(time: Duration, keys: u64) -> Section {
    use Distribution::{Latest, Zipf};
    const RANGES: &str = "E: 5 % inserts, ranges of 1 to 100";
    let workloads = [
        ("A: 50 % updates", Zipf, 0.5, Read::Get, Write::Update),
        ("B: 5 % updates", Zipf, 0.95, Read::Get, Write::Update),
        ("C: only reads", Zipf, 1.0, Read::Get, Write::Update),
        ("D: 5 % inserts, reads of the latest", Latest, 0.95, Read::Get, Write::Insert),
        (RANGES, Zipf, 0.95, Read::Range(1, 100), Write::Insert),
        ("F: 50 % read-modify-write", Zipf, 0.5, Read::Get, Write::ReadModifyWrite),
    ];
    let cases = workloads.map(|(name, distribution, read_share, read, write)| {
        let workload = workload(keys, 1_000, distribution, read_share).with_operations(read, write);
        Step::Measure(Case::new(name, 64, time, workload))
    });
    let steps = [Step::Prepare(Case::fill(keys, 1_000))].into_iter().chain(cases).collect();
    let description = "The core workloads of YCSB from our own generator: 64 clients, and 100,000 records of 1,000 \
                       bytes. An update writes the whole record.";
    Section {
        goals: vec![goal("YCSB E, beside etcd", (Throughput, RANGES), Baseline::Etcd, (Some(1.2), 2.0))],
        ..Section::new("ycsb", "YCSB", description, steps)
    }
}

fn tables(time: Duration) -> Section {
    let names: Vec<String> = (0..10).map(|number| format!("busy-{number}")).collect();
    let case = |name| Case::new(name, 60, time, puts(10_000, 256));
    let mut steps: Vec<Step> = names.iter().map(|name| Step::Table(name.clone(), 1)).collect();
    steps.extend([
        Step::Table("wide".to_owned(), 64),
        Step::Measure(Case { tables: vec![String::new(); 10], ..case("one table") }),
        Step::Measure(Case { tables: names, ..case("ten tables") }),
        Step::Measure(case("one table with 64 partitions").on("wide")),
    ]);
    let description = "60 clients write values of 256 bytes. Each partition is a Raft group.";
    let baseline = Baseline::Own(&["one table"]);
    Section {
        systems: &[Trilith],
        figures: &[Throughput, P99, CpuTime, SyncsPerPut],
        goals: vec![goal(
            "ten busy tables, beside one",
            (Throughput, "ten tables"),
            baseline,
            (Some(0.7), 0.9),
        )],
        ..Section::new("tables", "Many busy tables", description, steps)
    }
}

fn partitions(time: Duration) -> Section {
    const ONE: &str = "1 partition";
    const SOME: &str = "8 partitions";
    const MANY: &str = "64 partitions";
    let steps = [(ONE, 1), (SOME, 8), (MANY, 64)].into_iter().flat_map(|(name, partitions)| {
        let table = format!("of-{partitions}");
        let case = Case { routing: Routing::Any, ..Case::new(name, 64, time, puts(10_000, 256)).on(&table) };
        [Step::Table(table, partitions), Step::Measure(case)]
    });
    let description = "64 clients write values of 256 bytes at any node.";
    Section {
        systems: &[Trilith],
        figures: &[Throughput, P99, CpuTime, SyncsPerPut],
        goals: vec![
            goal(
                "puts into 8 partitions, beside one",
                (Throughput, SOME),
                Baseline::Own(&[ONE]),
                (Some(0.65), 0.85),
            ),
            goal(
                "puts into 64 partitions, beside one",
                (Throughput, MANY),
                Baseline::Own(&[ONE]),
                (Some(0.35), 0.6),
            ),
        ],
        ..Section::new("partitions", "Many partitions", description, steps.collect())
    }
}

fn flood(time: Duration) -> Section {
    const ALONE: &str = "quiet table alone";
    const QUIET: &str = "quiet table beside the flood";
    const FLOOD: &str = "large values, 400 clients";
    const MODERATE: [&str; 2] = ["large values, 8 clients", "large values, 32 clients"];
    let quiet = |name, time| {
        Case::new(name, 64, time, puts(10_000, 256))
            .on("quiet")
            .with_model(LoadModel::Open { per_second: 200.0 })
    };
    let large = |name, clients, time| Case::new(name, clients, time, puts(2_000, 256 << 10));
    let steps = vec![
        // An empty database has nothing to compact, which would favour the first load.
        Step::Prepare(large("", 8, 3 * time)),
        // The best rate is that without a neighbour.
        Step::Measure(large(MODERATE[0], 8, 2 * time)),
        Step::Measure(large(MODERATE[1], 32, 2 * time)),
        Step::Table("quiet".to_owned(), 3),
        Step::Measure(quiet(ALONE, 2 * time)),
        Step::Together(quiet(QUIET, 4 * time), Box::new(large(FLOOD, 400, 4 * time))),
    ];
    let description = "One table gets 200 small puts a second, and has a leader on each node. Another one gets \
                       values of 256 KiB. Each node has `memory: 1GiB`.";
    Section {
        systems: &[Trilith],
        memory: Some("1GiB"),
        figures: &[Throughput, P50, P99, Memory],
        goals: vec![
            goal(
                "put p99 beside a flood, to that alone",
                (P99, QUIET),
                Baseline::Own(&[ALONE]),
                (Some(10.0), 3.0),
            ),
            goal(
                "rate of the flood, to the best rate",
                (Throughput, FLOOD),
                Baseline::Own(&MODERATE),
                (Some(0.8), 0.95),
            ),
        ],
        ..Section::new("flood", "A noisy neighbour", description, steps)
    }
}

fn large_values(shrink: u64) -> Section {
    const PUTS: &str = "put of 16 KiB, 16 clients";
    let keys = 2_000_000_000 / (16 << 10) / shrink;
    let steps =
        vec![Step::Measure(Case::counted(PUTS, 16, (5 << 30) / (16 << 10) / shrink, puts(keys, 16 << 10)))];
    let name = "bytes written per byte put, values of 16 KiB";
    Section {
        systems: &[Trilith],
        figures: &[Throughput, P99, WriteAmplification],
        goals: vec![goal(name, (WriteAmplification, PUTS), Baseline::None, (Some(4.0), 2.5))],
        ..Section::new(
            "large-values",
            "Large values",
            "5 GiB are written to random keys, which hold 2 GB.",
            steps,
        )
    }
}

fn many_keys(time: Duration, keys: u64) -> Section {
    const MANY: &str = "get, 10 million keys";
    const FEW: &str = "get, 10,000 keys";
    let steps = vec![
        Step::Table("many".to_owned(), 1),
        Step::Prepare(Case::fill(keys, 100).on("many")),
        Step::Prepare(Case::fill(10_000, 100)),
        // Some machines evict written files from the page cache. Random reads took 40 s to load them again.
        Step::Prepare(Case::new("", 64, 12 * time, reads(keys, Read::Get)).on("many")),
        Step::Measure(Case::new(MANY, 64, 2 * time, reads(keys, Read::Get)).on("many")),
        Step::Measure(Case::new(FEW, 64, time, reads(10_000, Read::Get))),
    ];
    let name = "gets over 10 million keys, beside 10,000";
    Section {
        systems: &[Trilith],
        has_one_cluster: true,
        figures: &[Throughput, P99, CpuTime],
        goals: vec![goal(name, (Throughput, MANY), Baseline::Own(&[FEW]), (Some(0.55), 0.7))],
        ..Section::new(
            "many-keys",
            "More data than the caches hold",
            "64 clients read values of 100 bytes.",
            steps,
        )
    }
}

fn outages(keys: u64) -> Section {
    let description = "With 100,000 keys, all processes are killed at once and started again. Then the leader is \
                       killed while 500 puts a second go to the other nodes.";
    Section {
        systems: &[Trilith, Etcd, Redis, Nats, ZooKeeper],
        figures: &[Outage],
        goals: vec![goal(
            "first write after all nodes were killed, beside etcd",
            (Outage, ALL_KILLED),
            Baseline::Etcd,
            (Some(1.2), 0.7),
        )],
        ..Section::new(
            "outages",
            "Outages",
            description,
            vec![Step::Prepare(Case::fill(keys, 256)), Step::Outages],
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_goal_names_loads_of_its_section() {
        for section in all(MS, 1_000) {
            for goal in &section.goals {
                let own = if let Baseline::Own(loads) = goal.baseline { loads } else { &[] };
                assert!(
                    own.iter().chain([&goal.load]).all(|load| section.loads().contains(load)),
                    "{}",
                    goal.name
                );
            }
        }
    }
}
