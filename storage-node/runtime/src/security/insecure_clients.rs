//! The insecure clients of the last hour, for the status of the cluster.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::observability::Protocol;

const WINDOW: Duration = Duration::from_secs(60 * 60);
/// Connections are counted together for this time, so the memory is bounded.
const INTERVAL: Duration = Duration::from_secs(60);
/// At the limit, the client that connected longest ago is forgotten.
const MAX_CLIENTS: usize = 10;

/// The insecure clients of the last hour.
#[derive(Debug, Default)]
pub(crate) struct InsecureClients {
    /// The number of connections in each interval, with its start.
    counts: VecDeque<(Instant, u64)>,
    /// The last clients, with the time of their last connection.
    clients: VecDeque<(Instant, String)>,
}

impl InsecureClients {
    /// Records a connection.
    pub(crate) fn record(&mut self, protocol: Protocol, client: IpAddr, now: Instant) {
        self.remove_old(now);
        match self.counts.back_mut() {
            Some((start, count)) if now.duration_since(*start) < INTERVAL => *count += 1,
            _ => self.counts.push_back((now, 1)),
        }
        let client = format!("{client} ({})", protocol.label());
        self.clients.retain(|(_, known)| *known != client);
        self.clients.push_back((now, client));
        if self.clients.len() > MAX_CLIENTS {
            self.clients.pop_front();
        }
    }

    /// The number of connections in the last hour, and the last clients.
    pub(crate) fn of_last_hour(&mut self, now: Instant) -> (u64, Vec<String>) {
        self.remove_old(now);
        let count = self.counts.iter().map(|(_, count)| count).sum();
        (count, self.clients.iter().map(|(_, client)| client.clone()).collect())
    }

    fn remove_old(&mut self, now: Instant) {
        let is_recent = |start: Instant| now.duration_since(start) < WINDOW;
        self.counts.retain(|(start, _)| is_recent(*start));
        self.clients.retain(|(last, _)| is_recent(*last));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    #[test]
    fn connections_are_counted_for_an_hour_and_clients_are_listed_once() {
        let mut clients = InsecureClients::default();
        let start = clock::now();
        for _connection in 1..=3 {
            clients.record(Protocol::Redis, [10, 0, 0, 1].into(), start);
        }
        assert_eq!(clients.of_last_hour(start), (3, vec!["10.0.0.1 (redis)".to_owned()]));
        let later = start + WINDOW / 2;
        for number in 1..=20 {
            clients.record(Protocol::Http, [10, 0, 1, number].into(), later);
        }
        let (count, listed) = clients.of_last_hour(later);
        assert_eq!((count, listed.len()), (23, MAX_CLIENTS));
        assert_eq!(listed.last().map(String::as_str), Some("10.0.1.20 (http)"));
        assert_eq!(clients.of_last_hour(start + WINDOW).0, 20);
        assert_eq!(clients.of_last_hour(later + WINDOW), (0, Vec::new()));
    }
}
