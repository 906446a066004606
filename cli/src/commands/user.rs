//! `trilith user …`

use anyhow::ensure;
use argon2::{Argon2, PasswordHasher as _};
use clap::{Args, Subcommand, ValueEnum};
use proto::v1::credential::Kind;
use proto::v1::grant::Right;
use proto::v1::{
    Credential, CurrentUserRequest, DropUserRequest, Grant, Grants, Identities, ListUsersRequest,
    PutUserRequest, User,
};
use serde_json::{Value, json};
use trilith_client::{Admin, Error, secret};

use crate::arguments::Global;
use crate::columns::Columns;
use crate::exit::Exit;
use crate::output::{Output, note};
use crate::secret_input;

const EXAMPLES: &str = "\
Examples:
  trilith user create shop --grant orders=read,write --grant '*:public/=read'
  trilith user create ann --role admin --password
  trilith user create import --role writer --certificate spiffe://example.com/import
  trilith user list
  trilith user grant shop --role reader    # replaces all grants
  trilith user rotate shop                 # the previous secret stays valid
  trilith user rotate shop --revoke        # only the new secret is valid
  trilith user drop shop
  trilith user whoami";

/// The name of all tables in a grant.
const ALL_TABLES: &str = "*";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum UserCommand {
    /// List the users and their grants.
    #[command(after_help = EXAMPLES)]
    List,
    Create(Create),
    /// Replace the grants of a user.
    Grant(ReplaceGrants),
    Rotate(Rotate),
    /// Drop a user.
    Drop(UserArgument),
    /// Show the user of this command.
    #[command(after_help = EXAMPLES)]
    Whoami,
}

/// Create a user, and print its secret.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Create {
    /// The name of the user.
    name: String,
    #[command(flatten)]
    rights: Rights,
    /// The maximum number of operations per second on each node. 0: no limit.
    #[arg(long, value_name = "OPERATIONS")]
    max_rate: Option<u32>,
    /// Read a password from standard input instead of generating a secret.
    #[arg(long)]
    password: bool,
    /// A DNS name or URI in the certificate of the user, who then gets no generated secret.
    #[arg(long, value_name = "NAME")]
    certificate: Vec<String>,
}

/// Replace the grants of a user.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReplaceGrants {
    /// The name of the user.
    name: String,
    #[command(flatten)]
    rights: Rights,
    /// The maximum number of operations per second on each node. 0: no limit.
    #[arg(long, value_name = "OPERATIONS")]
    max_rate: Option<u32>,
    /// Replace the DNS names and URIs in certificates of the user.
    #[arg(long, value_name = "NAME")]
    certificate: Vec<String>,
}

/// Give a user a new secret, and print it.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Rotate {
    /// The name of the user.
    name: String,
    /// Revoke all earlier secrets. By default, the previous one stays valid, so that clients can
    /// change over.
    #[arg(long)]
    revoke: bool,
    /// Read a password from standard input instead of generating a secret.
    #[arg(long)]
    password: bool,
}

/// Drop a user.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct UserArgument {
    /// The name of the user.
    name: String,
}

/// What a user may do. A role and grants add up.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Rights {
    /// Rights on the whole cluster.
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// Rights on a table (`*`: all tables), or only on keys with a prefix. The rights are `read`,
    /// `write`, `alter` (create, change and drop the table) and `admin` (all rights).
    #[arg(long, value_name = "TABLE[:PREFIX]=RIGHTS", value_parser = parse_grant)]
    grant: Vec<Grant>,
}

/// A usual set of rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    /// Read all tables.
    Reader,
    /// Read and write all tables.
    Writer,
    /// Everything.
    Admin,
    /// Only the state and the metrics of the cluster, like every user.
    Metrics,
}

