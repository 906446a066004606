//! The client of a cluster. The module of each other handle adds the method that creates it.

use std::sync::Arc;
use std::time::Duration;

use crate::channels::socket_path;
use crate::core::Core;
use crate::error::{ConnectErrorKind, Error};
use crate::map_watcher::MapWatcher;
use crate::options::{Options, variable};
use crate::probe::ProbeError;
use crate::route::Address;
use crate::sequence::Sequences;

/// The gRPC listener of a node on this machine.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:7400";

/// A client of one cluster. Clones are cheap. They share the connections, the partition map and the
/// sequence numbers of writes. One client per process is enough.
///
/// Two processes must not use the same client: after a fork, create the client in the child. If a
/// process continues in several machines that were restored from one snapshot, call
/// [`Client::with_own_sequence`] in each of them. Otherwise writes are rejected with
/// [`Error::SequenceReused`].
#[derive(Debug, Clone)]
pub struct Client {
    core: Arc<Core>,
    sequences: Sequences,
    deadline: Duration,
    _map_watcher: Option<Arc<MapWatcher>>,
}

impl Client {
    /// Connects to the cluster of these endpoints (`host:port`). They are tried in turn, and one of
    /// them must accept a connection. The client learns the other nodes from it.
    ///
    /// The endpoint `unix:DATA/admin.sock` is the admin socket of a node on this machine. Then the
    /// client uses only the given endpoints.
    pub async fn connect(endpoints: Vec<String>, options: Options) -> Result<Self, Error> {
        let core = Self::core(endpoints, options)?;
        let mut last_error = (ConnectErrorKind::Other, "no endpoint was given".to_owned());
        let mut not_grpc = None;
        for endpoint in core.endpoints() {
            match core.channels.try_connect(endpoint).await {
                Ok(()) => return Ok(Self::start(core)),
                Err(ProbeError::NotGrpc) => not_grpc = Some(endpoint.to_string()),
                Err(ProbeError::Unreachable(kind, why)) => last_error = (kind, why),
            }
            // The first calls use other nodes.
            drop(core.channels.get(endpoint));
            core.channels.suspect(endpoint);
        }
        if let Some(endpoint) = not_grpc {
            return Err(Error::NotGrpc { endpoint });
        }
        let endpoints: Vec<&str> = core.endpoints().iter().map(AsRef::as_ref).collect();
        let (kind, why) = last_error;
        Err(Error::Unreachable { endpoints: endpoints.join(", "), kind, why })
    }

    /// Connects to the nodes in `TRILITH_ENDPOINT`, separated by commas, or else to `127.0.0.1:7400`.
    /// The options are those of [`Options::from_env`].
    pub async fn from_env() -> Result<Self, Error> {
        let endpoints = variable("TRILITH_ENDPOINT").unwrap_or_else(|| DEFAULT_ENDPOINT.into());
        let endpoints =
            endpoints.to_string_lossy().split(',').map(|endpoint| endpoint.trim().to_owned()).collect();
        Self::connect(endpoints, Options::from_env()?).await
    }

    /// Creates a client without connecting. The first calls open the connections and wait for a
    /// node until their deadline. Must be called inside a Tokio runtime.
    pub fn connect_lazy(endpoints: Vec<String>, options: Options) -> Result<Self, Error> {
        Self::core(endpoints, options).map(Self::start)
    }

    /// The same client with its own sequence numbers.
    #[must_use]
    pub fn with_own_sequence(&self) -> Self {
        Self { sequences: Sequences::new_client(), ..self.clone() }
    }

    /// The same client with another deadline for each call.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Rejects endpoints that may contain a secret. Errors and logs can then show all others. A password
    /// with a comma spans several endpoints, so this check comes before that of any single one.
    pub fn check_no_secret(endpoints: &[String]) -> Result<(), Error> {
        if endpoints.iter().any(|endpoint| socket_path(endpoint).is_none() && endpoint.contains(['@', '?'])) {
            let why = "it must not have a user, a password or options".to_owned();
            return Err(Error::BadEndpoint { endpoint: proto::redact::HIDDEN.to_owned(), why });
        }
        Ok(())
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    pub(crate) fn sequences(&self) -> &Sequences {
        &self.sequences
    }

    pub(crate) fn shared(&self) -> &Arc<Core> {
        &self.core
    }

    fn core(endpoints: Vec<String>, mut options: Options) -> Result<Arc<Core>, Error> {
        Self::check_no_secret(&endpoints)?;
        let uses_socket = endpoints.iter().any(|endpoint| socket_path(endpoint).is_some());
        options.watch_map &= !uses_socket && !options.is_local_only();
        let endpoints = endpoints.into_iter().map(Address::from).collect();
        let core = Core::new(endpoints, options);
        core.endpoints().iter().try_for_each(|endpoint| core.channels.check(endpoint))?;
        Ok(Arc::new(core))
    }

    fn start(core: Arc<Core>) -> Self {
        let map_watcher = core.options.watch_map.then(|| Arc::new(MapWatcher::start(&core)));
        let deadline = core.options.deadline;
        Self { core, sequences: Sequences::new_client(), deadline, _map_watcher: map_watcher }
    }
}
