use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt as _, poll};
use placement::TableId;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::memory::Purpose;

fn holder(user: u64, table: u32) -> Holder {
    UserId(user).holder(Purpose::Writes(TableId(table)))
}

fn fill(pool: &Arc<Pool>, holder: Holder) -> Vec<Reservation> {
    std::iter::from_fn(|| pool.try_reserve(holder, 1).ok()).collect()
}

#[test]
fn neither_a_table_nor_a_user_with_many_tables_takes_all() {
    let pool = Pool::new(120);
    let held: Vec<_> = (0..100).map(|table| fill(&pool, holder(1, table))).collect();
    assert_eq!(held[0].len(), pool.max_share());
    assert_eq!(held[1].len(), 10);
    assert_eq!(pool.used(), 100);
    assert!(pool.try_reserve(holder(2, 0), 20).is_ok());
    assert_eq!(pool.try_reserve(holder(2, 0), 21).unwrap_err(), ReserveError::Capacity);
}

#[test]
fn a_second_holder_gets_an_equal_share_although_the_first_refills_the_pool() {
    let pool = Pool::new(700);
    let mut first = fill(&pool, holder(1, 1));
    let mut second = Vec::new();
    for _ in 0..500 {
        first.pop();
        first.extend(fill(&pool, holder(1, 1)));
        second.extend(fill(&pool, holder(2, 1)));
    }
    assert!(first.len().abs_diff(second.len()) <= 4, "{} and {}", first.len(), second.len());
}

#[tokio::test]
async fn users_take_turns_however_many_tables_they_have() {
    let pool = Pool::new(10);
    let order = Mutex::new(Vec::new());
    let holders = (0..5).map(|table| holder(1, table)).chain([holder(2, 0); 2]);
    let turns = holders.map(async |holder| {
        let _memory = pool.reserve(holder, 1_000).await;
        order.lock().push(holder.user.0);
        tokio::task::yield_now().await;
    });
    join_all(turns).await;
    assert_eq!(*order.lock(), [1, 1, 2, 1, 2, 1, 1]);
}

#[tokio::test]
async fn small_reservations_do_not_starve_a_large_one() {
    for user in [1, 2] {
        let pool = Pool::new(100);
        let small = pool.reserve(holder(1, 1), 10).await;
        let mut large = pin!(pool.reserve(holder(user, 2), 100));
        assert!(poll!(&mut large).is_pending());
        assert!(pool.reserve(holder(1, 1), 10).now_or_never().is_none());
        drop(small);
        assert!(large.now_or_never().is_some());
    }
}

#[tokio::test]
async fn a_waiter_that_leaves_lets_the_next_one_pass() {
    let pool = Pool::new(100);
    let _held = pool.reserve(holder(1, 1), 10).await;
    let mut large = Box::pin(pool.reserve(holder(2, 1), 100));
    let mut small = pin!(pool.reserve(holder(3, 1), 10));
    assert!(poll!(&mut large).is_pending() && poll!(&mut small).is_pending());
    drop(large);
    assert!(small.now_or_never().is_some());
}

#[tokio::test]
async fn a_holder_that_waits_for_its_share_delays_no_other() {
    let pool = Pool::new(100);
    let _share = fill(&pool, holder(1, 1));
    let mut waiting = pin!(pool.reserve(holder(1, 1), 1));
    assert!(poll!(&mut waiting).is_pending());
    assert!(pool.reserve(holder(1, 2), 5).now_or_never().is_some());
    assert!(pool.reserve(holder(2, 1), 25).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn random_callers_stay_within_the_capacity_and_leave_nothing_behind() {
    let pool = Pool::new(100);
    let callers = (0..50).map(async |seed| {
        let mut random = SmallRng::seed_from_u64(seed);
        for _ in 0..100 {
            let own = holder(random.random_range(0..3), random.random_range(0..3));
            let waiting = pool.reserve(own, random.random_range(0..120));
            let is_patient = random.random();
            let timeout = Duration::from_millis(if is_patient { 10_000 } else { 3 });
            let Ok(mut memory) = tokio::time::timeout(timeout, waiting).await else {
                assert!(!is_patient, "a caller starves");
                continue;
            };
            let _ = memory.resize(random.random_range(0..120));
            memory.transfer(holder(random.random_range(0..3), 0));
            assert!(pool.used() <= pool.capacity());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    join_all(callers).await;
    let state = pool.state.lock();
    assert_eq!((pool.used(), state.holders.len(), state.users.len()), (0, 0, 0));
}
