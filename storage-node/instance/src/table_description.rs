//! The description of a table: from the metadata leader, and with the number of keys.

use std::time::Duration;

use proto::v1::{DescribeTableRequest, DescribeTableResponse, Failure, KeyCount, KeyCounting};
use router::Context;
use router::whole_table::Counting;
use runtime::seams::clock;

use super::Member;

/// After this time, a table is described without the number of its keys.
const QUICK_COUNT_TIMEOUT: Duration = Duration::from_secs(3);

impl Member {
    /// Describes a table, and counts its keys if the request asks for that.
    pub(super) async fn describe_table(
        &self,
        context: &Context,
        request: &DescribeTableRequest,
    ) -> Result<DescribeTableResponse, Failure> {
        let mut described = self.admin.call(request, context.deadline).await?;
        if !self.router.access().policy().may_read(&context.caller, &request.name, &[]) {
            for index in described.indexes.iter_mut().filter(|index| !index.failure.is_empty()) {
                "an item cannot be indexed: users who may read the table see its key"
                    .clone_into(&mut index.failure);
            }
        }
        let keys = match request.count_keys() {
            // Clients cannot see a table that is being restored.
            _ if described.restore.is_some() => None,
            KeyCounting::NotCounted => None,
            KeyCounting::Quick => {
                let timeout = QUICK_COUNT_TIMEOUT.min(context.remaining() / 2);
                let context = Context { deadline: clock::now() + timeout, ..context.clone() };
                self.router.count_quickly(&context, &request.name).await.ok()
            }
            KeyCounting::Exact => {
                let keys = self.router.count(context, &request.name, false, Counting::Exact).await?.keys;
                Some(KeyCount { keys, is_estimate: false })
            }
        };
        Ok(DescribeTableResponse { keys, ..described })
    }
}
