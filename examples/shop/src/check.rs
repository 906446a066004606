//! Checks the inventory: every received item is either in stock or sold, and every order has its
//! items.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::ensure;
use futures::TryStreamExt as _;
use serde::de::DeserializeOwned;
use trilith_client::{ScanOptions, Table};

use crate::inventory::{Product, Reservation, parse_key};
use crate::orders::{Order, Orders};
use crate::store::parse;

/// The result of a successful check.
#[derive(Debug)]
pub struct Report {
    orders: usize,
    sold: u64,
    left: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { orders, sold, left } = self;
        write!(f, "The inventory is consistent: {orders} orders, {sold} items sold, {left} in stock.")
    }
}

/// Completes interrupted orders and checks the inventory. No orders may be placed at the same time.
pub async fn check(orders: &Orders) -> anyhow::Result<Report> {
    orders.complete_interrupted().await?;
    let mut products = BTreeMap::new();
    let mut taken: BTreeMap<(String, String), u64> = BTreeMap::new();
    for (key, value) in all::<serde_json::Value>(&orders.inventory.table).await? {
        match parse_key(&key) {
            Some((product, None)) => {
                products.insert(product.to_owned(), serde_json::from_value::<Product>(value)?);
            }
            Some((product, Some(order))) => {
                let Reservation { count } = serde_json::from_value(value)?;
                taken.insert((product.to_owned(), order.to_owned()), count);
            }
            None => anyhow::bail!("{key} is not the key of a product"),
        }
    }
    for (name, product) in &products {
        let sold: u64 = taken.iter().filter(|((of, _), _)| of == name).map(|(_, count)| count).sum();
        ensure!(
            product.received == product.stock + sold,
            "{name}: {} were received, but {} are in stock and {sold} are reserved",
            product.received,
            product.stock
        );
    }
    let all_orders = all::<Order>(&orders.table).await?;
    for (name, order) in &all_orders {
        for line in &order.lines {
            let actual = taken.remove(&(line.product.clone(), name.clone())).unwrap_or(0);
            let expected = if order.state.is_sold() { line.count } else { 0 };
            ensure!(actual == expected, "order {name} has {actual} of {}, not {expected}", line.product);
        }
    }
    ensure!(taken.values().all(|count| *count == 0), "items are reserved without an order: {taken:?}");
    Ok(Report {
        orders: all_orders.iter().filter(|(_, order)| order.state.is_sold()).count(),
        sold: products.values().map(|product| product.received - product.stock).sum(),
        left: products.values().map(|product| product.stock).sum(),
    })
}

async fn all<T: DeserializeOwned>(table: &Table) -> anyhow::Result<Vec<(String, T)>> {
    let items: Vec<_> = table.scan(ScanOptions::default()).items().try_collect().await?;
    items
        .iter()
        .map(|item| Ok((String::from_utf8_lossy(&item.key).into_owned(), parse(item)?.value)))
        .collect()
}
