//! Limits the values that small operations make a replica write.
//!
//! A copy, an append or a patch of a few bytes writes a whole value, and a put can write a thousand index
//! entries. All changes of an entry are in memory together. Without a limit, one entry could stop all
//! replicas, again at each restart. The limit is part of the format, because every replica must come to the
//! same results.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::v1::modify_request::Change;
use proto::v1::{Failure, Limit, ModifyRequest, Reason};
use proto::{OperationKind, failure};

/// No further operation of an entry or a transaction begins after it has rewritten this much.
pub(super) const MAX_REWRITTEN_BYTES: usize = 16 << 20;
/// The keys of smaller values are not worth a lookup.
const MIN_TRACKED_BYTES: usize = 256;

/// The bytes that the operations of one entry have rewritten.
#[derive(Debug, Default)]
pub(super) struct EntryRewrites {
    bytes: usize,
    by_key: BTreeMap<Bytes, usize>,
    /// Whether an operation of the current command was deferred. The later ones must not overtake it.
    has_deferred: bool,
}

impl EntryRewrites {
    /// Begins a command, which is independent of the ones before it.
    pub fn begin_command(&mut self) {
        self.has_deferred = false;
    }

    /// Rejects an operation that must wait for another entry. `puts_rewrite`: puts and deletes write more than
    /// they contain, because the table has indexes, or a history with the previous values.
    pub fn check(&mut self, kind: &OperationKind, puts_rewrite: bool) -> Result<(), Failure> {
        if self.bytes <= MAX_REWRITTEN_BYTES
            || !puts_rewrite
                && !self.has_deferred
                && matches!(kind, OperationKind::Put(_) | OperationKind::Delete(_))
        {
            return Ok(());
        }
        self.has_deferred = true;
        Err(Failure::new(
            Reason::WriteDeferred,
            "this partition is changing too many large values; nothing was done",
        ))
    }

    /// Counts an operation. Its value takes the place of an earlier one of the key `replaced`.
    pub fn add(&mut self, bytes: usize, replaced: Option<Bytes>) {
        self.bytes += bytes;
        if let Some(key) = replaced.filter(|_| bytes >= MIN_TRACKED_BYTES) {
            self.bytes -= self.by_key.insert(key, bytes).unwrap_or(0);
        }
    }
}

/// Rejects the rest of a transaction or an atomic batch that has rewritten this much.
pub(super) fn check_operation(bytes: usize) -> Result<(), Failure> {
    if bytes <= MAX_REWRITTEN_BYTES {
        return Ok(());
    }
    Err(failure::over_limit(Limit::RewrittenBytes, MAX_REWRITTEN_BYTES as u64, bytes as u64))
}

/// The length of the new value, if the operation contains it.
pub(super) fn given_bytes(kind: &OperationKind) -> usize {
    match kind {
        OperationKind::Put(put) => put.value.len(),
        OperationKind::Modify(ModifyRequest { change: Some(Change::Replace(replace)), .. }) => {
            replace.value.len()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_one_value_count_once_and_those_of_many_values_add_up() {
        let (mut entry, modify) = (EntryRewrites::default(), ModifyRequest::default().into());
        (0..100).for_each(|_| entry.add(8 << 20, Some("a".into())));
        entry.add(8 << 20, Some("b".into()));
        assert_eq!(entry.check(&modify, false), Ok(()));
        entry.add(1, None);
        assert!(entry.check(&modify, false).is_err());
        let put = proto::v1::PutRequest::default().into();
        assert!(entry.check(&put, false).is_err());
        entry.begin_command();
        assert_eq!(entry.check(&put, false), Ok(()));
    }
}
