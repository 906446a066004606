//! A load test: many shoppers compete for a few products, send some requests twice, and retry after
//! errors.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt as _;
use uuid::Uuid;

use crate::orders::{Cart, Line, Orders};

/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long after the end of the load test a shopper still retries its last order.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The results of the load test.
#[derive(Debug, Default)]
pub struct Counts {
    placed: AtomicU64,
    rejected: AtomicU64,
    /// Failed requests that were retried.
    repeated: AtomicU64,
    /// Orders without a response until the timeout.
    abandoned: AtomicU64,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [placed, rejected, repeated, abandoned] =
            [&self.placed, &self.rejected, &self.repeated, &self.abandoned]
                .map(|count| count.load(Ordering::Relaxed));
        write!(
            f,
            "{placed} orders placed, {rejected} rejected (out of stock), {repeated} requests retried."
        )?;
        if abandoned > 0 {
            write!(f, " {abandoned} shoppers gave up without a response.")?;
        }
        Ok(())
    }
}

/// Runs a number of shoppers for a duration. Each completes its last order, at most
/// [`RESPONSE_TIMEOUT`] later.
pub async fn shop(orders: &Orders, products: Vec<String>, shoppers: usize, duration: Duration) -> Counts {
    let counts = Arc::new(Counts::default());
    let products = Arc::new(products);
    let until = Instant::now() + duration;
    let all: Vec<_> = (0..shoppers)
        .map(|_| {
            let orders = orders.clone();
            let counts = Arc::clone(&counts);
            let products = Arc::clone(&products);
            tokio::spawn(async move {
                let shopping = async {
                    while Instant::now() < until {
                        buy(&orders, &products, &counts).await;
                    }
                };
                if tokio::time::timeout(duration + RESPONSE_TIMEOUT, shopping).await.is_err() {
                    counts.abandoned.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for shopper in all {
        // A panic has already been printed, and the check of the inventory finds its effects.
        let _ = shopper.await;
    }
    Arc::try_unwrap(counts).unwrap_or_default()
}

async fn buy(orders: &Orders, products: &[String], counts: &Counts) {
    let name = Uuid::new_v4().to_string();
    let cart = choose(products);
    while orders.save_cart(&name, &cart).await.is_err() {
        counts.repeated.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let twice = rand::rng().random_bool(0.2);
    loop {
        let outcome = match twice {
            true => tokio::join!(orders.place(&name, &name), orders.place(&name, &name)).0,
            false => orders.place(&name, &name).await,
        };
        match outcome {
            Ok(order) if order.state.is_sold() => counts.placed.fetch_add(1, Ordering::Relaxed),
            Ok(_) => counts.rejected.fetch_add(1, Ordering::Relaxed),
            Err(_) => {
                counts.repeated.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        return;
    }
}

/// Chooses one to three different products. The first in the list are chosen more often.
fn choose(products: &[String]) -> Cart {
    let mut random = rand::rng();
    let mut lines: Vec<Line> = Vec::new();
    for _ in 0..random.random_range(1..=3) {
        let popular = random.random_range(0..products.len()).min(random.random_range(0..products.len()));
        if let Some(product) =
            products.get(popular).filter(|wanted| lines.iter().all(|line| line.product != **wanted))
        {
            lines.push(Line { product: product.clone(), count: random.random_range(1..=3), price: 0 });
        }
    }
    Cart { lines }
}
