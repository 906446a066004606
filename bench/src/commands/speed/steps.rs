//! The rows of the table, and the load of each system in them.

use bench::{
    report::{Goal, Metric, Unit, metric::Sample},
    target::Routing,
};

/// A table with 64 partitions. The table `default` has one, as every new table.
pub const MANY_PARTITIONS: &str = "bench-64";

/// The row in which fsyncs are counted.
pub const PUT_64: &str = "put, 64 clients, unary";

/// The number of tables that are busy at the same time.
pub const BUSY_TABLES: usize = 10;

const ONE_TABLE: &str = "put, 60 clients, one table";
const MANY_TABLES: &str = "put, 60 clients, ten tables";
const IN_64_ONE: &str = "put, 64 in flight (stream 8×8), 1 partition";
const IN_64_MANY: &str = "put, 64 in flight (stream 8×8), 64 partitions";
const IN_512_ONE: &str = "put, 512 in flight (stream 8×64), 1 partition";
const IN_512_MANY: &str = "put, 512 in flight (stream 8×64), 64 partitions";

/// The load of one system. All clients run the same operation.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Concurrent clients.
    pub clients: usize,
    /// Operations in flight per client. With more than one, Trilith's stream is used.
    pub window: usize,
    /// 0 for puts, 1 for gets.
    pub read_share: f64,
    /// Table of Trilith. Empty means `default`.
    pub table: &'static str,
    /// The node that receives the requests.
    pub routing: Routing,
    /// Operations per second of all clients. None: as many as possible.
    pub rate: Option<f64>,
    /// Divide the clients into [`BUSY_TABLES`] groups, which use this many tables. None: one group.
    pub busy_tables: Option<usize>,
}

/// What a row reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// Operations per second.
    Throughput,
    /// The median latency.
    Latency,
    /// The CPU time of all nodes for one operation.
    CpuTime,
}

impl Figure {
    /// The unit of the row.
    pub fn unit(self) -> Unit {
        match self {
            Self::Throughput => Unit::PerSecond,
            Self::Latency => Unit::Milliseconds,
            Self::CpuTime => Unit::Microseconds,
        }
    }
}

impl Shape {
    /// Clients that make one call at a time, to the leader.
    pub const fn unary(clients: usize, read_share: f64) -> Self {
        Self {
            clients,
            window: 1,
            read_share,
            table: "",
            routing: Routing::Leader,
            rate: None,
            busy_tables: None,
        }
    }

    const fn any_node(clients: usize, read_share: f64) -> Self {
        Self { routing: Routing::Any, ..Self::unary(clients, read_share) }
    }

    const fn on_tables(tables: usize) -> Self {
        Self { busy_tables: Some(tables), ..Self::unary(60, 0.0) }
    }

    const fn stream(clients: usize, window: usize, read_share: f64, table: &'static str) -> Self {
        Self { window, table, ..Self::unary(clients, read_share) }
    }
}

/// One row of the table.
pub struct Step {
    /// The name of the row.
    pub name: &'static str,
    /// What is reported.
    pub figure: Figure,
    /// The load of Trilith.
    pub trilith: Shape,
    /// The load of etcd, if there is an equivalent.
    pub etcd: Option<Shape>,
    /// The required ratio to etcd.
    pub goal: Option<Goal>,
}

impl Step {
    const fn same(name: &'static str, shape: Shape) -> Self {
        Self::against(name, shape, shape)
    }

    const fn against(name: &'static str, trilith: Shape, etcd: Shape) -> Self {
        Self { name, figure: Figure::Throughput, trilith, etcd: Some(etcd), goal: None }
    }

    const fn trilith_only(name: &'static str, trilith: Shape) -> Self {
        Self { name, figure: Figure::Throughput, trilith, etcd: None, goal: None }
    }

    const fn with_goal(self, goal: Goal) -> Self {
        Self { goal: Some(goal), ..self }
    }
}

