//! The rules and failures that native reads and writes share.

use proto::v1::{
    Failure, Limit, OverLimit, Reason, Result as OperationResult, WrongEpoch, error_detail::Detail,
};

/// Limit on the bytes of values that one batch or transaction may read.
pub const MAX_OPERATION_READ_BYTES: usize = 16 << 20;

/// Whether a touch extends the remaining TTL by more than a tenth of the new TTL. Smaller
/// extensions are skipped, so that frequent reads do not cause frequent writes.
pub fn is_worth_a_touch(left_ms: u64, touch_ms: u64) -> bool {
    touch_ms.saturating_sub(left_ms) > touch_ms / 10
}

/// The failure of a read that exceeds the limit of its batch or transaction.
pub fn read_limit_failure(actual: u64) -> Failure {
    let limit = MAX_OPERATION_READ_BYTES as u64;
    let message = format!(
        "the batch or transaction reads {actual} bytes, but the limit is {limit}: split it into smaller ones"
    );
    let what = Limit::ReadBytes.into();
    Failure::new(Reason::OverLimit, message).with_detail(Detail::OverLimit(OverLimit { what, limit, actual }))
}

/// The failure of an operation on a key that the partition does not own, or no longer owns. The
/// router adds the map entries that the sender needs.
pub fn wrong_epoch() -> OperationResult {
    let message = "the partition does not own the key";
    Failure::new(Reason::WrongEpoch, message).with_detail(Detail::WrongEpoch(WrongEpoch::default())).into()
}

/// The failure of an operation that does not suit the current value.
pub(super) fn unsuitable(reason: Reason) -> Failure {
    let message = match reason {
        Reason::NotAnInteger => "the value is not a 64-bit integer",
        Reason::NotANumber => "the value is not a number",
        Reason::Overflow => "the sum does not fit into a 64-bit integer",
        Reason::NotFinite => "the sum is not finite",
        Reason::ResultTooLarge => "the new value would exceed the size limit",
        Reason::WrongType => "the key holds a collection: use Redis commands for its elements",
        _ => "the value has the wrong type for this operation",
    };
    Failure::new(reason, message)
}
