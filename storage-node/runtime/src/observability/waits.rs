//! The places where requests wait or are rejected, and their counters.

use std::future::poll_fn;
use std::ops::Index;
use std::pin::pin;
use std::time::Duration;

use super::metrics::{Counter, Gauge, Registry};

macro_rules! causes {
    ($($cause:ident $name:literal $description:literal;)*) => {
        /// Why a request waits. All causes from `Connections` on are limits, which may reject it instead.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum WaitCause {
            $(#[doc = $description] $cause,)*
        }

        impl WaitCause {
            /// In declaration order.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$cause),*];

            /// The name in metrics and in the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$cause => $name,)*
                }
            }

            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$cause => $description,)*
                }
            }
        }
    };
}

causes! {
    Processor "processor" "Requests are ready to go on, but the node has no processor time for them.";
    Disk "disk" "Requests wait for a sync of the log, or for a read from the disk.";
    Replication "replication" "The leader waits for other replicas: for their network, disks or processors.";
    Execution "execution" "The leader executes writes or scripts, and the others of their partition wait.";
    Election "election" "Requests wait until their partition has a leader that responds.";
    Connections "connections" "The node or a user has its maximum of connections.";
    Requests "requests" "The memory for requests and responses is used up.";
    Overload "overload" "The node has more gRPC calls than it can complete within their deadlines.";
    LargeRequests "large_requests" "Large requests wait with their client until earlier ones have completed.";
    UserRate "user_rate" "A user exceeds its rate limit.";
    TableRate "table_rate" "Clients exceed the rate quota of a table.";
    PendingWrites "pending_writes" "The memory for writes that have no result yet is used up.";
    DiskReserve "disk_reserve" "A disk is nearly full.";
    StorageQuota "storage_quota" "A table has reached its storage quota.";
    EntryBytes "entry_bytes" "Large writes wait, because their table has its share of bytes in flight.";
    EntrySlots "entry_slots" "Writes wait, because too many partitions of the node have entries in flight.";
    Evaluations "evaluations" "Scripts, large commands and reads from the disk wait for memory.";
    Reads "reads" "Scans and reads of large values wait for memory.";
    Meter "meter" "A command needs more work or memory than one command may have.";
    LargeAppends "large_appends" "Large entries wait, because others are on their way to the same node.";
    SendQueue "send_queue" "Messages to another node fail, because too many wait for the connection.";
    Apply "apply" "Large entries are applied one at a time, and so are all entries while RocksDB is behind.";
}

/// The counters of all causes. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Waits([WaitCounters; WaitCause::ALL.len()]);

/// The counters of one cause. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct WaitCounters {
    waiting: Gauge,
    waits: Counter,
    rejections: Counter,
    /// The sum over all requests, as estimated by sampling.
    waited_us: Counter,
}

/// Counts a request as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiter(Gauge);

impl WaitCause {
    pub fn is_limit(self) -> bool {
        self >= Self::Connections
    }
}

impl Waits {
    pub(crate) fn new(registry: &Registry) -> Self {
        let all = Self::default();
        for cause in WaitCause::ALL {
            let counters = all[cause].clone();
            if cause.is_limit() {
                let labels = [("limit", cause.name())];
                let help = "Waits at a limit.";
                registry.register("trilith_limit_waits_total", help, &labels, counters.waits.clone());
                let help = "Rejections by a limit.";
                registry.register(
                    "trilith_limit_rejections_total",
                    help,
                    &labels,
                    counters.rejections.clone(),
                );
            }
            let help = "Sum of the times that requests have waited, by sampling.";
            let labels = [("cause", cause.name())];
            registry.seconds_fn("trilith_wait_seconds_total", help, &labels, move || counters.waited());
        }
        all
    }
}

impl Index<WaitCause> for Waits {
    type Output = WaitCounters;

    fn index(&self, cause: WaitCause) -> &WaitCounters {
        &self.0[cause as usize]
    }
}

impl WaitCounters {
    /// Counts a wait, unless the future is ready at once.
    pub async fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let mut waiter = None;
        poll_fn(|context| {
            let polled = future.as_mut().poll(context);
            if polled.is_pending() {
                waiter.get_or_insert_with(|| self.begin_wait());
            }
            polled
        })
        .await
    }

    pub(crate) fn begin_wait(&self) -> Waiter {
        self.waits.inc();
        self.waiting.inc();
        Waiter(self.waiting.clone())
    }

    pub fn count_rejections(&self, count: u64) {
        self.rejections.inc_by(count);
    }

    pub fn add_waited(&self, time: Duration) {
        self.waited_us.inc_by(time.as_micros() as u64);
    }

    /// The number of requests that wait now.
    pub fn waiting(&self) -> u64 {
        self.waiting.get()
    }

    pub fn rejections(&self) -> u64 {
        self.rejections.get()
    }

    pub fn waited(&self) -> Duration {
        Duration::from_micros(self.waited_us.get())
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_wait_counts_once_and_only_while_it_lasts() {
        let counters = WaitCounters::default();
        counters.wait(async {}).now_or_never().unwrap();
        let mut waiting = Box::pin(counters.wait(std::future::pending::<()>()));
        for _ in 0..2 {
            assert!(waiting.as_mut().now_or_never().is_none());
            assert_eq!([counters.waits.get(), counters.waiting()], [1, 1]);
        }
        drop(waiting);
        assert_eq!([counters.waits.get(), counters.waiting()], [1, 0]);
    }
}
