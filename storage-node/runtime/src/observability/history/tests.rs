//! Steps are kept over restarts, and are added up.

use internal::{PartitionOperations, latencies};

use super::*;

/// The start of a day.
const START_MS: u64 = 1_798_070_400_000;

fn table(name: &str, reads: u64) -> TableOperations {
    TableOperations { table: name.to_owned(), reads: vec![0, reads], ..TableOperations::default() }
}

/// The step with this number. Each has one read of `orders`.
fn step(number: u64) -> MetricsStep {
    let partition = PartitionOperations { partition: 7, reads: 1, writes: 2 };
    MetricsStep {
        end_ms: START_MS + number * STEP_MS,
        tables: vec![table("orders", 1)],
        partitions: vec![partition],
        ..MetricsStep::default()
    }
}

fn request(minutes: Range<u64>, step_ms: u64) -> MetricsRequest {
    let [after_ms, until_ms] = [minutes.start, minutes.end].map(|minutes| START_MS + minutes * 60_000);
    MetricsRequest { after_ms, until_ms, step_ms, ..MetricsRequest::default() }
}

/// The minute at which each step ends, and its number of operations.
async fn operations(history: &History, request: MetricsRequest) -> Vec<(u64, u64)> {
    let steps = history.read(request).await.steps.into_iter();
    let count = |step: &MetricsStep| step.tables.iter().map(TableOperations::count).sum::<u64>();
    steps.map(|step| ((step.end_ms - START_MS) / 60_000, count(&step))).collect()
}

#[tokio::test]
async fn the_history_continues_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let open = |number| History::open(folder.path(), None, START_MS + number * STEP_MS);
    let mut written_ms = 0;
    // Two hours, with a restart that takes a minute.
    for numbers in [1..=403, 410..=720] {
        let history = open(*numbers.start());
        for number in numbers {
            history.add(step(number));
            written_ms = history.write_after(written_ms, true).await;
        }
    }
    let history = open(721);
    assert!(history.recent.lock().steps.len() <= MAX_RECENT);

    let last_hour = operations(&history, request(60..120, STEP_MS)).await;
    assert_eq!(last_hour.len(), 360 - 6, "a step in which the node was down is missing");
    assert!(last_hour.iter().all(|(_, count)| *count == 1));
    let long_steps = operations(&history, request(0..120, LONG_STEP_MS)).await;
    let expected = (1..=24).map(|step| (step * 5, if step == 14 { 24 } else { 30 }));
    assert_eq!(long_steps, expected.collect::<Vec<_>>());
    let hours = operations(&history, request(0..120, 3_600_000)).await;
    assert_eq!(hours, [(60, 360), (120, 354)]);
}

#[tokio::test]
async fn a_request_selects_the_details() {
    let folder = tempfile::tempdir().unwrap();
    let history = History::open(folder.path(), None, START_MS);
    let tables = ["users", "orders", "carts"].map(|name| table(name, 1));
    history.add(MetricsStep { tables: tables.to_vec(), ..step(1) });
    let read = async |detail: Detail, tables: &[&str], partitions: &[u64]| {
        let request = MetricsRequest {
            detail: detail.into(),
            tables: tables.iter().map(|&table| table.to_owned()).collect(),
            partitions: partitions.to_vec(),
            ..request(0..1, STEP_MS)
        };
        let step = history.read(request).await.steps.remove(0);
        let tables = step.tables.iter().map(|table| (table.table.clone(), table.count()));
        (tables.collect::<Vec<_>>(), step.partitions.len())
    };
    let named = |tables: &[(&str, u64)]| {
        tables.iter().map(|&(table, count)| (table.to_owned(), count)).collect::<Vec<_>>()
    };
    assert_eq!(read(Detail::Node, &[], &[]).await, (named(&[("", 3)]), 0));
    let all = named(&[("carts", 1), ("orders", 1), ("users", 1)]);
    assert_eq!(read(Detail::Tables, &[], &[]).await, (all, 0));
    assert_eq!(read(Detail::Tables, &["users"], &[]).await, (named(&[("", 2), ("users", 1)]), 0));
    assert_eq!(read(Detail::Partitions, &[], &[]).await, (Vec::new(), 1));
    assert_eq!(read(Detail::Partitions, &[], &[8]).await, (Vec::new(), 0));
}

#[test]
fn only_the_busiest_tables_are_kept_and_the_size_is_limited() {
    let tables = |count: u64, name: &str, buckets| {
        let of = |number: u64| TableOperations {
            reads: vec![number + 1; buckets],
            ..table(&format!("{name}{number}"), 0)
        };
        let mut step = MetricsStep { tables: (0..count).map(of).collect(), ..MetricsStep::default() };
        step.tables.push(table("", 5));
        let before: u64 = step.tables.iter().map(TableOperations::count).sum();
        keep_busiest(&mut step);
        assert_eq!(step.tables.iter().map(TableOperations::count).sum::<u64>(), before);
        step
    };
    let many = tables(150, "t", 1);
    assert_eq!(many.tables.len(), MAX_BUSIEST + 1);
    assert_eq!((many.tables[0].table.as_str(), many.tables[MAX_BUSIEST].table.as_str()), ("t149", ""));
    assert_eq!(tables(3, "t", 1).tables.len(), 4);
    let large = tables(150, &"t".repeat(120), latencies::BUCKETS);
    assert!(large.tables.len() > 50 && large.encoded_len() < 24 << 10, "{}", large.encoded_len());
}
