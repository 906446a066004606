//! What a node adds to [`proto::operation`]: the type of an operation in metrics, and the fields
//! that it fills in before it proposes an operation.

use commands::spec::Access;
use placement::Table;
use proto::OperationKind;
use proto::v1::{CommandLine, Lifetime, lifetime::Lasts, modify_request::Change};
use state_machine::partition::execution;

use super::limits::Limits;
use crate::observability::metrics::Operation as OperationLabel;

/// The type of an operation in metrics.
pub(super) fn operation_label(kind: &OperationKind) -> OperationLabel {
    match kind {
        OperationKind::Get(_) => OperationLabel::Get,
        OperationKind::Put(_) => OperationLabel::Put,
        OperationKind::Delete(_) => OperationLabel::Delete,
        OperationKind::Exists(_) => OperationLabel::Exists,
        OperationKind::Batch(_) => OperationLabel::Batch,
        OperationKind::Txn(_) => OperationLabel::Txn,
        OperationKind::Modify(_) => OperationLabel::Modify,
        OperationKind::Copy(_) => OperationLabel::Copy,
        OperationKind::Clear(_) => OperationLabel::Clear,
        OperationKind::Execute(execute) => match &execute.commands[..] {
            _ if execute.atomic => OperationLabel::Txn,
            [line] => command_label(line),
            _ => OperationLabel::Batch,
        },
    }
}

/// The type of a Redis command in metrics: that of the most similar operation.
pub(super) fn command_label(line: &CommandLine) -> OperationLabel {
    let Some(command) = execution::find(&line.words) else { return OperationLabel::Modify };
    match (command.access, command.name) {
        (_, "exists") => OperationLabel::Exists,
        (_, "rename" | "renamenx" | "copy") => OperationLabel::Copy,
        (Access::Read, _) => OperationLabel::Get,
        (Access::Script, _) => OperationLabel::Txn,
        (Access::Write, _) if (command.is_blind)(&line.words) => OperationLabel::Put,
        (Access::Remove, _) if (command.is_blind)(&line.words) => OperationLabel::Delete,
        (Access::Write | Access::Remove, _) => OperationLabel::Modify,
    }
}

/// Fills in the table's settings and the node's limits, and clears fields that the log does not
/// need.
pub(super) fn fill_in(kind: &mut OperationKind, table: &Table, limits: &Limits) {
    // PUBLISH needs the name, to count the subscribers.
    if !(matches!(kind, OperationKind::Execute(_)) && kind.is_write()) {
        kind.table_mut().clear();
    }
    kind.inner_mut().for_each(|inner| fill_in(inner, table, limits));
    match kind {
        OperationKind::Put(put) => {
            if put.ttl_ms == 0 {
                put.ttl_ms = table.default_ttl_ms;
            }
        }
        OperationKind::Modify(modify) => {
            modify.max_bytes = limits.value_bytes as u64;
            modify.default_ttl_ms = table.default_ttl_ms;
            if let Some(Change::Replace(replace)) = &mut modify.change {
                let default = Lifetime { lasts: Some(Lasts::TtlMs(table.default_ttl_ms)) };
                if replace.lifetime.is_none() && table.default_ttl_ms > 0 {
                    replace.lifetime = Some(default);
                }
            }
        }
        OperationKind::Execute(execute) => {
            let environment = execute.environment.get_or_insert_default();
            environment.any_keys &= table.allows_any_keys();
            environment.database = table.name.database();
            environment.default_ttl_ms = table.default_ttl_ms;
            environment.max_key_bytes = limits.key_bytes as u64;
            environment.max_value_bytes = limits.value_bytes as u64;
        }
        OperationKind::Get(_)
        | OperationKind::Exists(_)
        | OperationKind::Delete(_)
        | OperationKind::Batch(_)
        | OperationKind::Txn(_)
        | OperationKind::Copy(_)
        | OperationKind::Clear(_) => {}
    }
}
