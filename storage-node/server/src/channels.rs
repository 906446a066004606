//! Checks channels, and publishes messages outside of scripts and transactions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use instance::Member;
use internal::{PubSubChannel, PublishedMessage};
use proto::v1::{Failure, Limit};
use proto::{Right, failure};
use runtime::security::access::Action;
use state_machine::partition::execution::CHANNEL_OVERHEAD_BYTES;

use crate::Operations;

/// How long a command waits for a node that has just started to receive the users and the other nodes.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a message to the subscribers on all nodes, and returns their number.
pub(crate) async fn publish(
    operations: &Operations,
    channel: PubSubChannel,
    payload: Bytes,
) -> Result<u64, Failure> {
    operations.admit(Action::Inspect)?;
    let member = check(operations, std::slice::from_ref(&channel.name)).await?;
    let action = Action::Keys { table: &channel.table, prefix: &channel.name, right: Right::Write };
    operations.node().access.check(operations.protocol(), operations.caller(), action)?;
    let limit = operations.node().config.max_value_bytes as u64;
    let actual = payload.len() as u64;
    if actual > limit {
        return Err(failure::over_limit(Limit::MessageBytes, limit, actual));
    }
    Ok(member.broadcast.publish(PublishedMessage { channel: Some(channel), payload }).await)
}

/// Checks the lengths of channels or patterns, waits until this node knows the rights of the caller, and
/// counts one operation of the user.
pub(crate) async fn admit(operations: &Operations, names: &[Bytes]) -> Result<Arc<Member>, Failure> {
    let member = check(operations, names).await?;
    operations.admit(Action::Inspect)?;
    Ok(member)
}

async fn check(operations: &Operations, names: &[Bytes]) -> Result<Arc<Member>, Failure> {
    let node = operations.node();
    let limit = node.config.max_key_bytes + CHANNEL_OVERHEAD_BYTES;
    let longest = names.iter().map(Bytes::len).max().unwrap_or(0);
    if longest > limit {
        return Err(failure::over_limit(Limit::ChannelBytes, limit as u64, longest as u64));
    }
    let member = operations.member()?;
    let deadline = operations.context(STARTUP_TIMEOUT).deadline;
    node.access.wait_for_rights_of(operations.caller(), deadline).await?;
    node.access.check(operations.protocol(), operations.caller(), Action::Inspect)?;
    Ok(member)
}
