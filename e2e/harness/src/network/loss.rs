//! Packet loss, by nftables rules in the network namespace of the receiver. Unlike with a removed
//! route, the sender gets no error.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;

use crate::programs::run_blocking;

/// Each loss has its own nftables table, so that several can overlap.
static NEXT_TABLE: AtomicU64 = AtomicU64::new(0);

/// Active packet loss. It ends with [`Loss::end`], or when the network is removed.
#[derive(Debug)]
pub struct Loss {
    table: String,
    namespaces: Vec<String>,
}

impl Loss {
    /// Starts to drop this percentage of packets from the given source addresses, by namespace of
    /// the receiver. `filter` is a further condition of nftables, or empty.
    pub(super) fn begin(
        sources: &BTreeMap<String, Vec<Ipv4Addr>>,
        filter: &str,
        percent: u32,
    ) -> anyhow::Result<Self> {
        let table = format!("loss_{}", NEXT_TABLE.fetch_add(1, Ordering::Relaxed));
        let condition =
            if percent < 100 { format!("numgen random mod 100 < {percent}") } else { String::new() };
        let mut loss = Self { table, namespaces: Vec::new() };
        for (space, from) in sources {
            let from: Vec<_> = from.iter().map(ToString::to_string).collect();
            let rules = format!(
                "table inet {} {{
                    counter lost {{ }}
                    chain arrived {{
                        type filter hook input priority 0; policy accept;
                        ip saddr {{ {} }} {filter} {condition} counter name lost drop
                    }}
                }}",
                loss.table,
                from.join(", ")
            );
            nft(space, &[&rules])?;
            loss.namespaces.push(space.clone());
        }
        Ok(loss)
    }

    /// Ends the packet loss, and returns the number of dropped packets.
    pub fn end(self) -> anyhow::Result<u64> {
        let mut lost = 0;
        for space in &self.namespaces {
            let output = nft(space, &["list", "counters", "table", "inet", &self.table])?;
            let count = output.split_whitespace().skip_while(|word| *word != "packets").nth(1);
            lost += count.and_then(|count| count.parse::<u64>().ok()).with_context(|| output.clone())?;
            nft(space, &["delete", "table", "inet", &self.table])?;
        }
        Ok(lost)
    }
}

fn nft(space: &str, arguments: &[&str]) -> anyhow::Result<String> {
    run_blocking("ip", &[&["netns", "exec", space, "nft"], arguments].concat())
}
