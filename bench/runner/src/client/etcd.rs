//! The v3 API of etcd. Reads are linearizable.

use anyhow::bail;
use bytes::Bytes;

use super::{check_items, grpc::Channel};
use crate::etcd_rpc::{PutRequest, RangeRequest, kv_client::KvClient};
use crate::workload::{Key, Operation};

pub struct Client(KvClient<Channel>);

impl Client {
    pub fn new(channel: Channel) -> Self {
        Self(KvClient::new(channel))
    }

    pub async fn execute(&mut self, operation: &Operation) -> anyhow::Result<()> {
        match operation {
            Operation::Get { key } => self.range(*key, None).await,
            Operation::Put { key, value } => self.put(*key, value).await,
            Operation::GetAndPut { key, value } => {
                self.range(*key, None).await?;
                self.put(*key, value).await
            }
            Operation::Scan { start, end } => self.range(*start, Some(*end)).await,
            Operation::Query { .. } | Operation::Commands { .. } => {
                bail!("etcd has no indexes and no Redis commands")
            }
        }
    }

    async fn put(&mut self, key: Key, value: &Bytes) -> anyhow::Result<()> {
        self.0.put(PutRequest { key: key.text().into(), value: value.clone(), lease: 0 }).await?;
        Ok(())
    }

    /// Without an end, this reads one key.
    async fn range(&mut self, start: Key, end: Option<Key>) -> anyhow::Result<()> {
        let range_end = end.map_or_default(Key::text).into();
        let request = RangeRequest { key: start.text().into(), range_end, ..RangeRequest::default() };
        let response = self.0.range(request).await?.into_inner();
        check_items(response.kvs.len(), end.map_or(1, |end| end.0 - start.0))
    }
}
