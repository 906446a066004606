//! CONFIG: some settings of the cluster, under their names in Redis.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use proto::v1::{ChangeSettingsRequest, SettingUpdate};
use redis_commands::arguments::{is, quoted, rest};
use redis_commands::events::EventFlags;
use redis_commands::{Reply, glob};
use runtime::observability::slow::MAX_RECENT;
use runtime::security::access::Action;

use super::RespServer;
use super::command_batch::OPERATION_TIMEOUT;
use super::errors::CommandError;

const EVENTS: &str = "notify-keyspace-events";
/// How often CONFIG SET checks whether this node has received the change.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) async fn execute(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    match rest(words, 1) {
        [subcommand, ..] if is(subcommand, "GET") => get(server, words).await,
        [_, name, flags] if is(name, EVENTS) => {
            let invalid = |why| {
                CommandError::new(format!(
                    "CONFIG SET failed (possibly related to argument '{EVENTS}') - {why}"
                ))
            };
            set_events(server, quoted(flags).parse().map_err(invalid)?).await.map(|()| Reply::OK)
        }
        _ => Err(CommandError::new(format!("CONFIG can change only {EVENTS}: use `trilith config set`"))),
    }
}

/// The keyspace notifications that subscribers get.
pub(crate) fn enabled_events(server: &RespServer) -> EventFlags {
    server.operations.node().settings.live.get().notify_keyspace_events.unwrap_or_default()
}

/// Applications do this at each start. One that cannot change the setting succeeds if its events are enabled.
async fn set_events(server: &RespServer, flags: EventFlags) -> Result<(), CommandError> {
    let enabled = enabled_events(server);
    if enabled == flags || enabled.contains(flags) && !server.permits(Action::Administer) {
        return Ok(());
    }
    let value = if flags == EventFlags::default() { "off".to_owned() } else { flags.to_string() };
    let change = ChangeSettingsRequest {
        settings: vec![SettingUpdate { name: "notify_keyspace_events".to_owned(), value: Some(value) }],
        by: "CONFIG SET".to_owned(),
        ..ChangeSettingsRequest::default()
    };
    let context = server.operations.context(OPERATION_TIMEOUT);
    let changed = server.operations.admin(&context, change).await;
    while changed.is_ok() && enabled_events(server) == enabled && !context.remaining().is_zero() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match changed {
        Err(failure) if failure.is_transient() || failure.is_unknown() => Err(failure.into()),
        // A KVCluster or a flag of the node may determine the setting.
        _ if enabled_events(server).contains(flags) => Ok(()),
        Ok(_) => Err(CommandError::new(
            "this node has another value of notify_keyspace_events: see `trilith config`",
        )),
        Err(failure) => Err(failure.into()),
    }
}

async fn get(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    let config = server.operations.node().settings.live.get();
    let settings = [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("bind", server.listen_address.clone()),
        ("cluster-enabled", if server.redirects() { "yes" } else { "no" }.to_owned()),
        ("databases", placement::TableName::DATABASES.to_string()),
        ("maxclients", config.max_connections.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        (EVENTS, enabled_events(server).to_string()),
        ("proto-max-bulk-len", config.max_value_bytes.to_string()),
        ("save", String::new()),
        (
            "slowlog-log-slower-than",
            config.slow_operation.map_or("-1".to_owned(), |time| time.as_micros().to_string()),
        ),
        ("slowlog-max-len", MAX_RECENT.to_string()),
        ("timeout", config.connection_idle_timeout.as_secs().to_string()),
    ];
    let pacer = &server.operations.node().pacer;
    let mut names = BTreeSet::new();
    for pattern in words.iter().skip(2) {
        let pattern = glob::Pattern::parse(pattern.to_ascii_lowercase().into())?;
        for (name, _) in &settings {
            if pacer.matches(&pattern, name.as_bytes()).await {
                names.insert(*name);
            }
        }
    }
    let requested = settings.into_iter().filter(|(name, _)| names.contains(name));
    Ok(Reply::Map(requested.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect()))
}
