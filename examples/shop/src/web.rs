//! The pages and the HTTP API of the shop.

use std::convert::Infallible;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post, put};
use bytes::Bytes;
use futures::Stream;
use serde::{Deserialize, Serialize};
use serde_json::json;
use trilith_client::{EventKind, Interest, Keys, WatchOptions};

use crate::inventory::Search;
use crate::orders::{Cart, Orders, State as Step};

/// The maximum number of orders per state in order management.
const MAX_LISTED_ORDERS: u64 = 50;

/// An error, returned to the page as JSON.
struct ApiError(anyhow::Error);

type ApiResult<T> = Result<T, ApiError>;

impl<E: Into<anyhow::Error>> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (StatusCode::CONFLICT, json_response(&json!({ "error": self.0.to_string() }))).into_response()
    }
}

fn json_response(value: &impl Serialize) -> Response {
    let text = serde_json::to_string(value).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// Routes all pages and the API.
pub fn router(orders: Orders) -> Router {
    let file =
        |media: &'static str, text: &'static str| get(async move || ([(header::CONTENT_TYPE, media)], text));
    Router::new()
        .route("/", get(async || Html(include_str!("page/shop.html"))))
        .route("/admin", get(async || Html(include_str!("page/admin.html"))))
        .route("/page.js", file("text/javascript", include_str!("page/page.js")))
        .route("/page.css", file("text/css", include_str!("page/page.css")))
        .route("/api/search", post(search))
        .route("/api/products/{product}/receive", post(receive))
        .route("/api/carts/{cart}", put(save_cart))
        .route("/api/orders/{order}", put(place))
        .route("/api/orders/{order}/live", get(stream_order))
        .route("/api/orders/{order}/next", post(advance_order))
        .route("/api/orders", get(open_orders))
        .with_state(orders)
}

async fn search(State(orders): State<Orders>, body: Bytes) -> ApiResult<Response> {
    let found = orders.inventory.search(&serde_json::from_slice::<Search>(&body)?).await?;
    let products: Vec<_> =
        found.into_iter().map(|(id, product)| json!({ "id": id, "product": product })).collect();
    Ok(json_response(&products))
}

#[derive(Deserialize)]
struct Delivery {
    count: u64,
    /// The number of received items that the page showed.
    before: u64,
}

async fn receive(
    State(orders): State<Orders>,
    Path(product): Path<String>,
    body: Bytes,
) -> ApiResult<StatusCode> {
    let Delivery { count, before } = serde_json::from_slice(&body)?;
    let exists = orders.inventory.receive(&product, count, before).await?;
    Ok(if exists { StatusCode::NO_CONTENT } else { StatusCode::NOT_FOUND })
}

async fn save_cart(
    State(orders): State<Orders>,
    Path(cart): Path<String>,
    body: Bytes,
) -> ApiResult<StatusCode> {
    orders.save_cart(&cart, &serde_json::from_slice::<Cart>(&body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct PlaceOrder {
    cart: String,
}

async fn place(State(orders): State<Orders>, Path(order): Path<String>, body: Bytes) -> ApiResult<Response> {
    let PlaceOrder { cart } = serde_json::from_slice(&body)?;
    Ok(json_response(&orders.place(&order, &cart).await?))
}

#[derive(Deserialize)]
struct AdvanceOrder {
    state: Step,
}

async fn advance_order(
    State(orders): State<Orders>,
    Path(order): Path<String>,
    body: Bytes,
) -> ApiResult<StatusCode> {
    let AdvanceOrder { state } = serde_json::from_slice(&body)?;
    orders.advance(&order, state).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn open_orders(State(orders): State<Orders>) -> ApiResult<Response> {
    let mut open = Vec::new();
    for step in [Step::Placed, Step::Packed] {
        let found = orders.in_state(step, MAX_LISTED_ORDERS).await?;
        open.extend(found.into_iter().map(|(id, order)| json!({ "id": id, "order": order })));
    }
    Ok(json_response(&open))
}

/// Streams an order: its current state, and then every change.
async fn stream_order(
    State(orders): State<Orders>,
    Path(order): Path<String>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let interest = Interest::new(0, Keys::Key(Bytes::from(order)));
    let options = WatchOptions {
        interests: vec![interest],
        with_items: true,
        restart_if_compacted: true,
        ..WatchOptions::default()
    };
    let watch = orders.table.watch(options);
    let changes = futures::stream::unfold(watch, async |mut watch| {
        loop {
            // On an error, the stream ends. Browsers reconnect by themselves.
            let changes = watch.next().await.ok()?;
            let latest = changes.events.into_iter().rfind(|event| event.kind() != EventKind::Delete);
            if let Some(item) = latest.and_then(|event| event.item) {
                let order = String::from_utf8_lossy(&item.value).into_owned();
                return Some((Ok(Event::default().data(order)), watch));
            }
        }
    });
    // Keep-alive messages detect closed connections.
    Sse::new(changes).keep_alive(KeepAlive::default())
}
