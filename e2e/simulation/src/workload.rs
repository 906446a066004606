//! The kinds of workloads. The seed or the injected bug selects one.

/// What the clients of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Many clients share a few keys of one table.
    History,
    /// Writers of documents with indexes, and watchers.
    Indexes,
    /// Pipelines, transactions and blocking commands over all wire protocols.
    Protocols,
}
