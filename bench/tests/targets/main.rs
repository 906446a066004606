//! Tests the load generator with a small key-value server in this process, over real connections.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod server;

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bench::{
    load::{self, Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    target::{
        Operation, Outcome, Routing, Target, TargetError, Trilith, TrilithStream,
        unary::{Caller, Unary},
    },
};
use server::{Behaviour, Server};
use tokio::time::Instant;

const KEYS: u64 = 200;

fn workload(distribution: Distribution, read_share: f64) -> Workload {
    Workload::new(Keys::new(KEYS, 16, distribution), (10, 20), read_share, 1)
}

/// A load that ends after a number of operations, not after a time.
fn counted(clients: usize, operations: u64, workload: Workload) -> Load {
    Load { operations: Some(operations), ..Load::closed(clients, Duration::from_mins(1), workload) }
}

async fn run_load<T: Target>(target: T, load: &Load) -> LoadResult {
    load::run(&Arc::new(target), load).await.unwrap()
}

#[tokio::test]
async fn unary_calls_write_and_read_every_key() {
    let server = Server::start(Behaviour::default()).await;
    let open = || Trilith::open(server.endpoints(), 2, "", Routing::Any);
    let written =
        run_load(open().await.unwrap(), &counted(4, KEYS, workload(Distribution::Sequential, 0.0))).await;
    assert_eq!((written.succeeded, written.failed), (KEYS, 0));
    assert_eq!(server.keys(), KEYS as usize);
    let read = run_load(open().await.unwrap(), &counted(4, 1_000, workload(Distribution::Zipf, 1.0))).await;
    assert_eq!((read.succeeded, read.missing, read.failed), (1_000, 0, 0));
}

#[tokio::test]
async fn a_stream_keeps_its_window_full_and_matches_responses_in_order() {
    let server = Server::start(Behaviour::default()).await;
    let target = TrilithStream::open(server.endpoints(), 2, "", Routing::Any).await.unwrap();
    let load = counted(2, 10_000, workload(Distribution::Uniform, 0.5)).with_window(64);
    let measured = run_load(target, &load).await;
    // A response that is matched with the wrong operation would have the wrong type, and count as
    // failed.
    assert_eq!((measured.succeeded, measured.failed), (10_000, 0));
    assert!(measured.missing > 0, "the first reads find no values");
    assert!(server.largest_frame() > 1, "operations that are ready together share a frame");
}

#[tokio::test]
async fn a_routed_stream_sends_each_operation_to_its_leader() {
    let servers = Server::start_two(Behaviour::default()).await;
    let endpoints: Vec<String> = servers.iter().flat_map(|server| server.endpoints().to_vec()).collect();
    let target = TrilithStream::open(&endpoints, 2, "default", Routing::Leader).await.unwrap();
    let load = counted(3, 5_000, workload(Distribution::Uniform, 0.5)).with_window(32);
    let measured = run_load(target, &load).await;
    assert_eq!((measured.succeeded, measured.failed), (5_000, 0));
    for server in &servers {
        assert!(server.served() > 0 && server.misrouted() == 0, "{} misrouted", server.misrouted());
    }
}

#[tokio::test]
async fn a_failed_operation_does_not_end_the_stream() {
    let server = Server::start(Behaviour { fail_every: Some(10), ..Behaviour::default() }).await;
    let target = TrilithStream::open(server.endpoints(), 1, "", Routing::Any).await.unwrap();
    let load = counted(1, 1_000, workload(Distribution::Uniform, 0.0)).with_window(50);
    let measured = run_load(target, &load).await;
    assert_eq!((measured.succeeded, measured.failed), (900, 100));
    assert_eq!(measured.last_failure.as_deref(), Some("refused on purpose"));
}

#[tokio::test]
async fn a_broken_stream_is_opened_again() {
    let server = Server::start(Behaviour { break_after: Some(300), ..Behaviour::default() }).await;
    let target = TrilithStream::open(server.endpoints(), 1, "", Routing::Any).await.unwrap();
    let load = counted(1, 2_000, workload(Distribution::Uniform, 0.0)).with_window(16);
    let measured = run_load(target, &load).await;
    // Operations in flight count as failed. They are neither lost from the count nor waited for.
    assert_eq!(measured.succeeded + measured.failed, 2_000);
    assert!(measured.failed > 0 && measured.succeeded >= 1_500, "{measured:?}");
}

#[tokio::test(start_paused = true)]
async fn in_an_open_loop_a_stall_delays_all_operations_that_should_have_started_during_it() {
    let target = || Stalling::after(100, Duration::from_millis(400));
    let base = Load::closed(1, Duration::from_secs(1), workload(Distribution::Uniform, 0.0));
    let paced = Load { model: LoadModel::Open { per_second: 500.0 }, ..base.clone() };
    let open = run_load(target(), &paced).await;
    let closed = run_load(target(), &base).await;
    // 500 operations were due within the second. All were executed, 200 of them late.
    assert_eq!(open.succeeded, 500);
    assert!(open.latency.p90_us > 200_000, "{:?}", open.latency);
    assert!(open.longest_gap_ms >= 390, "{}", open.longest_gap_ms);
    // In the closed loop only one operation is slow. The correction adds the omitted ones.
    assert!(closed.latency.p90_us < 100_000, "{:?}", closed.latency);
    assert!(closed.corrected.p90_us > closed.latency.p90_us * 2, "{:?}", closed.corrected);
}

#[tokio::test(start_paused = true)]
async fn an_operation_without_a_response_times_out() {
    let target = Stalling::after(5, Duration::from_hours(1));
    let load =
        Load { timeout: Duration::from_millis(100), ..counted(1, 20, workload(Distribution::Uniform, 0.0)) };
    let measured = run_load(target, &load).await;
    assert_eq!((measured.succeeded, measured.failed), (19, 1));
    assert_eq!(measured.last_failure.as_deref(), Some("no response within 100ms"));
}

#[tokio::test]
async fn a_load_without_a_successful_operation_returns_the_last_error() {
    let server = Server::start(Behaviour { fail_every: Some(1), ..Behaviour::default() }).await;
    let target = Trilith::open(server.endpoints(), 1, "", Routing::Any).await.unwrap();
    let load = counted(1, 3, workload(Distribution::Uniform, 0.0));
    let error = load::run(&Arc::new(target), &load).await.unwrap_err().to_string();
    assert!(error.contains("refused on purpose"), "{error}");
}

/// Responds after a millisecond, but delays one operation.
#[derive(Clone)]
struct Stalling {
    /// The number of operations before the delayed one.
    remaining: Arc<AtomicI64>,
    stall: Duration,
}

impl Stalling {
    fn after(operations: i64, stall: Duration) -> Self {
        Self { remaining: Arc::new(operations.into()), stall }
    }
}

impl Caller for Stalling {
    async fn call(&mut self, _operation: Operation) -> Result<Outcome, TargetError> {
        let stalls = self.remaining.fetch_sub(1, Ordering::Relaxed) == 0;
        tokio::time::sleep(if stalls { self.stall } else { Duration::from_millis(1) }).await;
        Ok(Outcome::Done)
    }
}

impl Target for Stalling {
    type Connection = Unary<Self>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        Ok(Unary::new(self.clone()))
    }
}

/// Rejects connections until a point in time, and accepts all operations afterwards.
struct DownUntil(Instant);

struct AlwaysSucceeds;

impl Caller for AlwaysSucceeds {
    async fn call(&mut self, _operation: Operation) -> Result<Outcome, TargetError> {
        Ok(Outcome::Done)
    }
}

impl Target for DownUntil {
    type Connection = Unary<AlwaysSucceeds>;

    async fn connect(&self, _client: usize) -> Result<Self::Connection, TargetError> {
        if Instant::now() < self.0 { Err(TargetError::StreamEnded) } else { Ok(Unary::new(AlwaysSucceeds)) }
    }
}

#[tokio::test(start_paused = true)]
async fn failed_connections_do_not_use_up_operations_that_are_not_due() {
    let load = Load {
        model: LoadModel::Open { per_second: 500.0 },
        ..Load::closed(50, Duration::from_secs(1), workload(Distribution::Uniform, 0.0))
    };
    let measured = run_load(DownUntil(Instant::now() + Duration::from_millis(300)), &load).await;
    // Each of the 50 clients fails one operation at a time, and only when it is due.
    assert!(measured.succeeded >= 250, "{measured:?}");
    assert_eq!(measured.succeeded + measured.failed, 500);
}
