//! Transactions: compare keys, then run one of two lists of operations, atomically.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::MAX_READ_BYTES;
use proto::v1::compare::That;
use proto::v1::{self, TxnRequest};

use crate::attempts::{Attempts, Target, unary};
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::{Operation, OperationResult};
use crate::retry::Effect;

/// A condition on a key.
#[derive(Debug, Clone, PartialEq)]
pub struct Compare {
    key: Bytes,
    that: That,
}

/// A transaction, built step by step. All keys must be in one slot, unless the table allows any keys.
///
/// If an operation fails or its own condition does not hold, nothing is applied, and the error is
/// [`Error::RolledBack`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Txn {
    compares: Vec<Compare>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub struct TxnOutcome {
    /// Whether all compares held, so that the first list was run.
    pub succeeded: bool,
    /// The result of each operation in the list that was run.
    pub results: Vec<OperationResult>,
}

impl Compare {
    /// The key does not exist.
    pub fn absent(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), that: That::Exists(false) }
    }

    /// The key exists.
    pub fn exists(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), that: That::Exists(true) }
    }

    /// The key has this version.
    pub fn version_equals(key: impl Into<Bytes>, version: u64) -> Self {
        Self { key: key.into(), that: That::VersionEquals(version) }
    }

    /// The key's version is below this one. An absent key has the version 0.
    pub fn version_below(key: impl Into<Bytes>, version: u64) -> Self {
        Self { key: key.into(), that: That::VersionBelow(version) }
    }

    /// The key has this value.
    pub fn value_equals(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), that: That::ValueEquals(value.into()) }
    }

    /// The key's value is JSON that matches this filter, such as `$ >= 10` or `$.balance >= 10`.
    /// Numbers are compared exactly. A missing key matches no filter.
    pub fn matches(key: impl Into<Bytes>, filter: impl Into<String>) -> Self {
        Self { key: key.into(), that: That::Matches(filter.into()) }
    }
}

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a compare.
    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }

    /// Adds an operation to run if all compares hold.
    #[must_use]
    pub fn then(mut self, operation: Operation) -> Self {
        self.then.push(operation);
        self
    }

    /// Adds an operation to run if a compare does not hold.
    #[must_use]
    pub fn otherwise(mut self, operation: Operation) -> Self {
        self.otherwise.push(operation);
        self
    }

    fn writes(&self) -> bool {
        self.then.iter().chain(&self.otherwise).any(Operation::is_write)
    }

    fn first_key(&self) -> Option<&Bytes> {
        let compared = self.compares.iter().map(|compare| &compare.key);
        compared.chain(self.then.iter().chain(&self.otherwise).map(Operation::key)).next()
    }

    fn to_wire(&self, table: &str, sequence: Option<v1::Sequence>) -> TxnRequest {
        let list = |operations: &[Operation]| {
            operations.iter().map(|operation| operation.to_wire("", None)).collect()
        };
        let compare =
            |compare: &Compare| v1::Compare { key: compare.key.clone(), that: Some(compare.that.clone()) };
        TxnRequest {
            table: table.to_owned(),
            compares: self.compares.iter().map(compare).collect(),
            then: list(&self.then),
            otherwise: list(&self.otherwise),
            max_read_bytes: MAX_READ_BYTES,
            sequence,
            request_id: String::new(),
        }
    }
}

/// Runs a transaction until it has a result.
pub(crate) async fn run(
    client: &Client,
    table: &Arc<str>,
    txn: &Txn,
    deadline: Duration,
) -> Result<TxnOutcome, Error> {
    txn.then.iter().chain(&txn.otherwise).try_for_each(Operation::check)?;
    let effect = if txn.writes() { Effect::Sequenced } else { Effect::ReadOnly };
    let target = match txn.first_key() {
        Some(key) => Target::Key { table: Arc::clone(table), key: key.clone() },
        None => Target::Any,
    };
    let response = unary(Attempts::new(client, target, effect, deadline), |attempt| {
        let message = txn.to_wire(table, attempt.sequence.clone());
        async move { kv_client(attempt.channel.clone()).txn(attempt.request(message)).await }
    })
    .await?;
    let succeeded = response.succeeded();
    let operations = if succeeded { &txn.then } else { &txn.otherwise };
    let results = operations
        .iter()
        .zip(response.results)
        .map(|(operation, result)| operation.result(result).map_err(|failure| Error::from_failure(&failure)));
    Ok(TxnOutcome { succeeded, results: results.collect::<Result<_, _>>()? })
}
