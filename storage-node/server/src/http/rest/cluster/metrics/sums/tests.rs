//! Steps without the part of a node are marked as incomplete.

use super::*;

const PERIOD: Period = Period { after_ms: 0, step_ms: 10_000, steps: 3 };

/// The response of a node that received ten reads in each of these steps.
fn response(steps: &[u64]) -> MetricsResponse {
    let table = TableOperations { reads: vec![10], ..TableOperations::default() };
    let step = |number: &u64| MetricsStep {
        end_ms: number * 10_000,
        tables: vec![table.clone()],
        ..MetricsStep::default()
    };
    MetricsResponse { steps: steps.iter().map(step).collect(), recorded_until_ms: 30_000 }
}

/// A node that has responded until 15 s.
fn silent_node(copied: &[u64]) -> SilentNode {
    SilentNode { silence: std::time::Duration::from_secs(25), copied_steps: response(copied).steps }
}

fn sums(responses: Vec<Result<MetricsResponse, SilentNode>>) -> Sums {
    let mut sums = Sums::new(PERIOD);
    responses.into_iter().for_each(|response| sums.add(response, 40_000));
    sums
}

fn reads(responses: Vec<Result<MetricsResponse, SilentNode>>) -> OperationSeries {
    sums(responses).operations("")
}

#[test]
fn the_operations_of_all_nodes_are_added_up() {
    let series = reads(vec![Ok(response(&[1, 2, 3])), Ok(response(&[1, 3]))]);
    assert_eq!(series.reads_per_second, [Some(2.0), Some(1.0), Some(2.0)], "one node was down");
    assert_eq!(series.writes_per_second, [Some(0.0); 3]);
    assert!(series.read_p99_seconds.iter().all(|latency| latency.is_some_and(|seconds| seconds < 0.001)));
    assert_eq!(series.write_p99_seconds, [None; 3]);
}

#[test]
fn a_step_without_any_node_is_a_gap() {
    assert_eq!(reads(vec![Ok(response(&[1, 3]))]).reads_per_second, [Some(1.0), None, Some(1.0)]);
}

#[test]
fn the_history_of_the_other_nodes_stays_while_one_is_silent() {
    let silent = sums(vec![Ok(response(&[1, 2, 3])), Err(silent_node(&[]))]);
    assert_eq!(silent.operations("").reads_per_second, [Some(1.0); 3]);
    assert_eq!(silent.axis().incomplete, [true, true, false]);
    let copied = sums(vec![Ok(response(&[1, 2, 3])), Err(silent_node(&[1]))]);
    assert_eq!(copied.operations("").reads_per_second, [Some(2.0), Some(1.0), Some(1.0)]);
    assert_eq!(copied.axis().incomplete, [false, true, false]);

    let late = Ok(MetricsResponse { recorded_until_ms: 20_000, ..response(&[1, 2]) });
    let late = sums(vec![Ok(response(&[1, 2, 3])), late]);
    assert_eq!(late.operations("").reads_per_second, [Some(2.0), Some(2.0), Some(1.0)]);
    assert_eq!(late.axis().incomplete, [false, false, true], "it has not recorded the last step yet");
}

#[test]
fn periods_are_limited_and_consist_of_whole_steps() {
    let now_ms = 1_798_070_400_000 + 2 * HOUR_MS + 5_000;
    let parse = |query: &str, series| {
        let request = axum::http::Request::get(format!("/?{query}")).body(()).unwrap();
        let query = Query::parse(&request.into_parts().0, &["step", "after", "until"]).unwrap();
        Period::parse(&query, STEP_MS, series, now_ms)
    };
    let last_hour = parse("", 1).unwrap();
    assert_eq!((last_hour.step_ms, last_hour.steps), (10_000, 359));
    assert_eq!(last_hour.ends().last(), Some(now_ms - 5_000));
    assert_eq!(last_hour.whole().ends().last(), last_hour.ends().last());
    assert_eq!(parse("step=300", 1).unwrap().steps, 14 * 24 * 12 - 1);
    assert_eq!(parse("step=300", 100).unwrap().steps, 200, "there are many series");
    let after = now_ms - 5_000 - 60_000;
    assert_eq!(parse(&format!("after={after}"), 1).unwrap().steps, 6);
    for nothing in [format!("after={}", u64::MAX), "until=7".to_owned()] {
        let period = parse(&nothing, 1).unwrap();
        assert_eq!((period.steps, period.whole().ends().count()), (0, 0), "{nothing}");
        assert_eq!(period.request(Detail::Node).until_ms, period.after_ms);
    }
    assert!(parse("step=7", 1).is_err() && parse("after=yesterday", 1).is_err());
}
