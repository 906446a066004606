//! `trilith login` and `trilith logout`

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use proto::v1::CurrentUserRequest;
use serde_json::json;

use crate::arguments::Global;
use crate::contexts::{Context, Contexts};
use crate::exit::{Exit, UsageError};
use crate::output::{Output, note};
use crate::secret_input;

const EXAMPLES: &str = "\
Examples:
  trilith login db-0:7400 db-1:7400 --ca ca.crt --user ann
  trilith login db-0:7400 --ca ca.crt --user ann --context production < secret
  trilith login db-0:7400 --ca ca.crt --cert tls.crt --key tls.key
  trilith status --context production
  trilith logout --context production

The secret is read from standard input. It is stored in ~/.config/trilith/contexts.yaml, which
only you can read. TRILITH_CONTEXTS names another file.";

/// The name of a context without --context.
const DEFAULT_CONTEXT: &str = "default";

/// Log in to a cluster. Later commands use it, too.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Login {
    /// Nodes of the cluster.
    #[arg(required = true, value_name = "HOST:PORT")]
    nodes: Vec<String>,
    /// The certificate authorities of the cluster, as a PEM file. Without it, connections are plain,
    /// which nodes accept only from their own machine.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The name of the user [default: that of this machine]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The certificate of the user, as a PEM file. Then no secret is needed.
    #[arg(long, value_name = "FILE", requires_all = ["ca", "key"], conflicts_with = "user")]
    cert: Option<PathBuf>,
    /// The private key of the certificate, as a PEM file.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

/// Delete the secret of a cluster from this machine.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Logout {}

impl Login {
    /// Checks the secret, and saves the context.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        trilith_client::Client::check_no_secret(&self.nodes)?;
        let path = Contexts::path()?;
        let mut contexts = Contexts::load(&path)?;
        let canonical =
            |file: PathBuf| file.canonicalize().with_context(|| format!("cannot read {}", file.display()));
        let ca = self.ca.map(canonical).transpose()?;
        let cert = self.cert.map(canonical).transpose()?;
        let key = self.key.map(canonical).transpose()?;
        if ca.is_none()
            && let Some(remote) = self.nodes.iter().find(|node| !is_on_this_machine(node))
        {
            let message = format!("a secret is sent to {remote} only over TLS: use --ca FILE");
            return Err(UsageError(message).into());
        }
        let (user, secret) = if cert.is_some() {
            (String::new(), String::new())
        } else {
            let user = self.user.or_else(|| std::env::var("USER").ok()).filter(|user| !user.is_empty());
            let user = user.ok_or_else(|| UsageError("--user is missing".to_owned()))?;
            let secret = secret_input::read(&format!("Secret of {user}: "))?;
            (user, secret)
        };
        let mut context = Context { endpoints: self.nodes, ca, user, secret, cert, key };
        let name = global.context.clone().unwrap_or_else(|| DEFAULT_CONTEXT.to_owned());

        let mut selected = Global { endpoint: Vec::new(), session: None, ..global.clone() };
        selected.use_context(&name, &context);
        let response = selected.connect().await?.admin().current_user(CurrentUserRequest {}).await?;
        let authenticated = response.user.unwrap_or_default().name;
        if context.cert.is_some() {
            let message = "the certificate belongs to no user: use `trilith user grant --certificate`";
            ensure!(!authenticated.is_empty(), message);
            context.user.clone_from(&authenticated);
        }
        ensure!(authenticated == context.user, "the cluster did not authenticate {:?}", context.user);

        let user = context.user.clone();
        contexts.contexts.insert(name.clone(), context);
        contexts.current = Some(name.clone());
        contexts.save(&path)?;
        out.show(
            || format!("logged in as {user}: commands now use the context {name}"),
            || json!({"context": name, "user": user}),
        )?;
        Ok(Exit::Done)
    }
}

impl Logout {
    /// Deletes the context.
    pub fn run(global: &Global) -> anyhow::Result<Exit> {
        let path = Contexts::path()?;
        let mut contexts = Contexts::load(&path)?;
        let Some(name) = contexts.select(global.context.as_deref())?.map(|(name, _)| name.to_owned()) else {
            note("not logged in");
            return Ok(Exit::NotMet);
        };
        contexts.contexts.remove(&name);
        contexts.current = contexts.current.filter(|current| *current != name);
        contexts.save(&path)?;
        note(format_args!(
            "deleted the context {name}; `trilith user rotate --revoke` makes its secret invalid"
        ));
        Ok(Exit::Done)
    }
}

fn is_on_this_machine(node: &str) -> bool {
    node.starts_with("localhost:") || node.parse().is_ok_and(|node: SocketAddr| node.ip().is_loopback())
}
