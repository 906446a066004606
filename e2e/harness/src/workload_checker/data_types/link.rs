//! Reads and writes keys with the Redis protocol, or documents with the native client.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;
use trilith_client::{Error, PutOptions, QueryFilter, QueryOptions, Table};

use super::model::{CITIES, Change, Element, Kind, words};
use super::user::User;
use super::{COLLECTIONS, INDEX};
use crate::redis::{Reply, connection, encode};

/// The protocol of a worker.
pub enum Link {
    Redis(Box<RedisLink>),
    Native(Table),
}

/// A request without a result.
#[derive(Debug)]
pub enum Failure {
    /// It was certainly not executed.
    Rejected(String),
    /// It may have been executed, or may still be.
    Unknown(String),
    /// The connection ended without a reply. A node that shuts down has then not executed the command.
    Closed,
}

/// A Redis client without retries. It connects again after its connection has ended.
pub struct RedisLink {
    user: Arc<User>,
    addresses: Vec<String>,
    deadline: Duration,
    stream: Option<TlsStream<TcpStream>>,
}

impl Link {
    pub async fn read(&mut self, kind: Kind, key: &str) -> Result<Vec<Element>, Failure> {
        let mut found = Vec::new();
        match self {
            Self::Redis(redis) => {
                flatten(redis.command(&kind.read_command(key)).await?, &mut found);
                if kind == Kind::String && redis.command(&words(&["TTL", key])).await? == Reply::Integer(-1) {
                    found.push("no TTL".to_owned());
                }
            }
            Self::Native(table) => {
                let item = table.get(key.to_owned()).await?;
                found.extend(item.map(|item| String::from_utf8_lossy(&item.value).into_owned()));
            }
        }
        Ok(kind.elements_of(&found))
    }

    pub async fn write(&mut self, key: &str, change: &Change) -> Result<(), Failure> {
        match self {
            Self::Redis(redis) => {
                redis.command(&change.command).await?;
            }
            Self::Native(table) => {
                table.put(key.to_owned(), change.elements.concat().concat(), PutOptions::default()).await?;
            }
        }
        Ok(())
    }

    pub async fn delete(&mut self, key: &str) -> Result<(), Failure> {
        match self {
            Self::Redis(redis) => {
                redis.command(&words(&["DEL", key])).await?;
            }
            Self::Native(table) => {
                table.delete(key.to_owned(), None).await?;
            }
        }
        Ok(())
    }

    /// The cities for which the index finds a key. The keys of Redis clients have no index.
    pub async fn indexed_cities(&mut self, key: &str) -> Result<Vec<&'static str>, Failure> {
        let Self::Native(table) = self else { return Ok(Vec::new()) };
        let mut cities = Vec::new();
        for city in CITIES {
            if keys_in_city(table, city).await?.iter().any(|found| found == key) {
                cities.push(city);
            }
        }
        Ok(cities)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.is_definite() { Self::Rejected(error.to_string()) } else { Self::Unknown(error.to_string()) }
    }
}

impl RedisLink {
    pub fn new(user: Arc<User>, addresses: Vec<String>, deadline: Duration) -> Self {
        Self { user, addresses, deadline, stream: None }
    }

    async fn command(&mut self, command: &[String]) -> Result<Reply, Failure> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        let began = Instant::now();
        let reply = timeout(self.deadline, exchange(&mut stream, command)).await;
        let reply = reply.map_err(|_| Failure::Unknown("there was no reply in time".to_owned()))?;
        // A node that stops closes its connections at once. One that cannot serve lets the command wait first.
        if reply.is_err() && began.elapsed() > self.deadline / 2 {
            return Err(Failure::Unknown(
                "the command has waited until the node closed the connection".to_owned(),
            ));
        }
        match reply.map_err(|_| Failure::Closed)? {
            // The connection is dropped after an error, because another node may work.
            Reply::Error(error) => Err(Failure::Unknown(error)),
            reply => {
                self.stream = Some(stream);
                Ok(reply)
            }
        }
    }

    /// Connects to the first address that works.
    async fn connect(&self) -> Result<TlsStream<TcpStream>, Failure> {
        let mut why = "there is no address".to_owned();
        for address in &self.addresses {
            why = match timeout(self.deadline, log_in(&self.user, address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => format!("{address} does not respond"),
            };
        }
        Err(Failure::Rejected(why))
    }
}

/// The keys that the index finds for a city.
pub async fn keys_in_city(table: &Table, city: &str) -> Result<Vec<String>, Error> {
    let options = QueryOptions { filter: QueryFilter::Equals(city.to_owned()), ..QueryOptions::default() };
    let mut query = table.query(INDEX, &options);
    let mut keys = Vec::new();
    while let Some(page) = query.next_page().await {
        for item in page?.items {
            keys.push(String::from_utf8_lossy(&item.key).into_owned());
        }
    }
    Ok(keys)
}

async fn log_in(user: &User, address: &str) -> anyhow::Result<TlsStream<TcpStream>> {
    let mut stream = user.connect(address).await?;
    for command in [words(&["AUTH", &user.name, &user.password]), words(&["SELECT", COLLECTIONS])] {
        let reply = exchange(&mut stream, &command).await?;
        ensure!(!matches!(reply, Reply::Error(_)), "{reply}");
    }
    Ok(stream)
}

async fn exchange(stream: &mut TlsStream<TcpStream>, command: &[String]) -> anyhow::Result<Reply> {
    let command: Vec<Vec<u8>> = command.iter().map(|word| word.as_bytes().to_vec()).collect();
    stream.write_all(&encode(&command)).await?;
    stream.flush().await?;
    Ok(connection::next(stream, &mut Vec::new()).await?.0)
}

/// Appends the strings of a reply and of all arrays in it.
fn flatten(reply: Reply, found: &mut Vec<String>) {
    match reply {
        Reply::Array(Some(items)) => items.into_iter().for_each(|item| flatten(item, found)),
        Reply::Bulk(Some(bytes)) => found.push(String::from_utf8_lossy(&bytes).into_owned()),
        Reply::Bulk(None) => {}
        other => found.push(other.to_string()),
    }
}
