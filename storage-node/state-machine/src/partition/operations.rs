//! The rules and failures that native reads and writes share.

use internal::PartitionResponse;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, Limit, OverLimit, Reason, WrongEpoch};

/// Limit on the bytes of values that one batch or transaction may read.
pub const MAX_OPERATION_READ_BYTES: usize = proto::MAX_READ_BYTES as usize;

/// Whether a touch extends the remaining TTL by more than a tenth of the new TTL. Smaller
/// extensions are skipped, so that frequent reads do not cause frequent writes.
pub fn is_worth_a_touch(left_ms: u64, touch_ms: u64) -> bool {
    touch_ms.saturating_sub(left_ms) > touch_ms / 10
}

/// What an item counts towards this limit of a response. Keys do not count towards the highest one, so that two
/// values of the default maximum size fit.
pub fn counted_bytes(key: &[u8], value_bytes: usize, limit: u64) -> usize {
    value_bytes + if limit < proto::MAX_READ_BYTES { key.len() } else { 0 }
}

/// Fails if a read would raise the keys and values of a response from `before` to more than the limit. So the first
/// item always fits.
pub fn check_read_limit(before: usize, total: usize, limit: u64) -> Result<(), Failure> {
    if before > 0 && total as u64 > limit { Err(read_limit_failure(limit, total as u64)) } else { Ok(()) }
}

/// Fails if a partition would read more than its share of the limit of a batch.
pub(crate) fn check_read_share(total: usize, limit: u64, shares: u32) -> Result<(), Failure> {
    let share = limit / u64::from(shares);
    if total as u64 <= share {
        return Ok(());
    }
    let mut failure = read_limit_failure(share, total as u64);
    failure.message = format!(
        "the batch reads {total} bytes from one partition, but {shares} partitions share its limit of {limit}: \
         split it into smaller ones"
    );
    Err(failure)
}

/// The failure of a read that exceeds the limit of its batch or transaction.
pub fn read_limit_failure(limit: u64, actual: u64) -> Failure {
    let other = if limit < proto::MAX_READ_BYTES { ", or raise `max_read_bytes`" } else { "" };
    let message = format!(
        "the batch or transaction reads {actual} bytes, but the limit is {limit}: split it into smaller ones{other}"
    );
    let what = Limit::ReadBytes.into();
    Failure::new(Reason::OverLimit, message).with_detail(Detail::OverLimit(OverLimit { what, limit, actual }))
}

/// The failure of an operation on a key that the partition does not own, or no longer owns. The
/// router adds the map entries that the sender needs.
pub fn wrong_epoch() -> PartitionResponse {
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
