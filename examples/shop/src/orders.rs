//! Carts and orders.
//!
//! ```text
//!     New ──all products reserved──▶ Placed ──▶ Packed ──▶ Sent
//!      └────one is out of stock────▶ Rejecting ──all reservations released──▶ Rejected
//! ```
//!
//! The customer's page chooses the ID of an order. A double click or a retry therefore results in
//! the same order. Every instance of the shop can continue an order from its stored state, so a
//! crash interrupts it only until another instance takes over.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use trilith_client::{Condition, ContentKind, PutOptions, QueryFilter, QueryOptions, Table};

use crate::inventory::{Inventory, Product, key_of};
use crate::store::{VersionedValue, json, parse, read};

/// The time to live of a cart.
const CART_TTL: Duration = Duration::from_mins(30);

/// The state of an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    New,
    Placed,
    Packed,
    Sent,
    Rejecting,
    Rejected,
}

/// A line of a cart or an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub product: String,
    pub count: u64,
    /// The unit price in cents at the time of the order.
    #[serde(default)]
    pub price: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cart {
    pub lines: Vec<Line>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub state: State,
    pub lines: Vec<Line>,
}

impl State {
    /// The name of the state, as in the index.
    pub fn name(self) -> String {
        serde_json::to_value(self).ok().and_then(|word| Some(word.as_str()?.to_owned())).unwrap_or_default()
    }

    /// Whether the items are sold to the customer.
    pub fn is_sold(self) -> bool {
        matches!(self, Self::Placed | Self::Packed | Self::Sent)
    }

    /// The next state after a step of the staff.
    pub fn next(self) -> Option<Self> {
        match self {
            Self::Placed => Some(Self::Packed),
            Self::Packed => Some(Self::Sent),
            _ => None,
        }
    }
}

/// Carts and orders.
#[derive(Debug, Clone)]
pub struct Orders {
    pub carts: Table,
    pub table: Table,
    pub inventory: Inventory,
}

impl Orders {
    /// Saves a cart, which expires after [`CART_TTL`].
    pub async fn save_cart(&self, id: &str, cart: &Cart) -> anyhow::Result<()> {
        let options = PutOptions { ttl: Some(CART_TTL), content: ContentKind::Json, ..PutOptions::default() };
        self.carts.put(id.to_owned(), json(cart)?, options).await?;
        Ok(())
    }

    /// Places an order for the content of a cart, and returns it in its resulting state. A call
    /// with the same ID again returns the same order.
    pub async fn place(&self, name: &str, cart: &str) -> anyhow::Result<Order> {
        ensure!(
            !name.is_empty()
                && name.len() <= 64
                && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-'),
            "an order ID has 1 to 64 letters, digits and dashes"
        );
        if read::<Order>(&self.table, name).await?.is_none() {
            match read::<Cart>(&self.carts, cart).await? {
                Some(cart) => {
                    let lines = self.with_prices(cart.value.lines).await?;
                    self.write(name, &Order { state: State::New, lines }, Condition::Absent).await?;
                }
                // A concurrent request for the same order may have just deleted the cart.
                None if read::<Order>(&self.table, name).await?.is_some() => {}
                None => bail!("this cart is empty or has expired"),
            }
        }
        let order = self.continue_order(name).await?;
        if order.state.is_sold() {
            self.carts.delete(cart.to_owned(), None).await?;
        }
        Ok(order)
    }

    async fn with_prices(&self, mut lines: Vec<Line>) -> anyhow::Result<Vec<Line>> {
        lines.retain(|line| line.count > 0);
        lines.sort_by(|one, other| one.product.cmp(&other.product));
        if lines.is_empty()
            || lines.windows(2).any(|two| matches!(two, [one, other] if one.product == other.product))
        {
            bail!("an order needs at least one line, and at most one per product");
        }
        for line in &mut lines {
            let product = read::<Product>(&self.inventory.table, &key_of(&line.product)).await?;
            line.price =
                product.with_context(|| format!("there is no product {:?}", line.product))?.value.price;
        }
        Ok(lines)
    }

    /// Continues an order until it is placed or refused.
    async fn continue_order(&self, name: &str) -> anyhow::Result<Order> {
        loop {
            let VersionedValue { mut value, version } =
                read::<Order>(&self.table, name).await?.context("there is no such order")?;
            value.state = match value.state {
                State::New => {
                    let mut all = true;
                    for line in &value.lines {
                        all = all && self.inventory.reserve(&line.product, name, line.count).await?;
                    }
                    if all { State::Placed } else { State::Rejecting }
                }
                State::Rejecting => {
                    for line in &value.lines {
                        self.inventory.release(&line.product, name).await?;
                    }
                    State::Rejected
                }
                State::Placed | State::Packed | State::Sent | State::Rejected => return Ok(value),
            };
            // If another instance has already changed the order, the next iteration reads its
            // result.
            self.write(name, &value, Condition::Version(version)).await?;
        }
    }

    /// Moves a sold order from the state `from` to the next one. Does nothing if the order is in
    /// another state, so that a double click is only one step.
    pub async fn advance(&self, name: &str, from: State) -> anyhow::Result<()> {
        let VersionedValue { mut value, version } =
            read::<Order>(&self.table, name).await?.context("there is no such order")?;
        if value.state != from {
            return Ok(());
        }
        let Some(next) = from.next() else { bail!("this order has no next step") };
        value.state = next;
        self.write(name, &value, Condition::Version(version)).await
    }

    async fn write(&self, name: &str, order: &Order, condition: Condition) -> anyhow::Result<()> {
        let options =
            PutOptions { condition: Some(condition), content: ContentKind::Json, ..PutOptions::default() };
        self.table.put(name.to_owned(), json(order)?, options).await?;
        Ok(())
    }

    /// Returns orders in a state, sorted by ID. IDs begin with the time, so the oldest come first.
    pub async fn in_state(&self, state: State, limit: u64) -> anyhow::Result<Vec<(String, Order)>> {
        let options = QueryOptions {
            filter: QueryFilter::Equals(state.name()),
            limit: Some(limit),
            ..QueryOptions::default()
        };
        let items: Vec<_> = self.table.query("by-state", &options).items().try_collect().await?;
        items
            .iter()
            .map(|item| Ok((String::from_utf8_lossy(&item.key).into_owned(), parse::<Order>(item)?.value)))
            .collect()
    }

    /// Completes interrupted orders. An error with one order does not prevent the others from being
    /// completed.
    pub async fn complete_interrupted(&self) -> anyhow::Result<()> {
        let mut result = Ok(());
        for state in [State::New, State::Rejecting] {
            for (name, _) in self.in_state(state, 1_000).await? {
                let settled = self.continue_order(&name).await.map(drop);
                result = result.and(settled.with_context(|| format!("order {name}")));
            }
        }
        result
    }
}