impl UserCommand {
    /// Whether the command reads a secret from standard input.
    pub fn reads_standard_input(&self) -> bool {
        matches!(
            self,
            Self::Create(Create { password: true, .. }) | Self::Rotate(Rotate { password: true, .. })
        )
    }

    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = global.connect().await?.admin();
        match self {
            Self::List => {
                let users = admin.list_users(ListUsersRequest {}).await?.users;
                out.show(
                    || user_columns(&users).to_string(),
                    || Value::Array(users.iter().map(user_json).collect()),
                )?;
            }
            Self::Create(Create { name, rights, max_rate, password, certificate }) => {
                let users = admin.list_users(ListUsersRequest {}).await?.users;
                ensure!(
                    users.iter().all(|user| user.name != name),
                    "the user {name:?} exists: `trilith user grant` and `trilith user rotate` change it"
                );
                let (credential, token) = match password || certificate.is_empty() {
                    true => new_credential(&name, password)
                        .map(|(credential, token)| (Some(credential), token))?,
                    false => (None, None),
                };
                let request = PutUserRequest {
                    name: name.clone(),
                    grants: Some(rights.grants()),
                    credential,
                    max_rate,
                    identities: identities(certificate),
                    ..PutUserRequest::default()
                };
                admin.put_user(request).await?;
                show_token(&name, token, out)?;
            }
            Self::Grant(ReplaceGrants { name, rights, max_rate, certificate }) => {
                if !exists(&admin, &name).await? {
                    return Ok(Exit::NotMet);
                }
                let grants = Some(rights.grants());
                let identities = identities(certificate);
                let request =
                    PutUserRequest { name, grants, max_rate, identities, ..PutUserRequest::default() };
                admin.put_user(request).await?;
            }
            Self::Rotate(Rotate { name, revoke, password }) => {
                if !exists(&admin, &name).await? {
                    return Ok(Exit::NotMet);
                }
                let (credential, token) = new_credential(&name, password)?;
                let request = PutUserRequest {
                    name: name.clone(),
                    credential: Some(credential),
                    revoke,
                    ..PutUserRequest::default()
                };
                admin.put_user(request).await?;
                show_token(&name, token, out)?;
            }
            Self::Drop(UserArgument { name }) => {
                admin.drop_user(DropUserRequest { name }).await?;
            }
            Self::Whoami => {
                let user = admin.current_user(CurrentUserRequest {}).await?.user.unwrap_or_default();
                if user.name.is_empty() {
                    note("no user: the connection is anonymous, or uses an admin socket");
                    return Ok(Exit::NotMet);
                }
                out.show(|| user_columns(std::slice::from_ref(&user)).to_string(), || user_json(&user))?;
            }
        }
        Ok(Exit::Done)
    }
}

impl Rights {
    fn grants(self) -> Grants {
        let rights = match self.role {
            Some(Role::Reader) => vec![Right::Read.into()],
            Some(Role::Writer) => vec![Right::Read.into(), Right::Write.into()],
            Some(Role::Admin) => vec![Right::Admin.into()],
            Some(Role::Metrics) | None => Vec::new(),
        };
        let role = (!rights.is_empty()).then(|| Grant { rights, ..Grant::default() });
        Grants { grants: role.into_iter().chain(self.grant).collect() }
    }
}

/// Parses `TABLE[:PREFIX]=RIGHTS`. A prefix can contain colons and equals signs.
fn parse_grant(text: &str) -> Result<Grant, String> {
    let (keys, rights) = text.rsplit_once('=').ok_or("use TABLE=RIGHTS or TABLE:PREFIX=RIGHTS")?;
    let (table, prefix) = keys.split_once(':').unwrap_or((keys, ""));
    if table.is_empty() {
        return Err(format!("the table is missing; {ALL_TABLES} means all tables"));
    }
    let right = |name: &str| {
        let right = Right::from_name(name);
        right.map(i32::from).ok_or_else(|| format!("{name:?} is no right: use read, write, alter or admin"))
    };
    let rights = rights.split(',').map(right).collect::<Result<_, _>>()?;
    let table = if table == ALL_TABLES { "" } else { table };
    Ok(Grant { table: table.to_owned(), prefix: prefix.to_owned().into(), rights })
}

/// The opposite of [`parse_grant`].
fn grant_text(grant: &Grant) -> String {
    let table = if grant.table.is_empty() { ALL_TABLES } else { &grant.table };
    let separator = if grant.prefix.is_empty() { "" } else { ":" };
    let rights: Vec<_> = grant.rights().map(|right| right.name()).collect();
    format!("{table}{separator}{}={}", String::from_utf8_lossy(&grant.prefix), rights.join(","))
}

async fn exists(admin: &Admin, name: &str) -> Result<bool, Error> {
    let users = admin.list_users(ListUsersRequest {}).await?.users;
    let exists = users.iter().any(|user| user.name == name);
    if !exists {
        note(format_args!("there is no user {name:?}: `trilith user list` lists them"));
    }
    Ok(exists)
}

