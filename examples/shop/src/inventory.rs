//! The products and their stock.
//!
//! Most products are in different partitions, so an order with several products cannot be a single
//! transaction. Instead, there is one transaction per product. It lowers the stock and writes a
//! reservation for the order. Both keys have the product's `{tag}`, so they are in the same
//! partition.
//!
//! ```text
//!     {teapot}             {"name": …, "stock": 7, "received": 10}
//!     {teapot}/ORDER       {"count": 3}
//! ```
//!
//! A retry finds the reservation and does not reserve the product twice. Stock and reservations
//! always add up to the received items. Reservations of sold items are kept as a record.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use trilith_client::{Compare, QueryFilter, QueryOptions, Table, Txn};

use crate::store::{VersionedValue, parse, put, put_with_ttl, read};

/// How long a released reservation prevents the order from reserving the product again. This must
/// be longer than any retry of an order.
const RELEASED_TTL: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Product {
    pub name: String,
    pub category: String,
    /// In cents.
    pub price: u64,
    /// The number of items that can be ordered.
    pub stock: u64,
    /// The number of items ever received.
    pub received: u64,
}

/// The reservation of a product for an order. A count of zero means that it was released and cannot
/// be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    pub count: u64,
}

/// A search for products.
#[derive(Debug, Default, Deserialize)]
pub struct Search {
    #[serde(default)]
    pub category: String,
    /// The maximum price in cents.
    pub max_price: Option<u64>,
}

/// The products.
#[derive(Debug, Clone)]
pub struct Inventory {
    pub table: Table,
}

/// The key of a product.
pub fn key_of(product: &str) -> String {
    format!("{{{product}}}")
}

/// The key of the reservation of a product for an order.
pub fn reservation_key(product: &str, order: &str) -> String {
    format!("{{{product}}}/{order}")
}

/// Parses a key into the product and, for a reservation, the order.
pub fn parse_key(key: &str) -> Option<(&str, Option<&str>)> {
    let (product, rest) = key.strip_prefix('{')?.split_once('}')?;
    Some((product, rest.strip_prefix('/')))
}

impl Inventory {
    /// Finds products by category and price, and returns them with their IDs, the cheapest first.
    /// The search uses the index for the category or the one for the price.
    pub async fn search(&self, search: &Search) -> anyhow::Result<Vec<(String, Product)>> {
        let (index, wanted) = if search.category.is_empty() {
            let up_to = search.max_price.map(|cents| cents.saturating_add(1).to_string());
            ("by-price", QueryFilter::Range(None, up_to))
        } else {
            ("by-category", QueryFilter::Equals(search.category.clone()))
        };
        let options = QueryOptions { filter: wanted, limit: Some(200), ..QueryOptions::default() };
        let mut items = pin!(self.table.query(index, &options).items());
        let mut found = Vec::new();
        while let Some(item) = items.try_next().await? {
            let VersionedValue { value, .. } = parse::<Product>(&item)?;
            let id = std::str::from_utf8(&item.key).ok().and_then(parse_key).map(|(id, _)| id.to_owned());
            if let Some(id) = id.filter(|_| search.max_price.is_none_or(|cents| value.price <= cents)) {
                found.push((id, value));
            }
        }
        found.sort_by(|(_, one), (_, other)| {
            one.price.cmp(&other.price).then_with(|| one.name.cmp(&other.name))
        });
        Ok(found)
    }

    /// Reserves items of a product for an order. Returns false if there are not enough. A retry
    /// does not reserve more.
    pub async fn reserve(&self, product: &str, order: &str, count: u64) -> anyhow::Result<bool> {
        let key = key_of(product);
        let reservation_key = reservation_key(product, order);
        loop {
            if let Some(taken) = read::<Reservation>(&self.table, &reservation_key).await? {
                return Ok(taken.value.count > 0);
            }
            let Some(VersionedValue { mut value, version }) = read::<Product>(&self.table, &key).await?
            else {
                return Ok(false);
            };
            let Some(left) = value.stock.checked_sub(count) else { return Ok(false) };
            value.stock = left;
            let txn = Txn::new()
                .when(Compare::version_equals(key.clone(), version))
                .when(Compare::absent(reservation_key.clone()))
                .then(put(&key, &value)?)
                .then(put(&reservation_key, &Reservation { count })?);
            if self.table.txn(txn).await?.succeeded {
                return Ok(true);
            }
            // Another order has changed the stock in the meantime. Try again.
        }
    }

    /// Releases the reservation of an order. The order can then no longer reserve this product.
    pub async fn release(&self, product: &str, order: &str) -> anyhow::Result<()> {
        let key = key_of(product);
        let reservation_key = reservation_key(product, order);
        let released = put_with_ttl(&reservation_key, &Reservation { count: 0 }, Some(RELEASED_TTL))?;
        loop {
            let txn = match read::<Reservation>(&self.table, &reservation_key).await? {
                Some(VersionedValue { value: Reservation { count: 0 }, .. }) => return Ok(()),
                None => Txn::new().when(Compare::absent(reservation_key.clone())).then(released.clone()),
                Some(taken) => {
                    let Some(mut stored) = read::<Product>(&self.table, &key).await? else { return Ok(()) };
                    stored.value.stock += taken.value.count;
                    Txn::new()
                        .when(Compare::version_equals(key.clone(), stored.version))
                        .when(Compare::version_equals(reservation_key.clone(), taken.version))
                        .then(put(&key, &stored.value)?)
                        .then(released.clone())
                }
            };
            if self.table.txn(txn).await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Records a delivery. `before` is the number of items received before it, so that a retry of
    /// the same request is not counted twice. Returns false if there is no such product.
    pub async fn receive(&self, product: &str, count: u64, before: u64) -> anyhow::Result<bool> {
        let key = key_of(product);
        while let Some(VersionedValue { mut value, version }) = read::<Product>(&self.table, &key).await? {
            ensure!(
                value.received == before,
                "another delivery has been recorded in the meantime: check whether it was this one"
            );
            // The stock cannot overflow, because it is never larger than `received`.
            value.received =
                before.checked_add(count).context("the number of received items is too large")?;
            value.stock += count;
            let txn = Txn::new().when(Compare::version_equals(key.clone(), version)).then(put(&key, &value)?);
            if self.table.txn(txn).await?.succeeded {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_parsed() {
        assert_eq!(parse_key(&key_of("teapot")), Some(("teapot", None)));
        assert_eq!(parse_key(&reservation_key("teapot", "7")), Some(("teapot", Some("7"))));
        assert_eq!(parse_key("teapot"), None);
    }
}
