//! The global flags, and the connection to the cluster that they select.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::sync::OnceCell;
use trilith_client::{Client, Credentials, Options, Table, Tls};

use crate::duration::parse_duration;
use crate::exit::UsageError;
use crate::output::Format;

/// The deadline of a call without --timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags that work before and after every command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Nodes to connect to; any of them may be tried first. Repeat the flag or separate them with commas.
    /// `unix:PATH` is the `admin.sock` in the data folder of a node, which forwards all requests.
    /// Without it, `TRILITH_ENDPOINT` and a login, commands use the default ports of this machine,
    /// or the `admin.sock` of a running `trilith dev --security …` in ./.trilith
    #[arg(short, long, global = true, value_name = "HOST:PORT", value_delimiter = ',')]
    pub endpoint: Vec<String>,
    /// The cluster and the user of an earlier `trilith login` [default: the last one]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// How to authenticate and to encrypt connections.
    #[arg(skip)]
    pub access: Access,
    /// The table.
    #[arg(short, long, global = true, value_name = "NAME", default_value = "default")]
    pub table: String,
    /// Whether the command line names the table.
    #[arg(skip)]
    pub table_is_given: bool,
    /// The output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub output: Format,
    /// The timeout, for example 500ms or 1m [default: 10s; commands that wait for the cluster have
    /// no limit]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// A connection that several commands share.
    #[arg(skip)]
    pub session: Option<Arc<Session>>,
    /// Whether only the endpoints are reachable, and not the addresses in the partition map.
    #[arg(skip)]
    pub endpoints_only: bool,
}

/// How a command authenticates and encrypts its connections.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// Where the endpoints come from, for errors. Empty: from --endpoint, or nodes on this machine.
    pub source: String,
    /// The user.
    pub credentials: Option<Credentials>,
    /// How certificates are verified.
    pub tls: Option<Tls>,
}

/// A connection that outlives a command. It is opened on first use.
#[derive(Debug)]
pub struct Session {
    endpoint: Vec<String>,
    source: String,
    options: Options,
    client: OnceCell<Client>,
}

impl Global {
    /// Connects to the selected cluster.
    pub async fn connect(&self) -> Result<Client, trilith_client::Error> {
        self.connect_with(self.options(false)).await
    }

    /// Connects a client that also watches the partition map, for commands that make many calls.
    pub async fn connect_with_map_watch(&self) -> Result<Client, trilith_client::Error> {
        self.connect_with(self.options(true)).await
    }

    async fn connect_with(&self, options: Options) -> Result<Client, trilith_client::Error> {
        let connected = match self.shared() {
            Some(session) => session.client().await,
            None => Client::connect(self.endpoint.clone(), options).await,
        };
        // The user may not know where these endpoints come from.
        connected.map_err(|error| match error {
            trilith_client::Error::Unreachable { endpoints, kind, why } if !self.access.source.is_empty() => {
                let endpoints = format!("{endpoints} ({})", self.access.source);
                trilith_client::Error::Unreachable { endpoints, kind, why }
            }
            error => error,
        })
    }

    /// Creates a client that connects on first use.
    pub fn connect_lazy(&self) -> Result<Client, trilith_client::Error> {
        match self.shared().and_then(|session| session.client.get()) {
            Some(client) => Ok(client.clone()),
            None => Client::connect_lazy(self.endpoint.clone(), self.options(false)),
        }
    }

    /// The endpoint for calls that concern only one node.
    pub fn first_endpoint(&self) -> Result<&str, UsageError> {
        self.endpoint.first().map(String::as_str).ok_or_else(|| UsageError("--endpoint is missing".into()))
    }

    /// Connects and opens the selected table.
    pub async fn open_table(&self) -> Result<Table, trilith_client::Error> {
        Ok(self.connect().await?.table(&self.table))
    }

    /// The shared session, if it has the same endpoints, user and timeout.
    fn shared(&self) -> Option<&Session> {
        let same = |session: &&Session| {
            session.endpoint == self.endpoint
                && session.source == self.access.source
                && session.options.deadline == self.call_timeout()
        };
        self.session.as_deref().filter(same)
    }

    /// Waits for a condition, at most for --timeout. Returns `None` if that expires.
    pub async fn wait<T>(
        &self,
        condition: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<Option<T>> {
        match self.timeout {
            Some(timeout) => tokio::time::timeout(timeout, condition).await.ok().transpose(),
            None => condition.await.map(Some),
        }
    }

    /// The deadline of one call.
    fn call_timeout(&self) -> Duration {
        self.timeout.unwrap_or(CALL_TIMEOUT)
    }

    fn options(&self, follow_map: bool) -> Options {
        let follow_map = follow_map && !self.endpoints_only;
        Options {
            deadline: self.call_timeout(),
            watch_map: follow_map,
            credentials: self.access.credentials.clone(),
            tls: self.access.tls.clone(),
            ..Options::default()
        }
    }
}

impl Session {
    /// Creates a session with these flags. It connects on first use.
    pub fn new(global: &Global) -> Arc<Self> {
        let endpoint = global.endpoint.clone();
        let source = global.access.source.clone();
        Arc::new(Self { endpoint, source, options: global.options(true), client: OnceCell::new() })
    }

    /// The client. If no node is reachable, the next call tries again.
    async fn client(&self) -> Result<Client, trilith_client::Error> {
        let connect = || Client::connect(self.endpoint.clone(), self.options.clone());
        let client = self.client.get_or_try_init(connect).await?;
        Ok(client.clone())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::Arguments;

    fn parse(line: &str) -> Global {
        Arguments::try_parse_from(line.split(' ')).unwrap().global
    }

    #[tokio::test]
    async fn wait_returns_none_after_the_timeout() {
        let never = || std::future::pending::<anyhow::Result<()>>();
        assert_eq!(parse("trilith ping --timeout 1ms").wait(never()).await.unwrap(), None);
        let global = parse("trilith ping");
        assert_eq!(global.wait(async { Ok(7) }).await.unwrap(), Some(7));
        assert_eq!(global.call_timeout(), CALL_TIMEOUT);
    }
}
