//! Touch on read: a read extends the TTL of the items that it returns, with a separate write after
//! the read.
//!
//! To keep the number of writes low for popular keys, a deadline is only moved if the item gains at
//! least a tenth of the TTL. The item's version does not change, and watchers see no event.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use internal::TypedOperation as _;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::renew::Only;
use proto::v1::{GetResponse, Item, Lifetime, ModifyRequest, Renew, Result as OperationResult};
use proto::{OperationKind, ResultKind};
use runtime::security::access::Caller;
use state_machine::partition::operations::is_worth_a_touch;

use super::context::Context;
use super::operations::Router;

/// The TTL that a read gives to the item of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TouchRequest {
    key: Bytes,
    touch_ms: u64,
}

/// The touches that follow an operation: one entry for each of its results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Touches {
    table: String,
    requests: Vec<Option<TouchRequest>>,
}

/// Fills in the table's touch TTL in the reads of an operation.
pub(super) fn fill_in(kind: &mut OperationKind, table_touch_ms: u64) {
    match kind {
        // Reads without the value, and stale reads, do not keep an item alive.
        OperationKind::Get(get) if get.without_value || get.stale => get.touch_ms = 0,
        OperationKind::Get(get) if get.touch_ms == 0 => get.touch_ms = table_touch_ms,
        _ => kind.inner_mut().for_each(|inner| fill_in(inner, table_touch_ms)),
    }
}

impl Touches {
    /// The touches that follow an operation, if any. Reads in the log touch their items when the
    /// entry is applied.
    pub(crate) fn of(table: &str, kind: &OperationKind) -> Option<Self> {
        let touch = |kind: &OperationKind| match kind {
            OperationKind::Get(get) if get.touch_ms > 0 => {
                Some(TouchRequest { key: get.key.clone(), touch_ms: get.touch_ms })
            }
            _ => None,
        };
        let requests: Vec<_> = match kind {
            OperationKind::Get(_) => vec![touch(kind)],
            OperationKind::Batch(batch) if !batch.atomic => {
                batch.operations.iter().map(|operation| touch(operation.operation.as_ref()?)).collect()
            }
            _ => return None,
        };
        let any = requests.iter().any(Option::is_some);
        any.then(|| Self { table: table.to_owned(), requests })
    }

    /// Touches the items that were found, and returns their new deadlines. If a touch fails, the
    /// result stays as it was read.
    pub(crate) async fn apply(self, router: &Arc<Router>, context: &Context, outcome: &mut ResultKind) {
        let mut single = OperationResult::default();
        let results = if let ResultKind::Batch(batch) = outcome {
            batch.results.as_mut_slice()
        } else {
            single.result = Some(outcome.clone());
            std::slice::from_mut(&mut single)
        };
        let table = self.table;
        let touched = results.iter_mut().zip(self.requests).filter_map(|(result, request)| {
            let request = request?;
            let Some(ResultKind::Get(GetResponse { item: Some(item) })) = &mut result.result else {
                return None;
            };
            is_worth_it(item, request.touch_ms).then(|| touch(router, context, &table, request, item))
        });
        join_all(touched).await;
        if let Some(single) = single.result {
            *outcome = single;
        }
    }
}

/// Whether a touch would extend the item's life by at least a tenth of the TTL.
fn is_worth_it(item: &Item, touch_ms: u64) -> bool {
    item.ttl_ms.is_some_and(|left_ms| is_worth_a_touch(left_ms, touch_ms))
}

async fn touch(router: &Arc<Router>, context: &Context, table: &str, request: TouchRequest, item: &mut Item) {
    let lifetime = Some(Lifetime { lasts: Some(Lasts::TtlMs(request.touch_ms)) });
    let renew = Renew { lifetime, only: Only::IfLater.into(), keep_version: true };
    let modify = ModifyRequest {
        table: table.to_owned(),
        key: request.key,
        change: Some(Change::Renew(renew)),
        ..ModifyRequest::default()
    };
    // A table may extend TTLs for users that may only read.
    let system = Context { caller: Caller::System, ..context.clone() };
    let Ok(prepared) = router.prepare(&system, modify.into()) else { return };
    let (response, _) = router.begin_routed(context, Arc::new(prepared)).await;
    if response.and_then(ModifyRequest::response).is_ok() {
        let gained = request.touch_ms.saturating_sub(item.ttl_ms.unwrap_or(0));
        item.expires_at_ms = item.expires_at_ms.map(|expires_at_ms| expires_at_ms.saturating_add(gained));
        item.ttl_ms = Some(request.touch_ms);
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::{BatchRequest, GetRequest, Operation};

    use super::*;

    fn get(touch_ms: u64) -> OperationKind {
        OperationKind::Get(GetRequest { key: "k".into(), touch_ms, ..GetRequest::default() })
    }

    #[test]
    fn a_deadline_is_moved_only_for_a_gain_of_a_tenth() {
        let item = |ttl_ms| Item { ttl_ms, ..Item::default() };
        assert!(!is_worth_it(&item(None), 1_000), "without a deadline");
        assert!(!is_worth_it(&item(Some(1_000)), 1_000));
        assert!(!is_worth_it(&item(Some(900)), 1_000));
        assert!(is_worth_it(&item(Some(899)), 1_000));
        assert!(!is_worth_it(&item(Some(5_000)), 1_000), "its TTL is longer already");
    }

    #[test]
    fn the_table_sets_the_touch_ttl_unless_the_read_does() {
        let touch_of = |kind: &OperationKind| match kind {
            OperationKind::Get(get) => get.touch_ms,
            _ => 0,
        };
        for (mut kind, expected) in [
            (get(0), 500),
            (get(7), 7),
            (OperationKind::Get(GetRequest { stale: true, touch_ms: 7, ..GetRequest::default() }), 0),
            (OperationKind::Get(GetRequest { without_value: true, ..GetRequest::default() }), 0),
        ] {
            fill_in(&mut kind, 500);
            assert_eq!(touch_of(&kind), expected);
        }
    }

    #[test]
    fn only_reads_outside_of_the_log_are_followed_by_touches() {
        let batch = |atomic| {
            let operations =
                vec![Operation::from(get(7)), Operation::from(proto::v1::DeleteRequest::default())];
            OperationKind::Batch(BatchRequest { operations, atomic, ..BatchRequest::default() })
        };
        let touch = Some(TouchRequest { key: "k".into(), touch_ms: 7 });
        assert_eq!(Touches::of("t", &get(0)), None);
        assert_eq!(Touches::of("t", &get(7)).unwrap().requests.as_slice(), std::slice::from_ref(&touch));
        assert_eq!(Touches::of("t", &batch(false)).unwrap().requests, [touch, None]);
        assert_eq!(Touches::of("t", &batch(true)), None);
    }
}
