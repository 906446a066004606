//! A reader that uses a single node, on a machine that will be disconnected. Its reads are compared
//! afterwards with the writes that had been acknowledged by then.

use std::sync::Arc;
use std::time::Duration;

use proto::v1::GetRequest;
use proto::v1::kv_client::KvClient;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};

use super::Settings;
use super::checker::{COUNTER_KEY, unix_millis};
use super::report::{CounterValue, IsolatedReaderReport};
use crate::history::guarded::UnpoisonedMutex;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after each read.
const PAUSE: Duration = Duration::from_millis(5);

pub struct IsolatedReader {
    table: String,
    client: KvClient<Channel>,
    report: UnpoisonedMutex<IsolatedReaderReport>,
}

impl IsolatedReader {
    /// A reader of the node at this endpoint.
    pub fn new(settings: &Settings) -> anyhow::Result<Arc<Self>> {
        let endpoint = Endpoint::from_shared(format!("http://{}", settings.endpoint))?;
        let client = KvClient::new(endpoint.connect_timeout(READ_TIMEOUT).connect_lazy());
        Ok(Arc::new(Self { table: settings.table.clone(), client, report: UnpoisonedMutex::default() }))
    }

    /// Reads continuously. The reads are linearizable, so a stale result is a fault of the node.
    pub async fn read(self: Arc<Self>) {
        loop {
            let began = unix_millis();
            let count = self.read_counter().await;
            {
                let mut seen = self.report.lock();
                match count {
                    Some(count) => seen.observations.push(CounterValue { began, count }),
                    None => seen.failures += 1,
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// The reads so far.
    pub fn report(&self) -> IsolatedReaderReport {
        self.report.lock().clone()
    }

    async fn read_counter(&self) -> Option<u64> {
        let request =
            GetRequest { table: self.table.clone(), key: COUNTER_KEY.into(), ..GetRequest::default() };
        let response = timeout(READ_TIMEOUT, self.client.clone().get(request)).await.ok()?.ok()?;
        let item = response.into_inner().item?;
        std::str::from_utf8(&item.value).ok()?.parse().ok()
    }
}