/// The names in certificates of a user. None: unchanged.
fn identities(certificate: Vec<String>) -> Option<Identities> {
    let credential = |name| Credential { kind: Some(Kind::CertificateName(name)) };
    let identities: Vec<_> = certificate.into_iter().map(credential).collect();
    (!identities.is_empty()).then_some(Identities { identities })
}

/// The ServiceAccounts and names in certificates of a user.
fn identity_names(user: &User) -> Vec<&str> {
    let names = user.identities.iter().filter_map(|identity| match &identity.kind {
        Some(Kind::ServiceAccount(name) | Kind::CertificateName(name)) => Some(name.as_str()),
        _ => None,
    });
    names.collect()
}

/// Reads a password, or generates a token and returns it, too.
fn new_credential(name: &str, password: bool) -> anyhow::Result<(Credential, Option<String>)> {
    if password {
        let password = secret_input::read(&format!("New password of {name}: "))?;
        return Ok((password_credential(&password)?, None));
    }
    let token = secret::generate();
    Ok((secret::token_credential(&token), Some(token)))
}

/// Hashes a password here, so that the cluster never receives it to store it.
fn password_credential(password: &str) -> anyhow::Result<Credential> {
    // The cluster accepts only hashes of the default cost.
    let hash = Argon2::default().hash_password(password.as_bytes())?;
    Ok(Credential { kind: Some(Kind::PasswordArgon2id(hash.to_string())) })
}

fn show_token(name: &str, token: Option<String>, out: &mut Output) -> std::io::Result<()> {
    let Some(token) = token else { return Ok(()) };
    note(format_args!("the secret of {name}, which cannot be shown again:"));
    out.show(|| token.clone(), || json!({"user": name, "secret": token}))
}

fn user_columns(users: &[User]) -> Columns {
    let mut columns = Columns::new(["USER", "MAX RATE", "IDENTITIES", "GRANTS"]);
    for user in users {
        let grants: Vec<_> = user.grants.iter().map(grant_text).collect();
        let max_rate = if user.max_rate == 0 { "-".to_owned() } else { user.max_rate.to_string() };
        let identities = identity_names(user).join(" ");
        let identities = if identities.is_empty() { "-".to_owned() } else { identities };
        columns.row([user.name.clone(), max_rate, identities, grants.join(" ")]);
    }
    columns
}

fn user_json(user: &User) -> Value {
    let grants: Vec<_> = user.grants.iter().map(grant_text).collect();
    json!({
        "user": user.name, "maxRate": user.max_rate, "identities": identity_names(user), "grants": grants,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_are_parsed_and_shown_alike() {
        for (text, table, prefix, rights) in [
            ("orders=read", "orders", "", vec![Right::Read]),
            ("orders:a:b=c=read,write", "orders", "a:b=c", vec![Right::Read, Right::Write]),
            ("*:public/=alter", "", "public/", vec![Right::Alter]),
            ("*=admin", "", "", vec![Right::Admin]),
        ] {
            let grant = parse_grant(text).unwrap();
            assert_eq!((grant.table.as_str(), &grant.prefix[..]), (table, prefix.as_bytes()), "{text}");
            assert_eq!(grant.rights().collect::<Vec<_>>(), rights, "{text}");
            assert_eq!(grant_text(&grant), text);
        }
        for text in ["", "orders", "=read", ":a=read", "orders=", "orders=fly", "orders=read,"] {
            assert!(parse_grant(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_role_adds_to_the_grants() {
        let rights = |role| Rights { role: Some(role), grant: vec![parse_grant("orders=alter").unwrap()] };
        let texts = |role| rights(role).grants().grants.iter().map(grant_text).collect::<Vec<_>>();
        assert_eq!(texts(Role::Writer), ["*=read,write", "orders=alter"]);
        assert_eq!(texts(Role::Metrics), ["orders=alter"]);
    }

    #[test]
    fn passwords_are_hashed_with_a_salt() {
        let hash = || match password_credential("marked").unwrap().kind {
            Some(Kind::PasswordArgon2id(hash)) => hash,
            _ => panic!("no password"),
        };
        assert!(hash().starts_with("$argon2id$v=19$m=19456,t=2,p=1$") && hash() != hash());
    }
}