/// All rows, in the order of the table. etcd has no pipelined stream for puts and gets. So a stream
/// is compared with as many unary clients as the stream has operations in flight.
pub fn steps() -> Vec<Step> {
    let one_client = Step::same("put, 1 client, unary: median latency", Shape::unary(1, 0.0));
    let cpu_time = |name, shape| Step { figure: Figure::CpuTime, ..Step::same(name, shape) };
    let moderate = Shape { rate: Some(1_000.0), ..Shape::unary(64, 0.0) };
    vec![
        Step::same(PUT_64, Shape::unary(64, 0.0)).with_goal(Goal::AtLeast(3.0)),
        Step::same("put, 512 clients, unary", Shape::unary(512, 0.0)).with_goal(Goal::AtLeast(4.0)),
        Step { figure: Figure::Latency, ..one_client }.with_goal(Goal::AtMost(0.5)),
        cpu_time("CPU time of a put, 64 clients", Shape::unary(64, 0.0)),
        cpu_time("CPU time of a put, 1,000 puts/s", moderate).with_goal(Goal::AtMost(0.4)),
        Step::same("linearizable get, 64 clients, unary", Shape::unary(64, 1.0))
            .with_goal(Goal::AtLeast(2.5)),
        Step::same("put, 64 clients, unary, any node", Shape::any_node(64, 0.0)),
        Step::same("linearizable get, 64 clients, unary, any node", Shape::any_node(64, 1.0)),
        Step::against(
            "put, stream, 4 clients × 64 in flight (etcd: 256 clients)",
            Shape::stream(4, 64, 0.0, ""),
            Shape::unary(256, 0.0),
        ),
        Step::against(
            "get, stream, 4 clients × 64 in flight (etcd: 256 clients)",
            Shape::stream(4, 64, 1.0, ""),
            Shape::unary(256, 1.0),
        ),
        Step::trilith_only("put, stream, 4 clients × 16 in flight", Shape::stream(4, 16, 0.0, "")),
        Step::trilith_only(ONE_TABLE, Shape::on_tables(1)),
        Step::trilith_only(MANY_TABLES, Shape::on_tables(BUSY_TABLES)),
        Step::trilith_only(IN_64_ONE, Shape::stream(8, 8, 0.0, "")),
        Step::trilith_only(IN_64_MANY, Shape::stream(8, 8, 0.0, MANY_PARTITIONS)),
        Step::trilith_only(IN_512_ONE, Shape::stream(8, 64, 0.0, "")),
        Step::trilith_only(IN_512_MANY, Shape::stream(8, 64, 0.0, MANY_PARTITIONS)),
    ]
}

/// The throughput of many partitions divided by that of one partition.
pub fn partition_ratios(metrics: &[Metric]) -> [Metric; 3] {
    [
        ratio("ten tables against one, 60 clients", metrics, MANY_TABLES, ONE_TABLE),
        ratio("64 partitions against 1, 64 in flight", metrics, IN_64_MANY, IN_64_ONE),
        ratio("64 partitions against 1, 512 in flight", metrics, IN_512_MANY, IN_512_ONE),
    ]
}

/// Divides one metric of Trilith by another, in each round.
pub fn ratio(name: &str, metrics: &[Metric], above: &str, below: &str) -> Metric {
    let samples = |name: &str| {
        let metric = metrics.iter().find(|metric| metric.name == name);
        metric.map(|metric| metric.trilith.clone()).unwrap_or_default()
    };
    let mut metric = Metric::new(name, Unit::Times);
    let pairs = samples(above).into_iter().zip(samples(below));
    metric.trilith = pairs.map(|(above, below)| Sample::from(above.value / below.value)).collect();
    metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_of_two_metrics_is_computed_by_round() {
        let metric = |name: &str, values: [f64; 2]| {
            let trilith = values.map(Sample::from).to_vec();
            Metric { trilith, ..Metric::new(name, Unit::PerSecond) }
        };
        let metrics = [metric("many", [90.0, 40.0]), metric("one", [100.0, 50.0])];
        let ratios: Vec<f64> =
            ratio("x", &metrics, "many", "one").trilith.iter().map(|sample| sample.value).collect();
        assert_eq!(ratios, [0.9, 0.8]);
    }

    #[test]
    fn the_rows_of_all_ratios_are_measured() {
        let names: Vec<&str> = steps().iter().map(|step| step.name).collect();
        for name in [PUT_64, ONE_TABLE, MANY_TABLES, IN_64_ONE, IN_64_MANY, IN_512_ONE, IN_512_MANY] {
            assert!(names.contains(&name), "{name}");
        }
    }

    #[test]
    fn both_systems_have_the_same_number_of_operations_in_flight() {
        for Step { name, trilith, etcd, .. } in steps() {
            let Some(etcd) = etcd else { continue };
            assert_eq!(trilith.clients * trilith.window, etcd.clients * etcd.window, "{name}");
            assert_eq!((trilith.read_share, trilith.routing), (etcd.read_share, etcd.routing), "{name}");
        }
    }
}
