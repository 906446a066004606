use super::*;

const SMALL: TopUsage = TopUsage { calls: 1.0, bytes: 100.0, seconds: 0.001, execution_seconds: 0.0 };

fn row(user: &str, key: &str) -> TopRow {
    let key = Some(Bytes::copy_from_slice(key.as_bytes()));
    TopRow { table: "orders".to_owned(), key, user: Some(user.to_owned()), ..TopRow::default() }
}

/// Fills the window with 20,000 small calls in each second. One of each `hot_interval` is for the key `hot`.
async fn sample_of(hot_interval: usize, each_second: impl Fn(&RequestSample)) -> RequestSample {
    random::seed(1);
    let sample = RequestSample::default();
    for second in 0..2 * WINDOW_SECONDS {
        for call in 1..=20_000 {
            let key = || if call % hot_interval == 0 { "hot".to_owned() } else { format!("{second}-{call}") };
            sample.record(SMALL, || row("ann", &key()));
        }
        each_second(&sample);
        tokio::time::advance(Duration::from_secs(1)).await;
        sample.begin_second();
    }
    sample
}

fn assert_near(actual: f64, expected: f64) {
    assert!((actual / expected - 1.0).abs() < 0.15, "{actual} is not near {expected}");
}

#[tokio::test(start_paused = true)]
async fn a_bounded_sample_finds_a_hot_key_and_no_other() {
    let sample = sample_of(4, |_| {}).await;
    assert!(sample.seconds.lock().iter().all(|second| second.samples.len() < MAX_SAMPLES_PER_SECOND));
    let top = sample.top("", 10);
    assert_near(top.total.unwrap().calls, 20_000.0);
    let [hot] = &top.keys[..] else { panic!("{:?}", top.keys) };
    assert_eq!(hot.key.as_deref(), Some(&b"hot"[..]));
    assert_near(hot.usage.unwrap().calls, 5_000.0);

    let mut reports = [OperationsReport { table: "orders".to_owned(), ..OperationsReport::default() }];
    sample.complete_reports(&mut reports);
    assert_near(reports[0].calls as f64, 20_000.0);
    assert_near(reports[0].hottest_key.unwrap().calls as f64, 5_000.0);
    assert_eq!(sample.top("other", 10), TopResponse::default());
}

#[tokio::test(start_paused = true)]
async fn rare_requests_that_are_large_or_slow_are_counted_exactly() {
    let sample = sample_of(usize::MAX, |sample| {
        sample.record(TopUsage { bytes: 4e6, ..SMALL }, || row("bob", "large"));
        sample.record(TopUsage { execution_seconds: 0.5, ..SMALL }, || row("eve", "slow"));
    })
    .await;
    let users = sample.top("", 1).users;
    let usage = |name| users.iter().find(|row| row.user.as_deref() == Some(name)).unwrap().usage.unwrap();
    assert_eq!(users[0].user.as_deref(), Some("ann"));
    assert!((usage("bob").bytes - 4e6).abs() < 1.0);
    assert!((usage("eve").execution_seconds - 0.5).abs() < 1e-6);
}

#[tokio::test(start_paused = true)]
async fn requests_leave_the_sample_and_quiet_ones_are_all_kept() {
    let sample = sample_of(2, |_| {}).await;
    for _ in 0..=WINDOW_SECONDS {
        tokio::time::advance(Duration::from_secs(1)).await;
        sample.begin_second();
    }
    sample.record(SMALL, || row("bob", "only"));
    sample.record(TopUsage { calls: 1_000.0, ..SMALL }, || row("bob", "one of a batch"));
    let keys: Vec<_> = sample.top("", 10).keys.into_iter().filter_map(|row| row.key).collect();
    assert_eq!(keys, ["only"]);
}
