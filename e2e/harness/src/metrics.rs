//! The metrics of a node at one moment.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::cluster::security::User;
use crate::curl::curl;

/// A response of `/metrics`.
#[derive(Debug)]
pub struct Metrics(String);

impl Metrics {
    /// Reads the metrics of the node with this HTTP address.
    pub async fn scrape(address: SocketAddr, user: &User) -> anyhow::Result<Self> {
        let header = format!("Authorization: {}", user.authorization());
        let response = curl(&["-H", &header, &format!("http://{address}/metrics")]).await?;
        Ok(Self(response.with_status(200)?.text()))
    }

    /// The sum of a metric for each value of a label.
    pub fn sum_by(&self, metric: &str, label: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        let start = format!("{label}=\"");
        let mut sums = BTreeMap::new();
        for line in self.0.lines().filter_map(|line| line.strip_prefix(metric)?.strip_prefix('{')) {
            if let Some((labels, number)) = line.split_once("} ")
                && let Some((_, rest)) = labels.split_once(&start)
                && let Some((value, _)) = rest.split_once('"')
            {
                *sums.entry(value.to_owned()).or_default() += number.parse::<u64>()?;
            }
        }
        Ok(sums)
    }
}
