//! All commands in the reply to `COMMAND`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::ensure;
use e2e::cluster::security::User;
use e2e::redis::{Connection, Reply};

use super::{Answer, Expectation, Level, covering};

/// Commands with their arguments, one on each line.
const RIGHTS: &[(Level, &str)] = &[
    (Level::Nothing, "auth unknown wrong\nquit\nreset"),
    (
        Level::Inspect,
        "acl whoami\nasking\nclient id\ncluster info\ncommand count\nconfig get maxmemory\nlatency latest\n\
         discard\necho x\nexec\nslowlog len\nhello 2\ninfo\nmulti\nping\npunsubscribe\nreadonly\nreadwrite\nrole\n\
         pubsub numpat\nselect 0\nsunsubscribe\ntime\nunsubscribe\nunwatch\nwait 0 0",
    ),
    (
        Level::Read,
        "dbsize\nkeys *\npsubscribe __keyspace@0__:*\nrandomkey\nscan 0\nssubscribe k\nsubscribe __keyspace@0__:k\n\
         memory usage k\nobject encoding k\nxinfo stream k\nxread streams k 0\nsintercard 1 k\nzdiff 1 k\nzinter 1 k\n\
         zintercard 1 k\nzunion 1 k\neval_ro return 1 k\nevalsha_ro 0 1 k\nevalsha 0 1 k\nscript flush",
    ),
    (
        Level::Write,
        "flushdb\npublish k 1\nspublish k 1\nmset k 1\nmsetnx k 1\nxgroup destroy k g\n\
         xreadgroup group g c streams k 0\nblmpop k 1 k left\nbzmpop k 1 k min\nlmpop 1 k left\nzmpop 1 k min\n\
         eval return(redis.call('set','k',1)) 0",
    ),
];

/// The commands that a node serves. Those that are not listed are commands on keys: they need the right that their
/// flags name, and get `k` as each argument.
pub(super) async fn expectations(
    address: SocketAddr,
    admin: &User,
) -> anyhow::Result<Vec<Expectation<String>>> {
    let mut connection = open(address, Some(admin)).await?;
    let mut served = BTreeMap::new();
    for command in connection.command(&["COMMAND"]).await?.array_items()? {
        let [name, Reply::Integer(arity), flags, ..] = &command.array_items()?[..] else { continue };
        let name = String::from_utf8_lossy(name.bytes()?).into_owned();
        let flags = flags.clone().array_items()?;
        let has = |flag: &str| flags.contains(&Reply::Simple(flag.to_owned()));
        let level = if has("write") { Some(Level::Write) } else { has("readonly").then_some(Level::Read) };
        let line = format!("{name}{}", " k".repeat(arity.unsigned_abs() as usize - 1));
        served.insert(name, level.map(|level| (level, line)));
    }
    covering(served.keys().cloned(), |name| {
        let listed = RIGHTS.iter().find_map(|(needs, lines)| {
            let line = lines.lines().find(|line| line.split(' ').next() == Some(name))?;
            Some((*needs, line.to_owned()))
        });
        listed.or_else(|| served.get(name)?.clone())
    })
}

/// Opens a connection, and authenticates.
pub async fn open(address: SocketAddr, caller: Option<&User>) -> anyhow::Result<Connection> {
    let mut connection = Connection::open(address).await?;
    if let Some(user) = caller {
        let reply = connection.command(&["AUTH", &user.name, &user.secret]).await?;
        ensure!(reply == Reply::Simple("OK".to_owned()), "AUTH returned {reply:?}");
    }
    Ok(connection)
}

/// Sends a command on a new connection.
pub(super) async fn send(
    address: SocketAddr,
    caller: Option<&User>,
    line: &impl AsRef<str>,
) -> anyhow::Result<Answer> {
    let words: Vec<_> = line.as_ref().split(' ').collect();
    Ok(match open(address, caller).await?.command(&words).await? {
        Reply::Error(error) if error.starts_with("NOAUTH ") => Answer::Unauthenticated,
        Reply::Error(error) if error.starts_with("NOPERM ") => Answer::PermissionDenied,
        _ => Answer::Served,
    })
}
