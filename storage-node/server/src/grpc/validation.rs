//! Rejects the fields of a request that cannot be obeyed, and names them.
//!
//! Only gRPC clients can send such combinations. The router checks what all protocols share.

use std::ops::RangeInclusive;

use placement::TableName;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::{
    BatchRequest, BeginWatch, Condition, ContentKind, CopyRequest, DeleteRequest, Failure, GetRequest,
    Lifetime, ModifyRequest, Operation, PutRequest, ScanRequest, TxnRequest,
};
use proto::{MAX_READ_BYTES, OperationKind, failure};
use router::watch::PROGRESS_INTERVALS_MS;
use serde_json::value::RawValue;

/// A field, by its path in the request, and what is wrong with it.
struct Violation {
    field: String,
    problem: String,
}

type Check = Result<(), Violation>;

/// The batch or transaction around an operation.
#[derive(Clone, Copy)]
struct Outer<'a> {
    table: &'a str,
    is_atomic: bool,
}

pub(crate) fn check_operation(kind: &OperationKind) -> Result<(), Failure> {
    Ok(operation(kind, None)?)
}

pub(crate) fn check_scan(scan: &ScanRequest) -> Result<(), Failure> {
    Ok(reject_if(scan.keys_only && !scan.paths.is_empty(), "paths", "cannot be set with `keys_only`")?)
}

pub(crate) fn check_watch(begin: &BeginWatch) -> Result<(), Failure> {
    Ok(within(begin.progress_ms, PROGRESS_INTERVALS_MS, "begin.progress_ms")?)
}

fn operation(kind: &OperationKind, outer: Option<Outer<'_>>) -> Check {
    let table = outer.map_or(kind.table(), |outer| outer.table);
    if outer.is_some() {
        inner(kind, table)?;
    }
    within(kind.max_read_bytes(), 1..=MAX_READ_BYTES, "max_read_bytes")?;
    let is_atomic = outer.is_some_and(|outer| outer.is_atomic);
    reject_if(
        is_atomic && kind.key().is_some() && kind.is_stale(),
        "stale",
        "cannot be set in a transaction or an atomic batch",
    )?;
    match kind {
        OperationKind::Get(request) => get(request),
        OperationKind::Exists(exists) => reject_if(
            exists.await_deletion && (exists.stale || outer.is_some()),
            "await_deletion",
            "cannot be set with `stale`, or in a batch or transaction",
        ),
        OperationKind::Put(put) => {
            reject_if(
                put.ttl_ms > 0 && put.expires_at_ms > 0,
                "expires_at_ms",
                "cannot be set with `ttl_ms`",
            )?;
            condition(put.condition)?;
            content(put.content(), &put.value)
        }
        OperationKind::Delete(delete) => condition(delete.condition),
        OperationKind::Modify(request) => modify(request),
        OperationKind::Copy(_) => Ok(()),
        OperationKind::Batch(batch) => {
            list(&batch.operations, "operations", Outer { table, is_atomic: batch.atomic })
        }
        OperationKind::Txn(txn) => {
            let outer = Outer { table, is_atomic: true };
            list(&txn.then, "then", outer)?;
            list(&txn.otherwise, "otherwise", outer)
        }
    }
}

fn list(operations: &[Operation], name: &str, outer: Outer<'_>) -> Check {
    for (index, kind) in operations.iter().enumerate() {
        let Some(kind) = &kind.operation else { continue };
        operation(kind, Some(outer))
            .map_err(|violation| violation.under(&format!("{name}[{index}].{}", field_of(kind))))?;
    }
    Ok(())
}

