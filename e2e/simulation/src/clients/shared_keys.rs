//! Native and Redis clients of the same keys, with one history.
//!
//! The check of the history needs versions, which Redis replies do not have. The response to `WATCH` has them,
//! and a partition also accepts it inside a transaction.

use bytes::Bytes;
use e2e::workload::Keys;
use proto::v1::{ExecuteRequest, ExecuteResponse, WatchedKey};
use trilith_client::{Condition, Error, Table};

use super::HISTORY_TABLE;
use crate::redis::{self, RedisClient};

/// A client of the table with the history.
#[derive(Clone)]
pub enum KeyClient {
    Native(Box<Table>),
    Redis(RedisClient),
}

impl Keys for KeyClient {
    async fn read(&self, key: &str, stale: bool) -> Result<Option<(String, u64)>, Error> {
        let client = match self {
            Self::Native(table) => return Keys::read(&**table, key, stale).await,
            Self::Redis(client) => client,
        };
        let request = redis::request(HISTORY_TABLE, &[&["GET", key], &["WATCH", key]]);
        let response = client.execute(request).await?;
        tracing::debug!("Redis: GET");
        Ok(redis::values(&response, 0).pop().map(|value| (value, version(&response))))
    }

    async fn write(
        &self,
        key: &str,
        value: &str,
        condition: Option<Condition>,
    ) -> Result<Option<u64>, Error> {
        let client = match self {
            Self::Native(table) => return Keys::write(&**table, key, value, condition).await,
            Self::Redis(client) => client,
        };
        let (mut set, mut watched) = (vec!["SET", key, value], Vec::new());
        match condition {
            None => {}
            Some(Condition::Absent) => set.push("NX"),
            Some(Condition::Exists) => set.push("XX"),
            Some(Condition::Version(version)) => {
                watched.push(WatchedKey {
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    version,
                    revision: 0,
                });
            }
        }
        let request =
            ExecuteRequest { watched, ..redis::request(HISTORY_TABLE, &[&set[..], &["WATCH", key]]) };
        let response = client.execute(request).await?;
        tracing::debug!("Redis: SET");
        Ok((redis::values(&response, 0) == ["OK"]).then(|| version(&response)))
    }

    async fn remove(&self, key: &str) -> Result<bool, Error> {
        let client = match self {
            Self::Native(table) => return Keys::remove(&**table, key).await,
            Self::Redis(client) => client,
        };
        let request = redis::request(HISTORY_TABLE, &[&["DEL", key]]);
        let response = client.execute(request).await?;
        tracing::debug!("Redis: DEL");
        Ok(redis::values(&response, 0) == ["1"])
    }
}

fn version(response: &ExecuteResponse) -> u64 {
    response.watched.first().map_or(0, |watched| watched.version)
}
