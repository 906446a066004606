//! What a request asks of the rates and the memory.

use internal::PartitionRequest;
use placement::TableId;
use prost::Message as _;
use proto::OperationKind;
use proto::v1::modify_request::Change;
use redis_commands::arguments::{is, word};

use crate::memory::{Holder, Purpose, UserId};

/// The cost of a request, as far as it is known before its evaluation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Demand {
    /// They count for the rate of the user.
    pub(super) operations: usize,
    /// Those of them that count for the rate quota of the table.
    pub(super) quota_operations: usize,
    /// None: it only reads.
    pub(super) write_bytes: Option<usize>,
    may_block: bool,
}

impl Demand {
    /// A page of a scan, or a count.
    pub const READ: Self = Self { operations: 1, quota_operations: 1, write_bytes: None, may_block: false };

    /// The first `counted` operations do not count: an earlier request has paid for them.
    pub fn of(request: &PartitionRequest, mut counted: usize) -> Self {
        let mut demand = Self {
            write_bytes: request.is_write().then(|| request.encoded_len()),
            may_block: request.may_block(),
            ..Self::default()
        };
        for_each_operation(request, &mut |is_exempt| {
            if counted > 0 {
                counted -= 1;
            } else {
                demand.operations += 1;
                demand.quota_operations += usize::from(!is_exempt);
            }
        });
        demand
    }

    pub(super) fn holder(self, user: UserId, table: TableId) -> Holder {
        user.holder(if self.may_block { Purpose::Waits(table) } else { Purpose::Writes(table) })
    }
}

/// Reports whether each operation is exempt from the rate quota. Deletes must always work, and a lock must not
/// expire because its table is busy. Nothing that returns a value is exempt.
fn for_each_operation(request: &PartitionRequest, report: &mut impl FnMut(bool)) {
    match (request.execute(), request.operation()) {
        (Some(execute), _) if !execute.commands.is_empty() => {
            for line in &execute.commands {
                let name = word(&line.words, 0);
                report(is(name, "DEL") || is(name, "UNLINK"));
            }
        }
        (_, Some(kind)) => for_each_part(kind, report),
        _ => report(request.clear_request().is_some()),
    }
}

fn for_each_part(kind: &OperationKind, report: &mut impl FnMut(bool)) {
    match kind {
        OperationKind::Batch(_) | OperationKind::Txn(_) if kind.inner().next().is_some() => {
            kind.inner().for_each(|inner| for_each_part(inner, report));
        }
        OperationKind::Modify(modify) => {
            report(matches!(modify.change, Some(Change::Renew(_))) && !modify.return_before);
        }
        kind => report(matches!(kind, OperationKind::Delete(_))),
    }
}