/// The fields that only the outer request may have.
fn inner(kind: &OperationKind, table: &str) -> Check {
    let is_other = !kind.table().is_empty() && TableName::parse(kind.table()) != TableName::parse(table);
    reject_if(is_other, "table", "must be empty, or the table of the outer request")?;
    let problem = "can only be set in the outer request";
    reject_if(kind.max_read_bytes() > 0, "max_read_bytes", problem)?;
    match kind {
        OperationKind::Put(PutRequest { request_id, sequence, .. })
        | OperationKind::Delete(DeleteRequest { request_id, sequence, .. })
        | OperationKind::Modify(ModifyRequest { request_id, sequence, .. })
        | OperationKind::Copy(CopyRequest { request_id, sequence, .. })
        | OperationKind::Txn(TxnRequest { request_id, sequence, .. })
        | OperationKind::Batch(BatchRequest { request_id, sequence, .. }) => {
            reject_if(!request_id.is_empty(), "request_id", problem)?;
            reject_if(sequence.is_some(), "sequence", problem)
        }
        OperationKind::Get(_) | OperationKind::Exists(_) => Ok(()),
    }
}

fn get(get: &GetRequest) -> Check {
    reject_if(get.without_value && !get.paths.is_empty(), "paths", "cannot be set with `without_value`")?;
    let is_ignored = get.touch_ms > 0 && (get.stale || get.without_value);
    reject_if(is_ignored, "touch_ms", "cannot be set with `stale` or `without_value`")
}

fn modify(modify: &ModifyRequest) -> Check {
    condition(modify.condition)?;
    match &modify.change {
        Some(Change::Renew(renew)) => {
            lifetime(renew.lifetime.unwrap_or_default()).map_err(|violation| violation.under("renew"))
        }
        Some(Change::Replace(replace)) => content(replace.content(), &replace.value)
            .and_then(|()| replace.lifetime.map_or(Ok(()), lifetime))
            .map_err(|violation| violation.under("replace")),
        Some(Change::AddDecimal(number)) => reject_if(
            number.parse::<f64>().is_err(),
            "add_decimal",
            "must be a decimal number, such as `0.1`",
        ),
        _ => Ok(()),
    }
}

fn condition(condition: Option<Condition>) -> Check {
    reject_if(
        condition.is_some_and(|condition| condition.is.is_none()),
        "condition",
        "needs `exists` or `version`",
    )
}

fn lifetime(lifetime: Lifetime) -> Check {
    reject_if(
        lifetime.lasts.is_none(),
        "lifetime",
        "needs `ttl_ms`, `expires_at_ms`, `unchanged` or `no_expiry`",
    )?;
    reject_if(
        lifetime.lasts == Some(Lasts::TtlMs(0)),
        "lifetime.ttl_ms",
        "must not be 0: use `no_expiry` to remove a TTL",
    )
}

fn content(content: ContentKind, value: &[u8]) -> Check {
    let problem = match content {
        ContentKind::Text => {
            str::from_utf8(value).err().map(|why| format!("is text, but the value is not: {why}"))
        }
        ContentKind::Json => serde_json::from_slice::<&RawValue>(value)
            .err()
            .map(|why| format!("is JSON, but the value is not: {why}")),
        _ => None,
    };
    problem.map_or(Ok(()), |problem| reject("content", &problem))
}

/// 0 stands for the default.
fn within(value: u64, range: RangeInclusive<u64>, field: &str) -> Check {
    if value == 0 || range.contains(&value) {
        return Ok(());
    }
    reject(field, &format!("must be from {} to {}", range.start(), range.end()))
}

fn reject_if(is_invalid: bool, field: &str, problem: &str) -> Check {
    if is_invalid { reject(field, problem) } else { Ok(()) }
}

fn reject(field: &str, problem: &str) -> Check {
    Err(Violation { field: field.to_owned(), problem: problem.to_owned() })
}

fn field_of(kind: &OperationKind) -> &'static str {
    match kind {
        OperationKind::Get(_) => "get",
        OperationKind::Put(_) => "put",
        OperationKind::Delete(_) => "delete",
        OperationKind::Exists(_) => "exists",
        OperationKind::Batch(_) => "batch",
        OperationKind::Txn(_) => "txn",
        OperationKind::Modify(_) => "modify",
        OperationKind::Copy(_) => "copy",
    }
}

impl Violation {
    /// The same violation, seen from the message that has this field.
    fn under(self, field: &str) -> Self {
        Self { field: format!("{field}.{}", self.field), ..self }
    }
}

impl From<Violation> for Failure {
    fn from(Violation { field, problem }: Violation) -> Self {
        failure::invalid(format!("`{field}` {problem}"))
    }
}
