//! What a node adds to [`internal::request`]: the type of a request in metrics, and its environment.

use internal::request::RequestKind;
use internal::{CommandLine, OperationEnvironment, PartitionRequest};
use placement::Table;
use proto::v1::Operation;
use proto::{DEFAULT_READ_BYTES, OperationKind};
use redis_commands::spec::Access;
use runtime::observability::metrics::Operation as OperationLabel;
use state_machine::partition::execution;

use super::limits::Limits;
use super::touch;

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
    }
}

/// The type of a request in metrics.
pub(super) fn request_label(request: &PartitionRequest) -> OperationLabel {
    match request.execute() {
        Some(execute) if execute.atomic => OperationLabel::Txn,
        Some(execute) => match &execute.commands[..] {
            [line] => command_label(line),
            _ => OperationLabel::Batch,
        },
        None => request.operation().map_or(OperationLabel::Clear, operation_label),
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

/// Adds the table's settings and the node's limits. The leader needs the name of the table only for PUBLISH.
pub(super) fn fill_in(request: &mut PartitionRequest, table: &Table, limits: &Limits, touch_ms: u64) {
    match &mut request.content {
        Some(RequestKind::Operation(Operation { operation: Some(operation) })) => {
            operation.table_mut().clear();
            touch::fill_in(operation, touch_ms);
            request.environment = Some(OperationEnvironment {
                default_ttl_ms: table.default_ttl_ms,
                max_value_bytes: limits.value_bytes as u64,
                max_read_bytes: match operation.max_read_bytes() {
                    0 => DEFAULT_READ_BYTES,
                    bytes => bytes,
                },
                read_limit_shares: 0,
            });
        }
        Some(RequestKind::Execute(execute)) => {
            let environment = execute.environment.get_or_insert_default();
            environment.any_keys &= table.allows_any_keys();
            environment.database = table.name.database();
            environment.default_ttl_ms = table.default_ttl_ms;
            environment.touch_ms = touch_ms;
            environment.max_key_bytes = limits.key_bytes as u64;
            environment.max_value_bytes = limits.value_bytes as u64;
            if !environment.writes {
                execute.table.clear();
            }
        }
        _ => {}
    }
}
