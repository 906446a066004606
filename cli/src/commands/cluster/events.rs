//! `trilith cluster events`

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use proto::v1::cluster_event::Kind;
use proto::v1::{ClusterEvent, ListEventsRequest, StatusSource};
use units::{milliseconds, show_ms};

use super::status_or_local_view;
use crate::arguments::Global;
use crate::columns::{Columns, bad};
use crate::duration::{now_ms, parse_duration};
use crate::exit::Exit;
use crate::output::Output;

/// Show what happened to the cluster, newest first.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith cluster events
  trilith cluster events --since 1h --kind node --kind election

The cluster keeps the last 200 events of each kind: node, election, disk, operations, drain, move,
split, index, table, setting, user, backup and cluster. Times are in UTC.

Without a metadata leader, this shows the events that one node knows, and exits with status 1.")]
pub struct Events {
    /// Show only events of this kind. It can be repeated.
    #[arg(long, value_name = "KIND", value_parser = parse_kind)]
    kind: Vec<Kind>,
    /// Show only events of this last period, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
    /// The maximum number of events. 0: all
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

impl Events {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let (admin, status, exit) = status_or_local_view(global).await?;
        let source = if status.local { StatusSource::AskedNode } else { StatusSource::MetadataLeader };
        let request = ListEventsRequest {
            kinds: self.kind.into_iter().map(i32::from).collect(),
            after_ms: self.since.map_or(0, |since| now_ms().saturating_sub(milliseconds(since))),
            limit: self.limit,
            source: source.into(),
        };
        let listed = admin.list_events(request).await?;
        out.show(|| event_text(&listed.events), || views::EventsView::from(listed.clone()))?;
        Ok(exit)
    }
}

fn parse_kind(text: &str) -> Result<Kind, String> {
    let kind = Kind::from_name(text).filter(|kind| *kind != Kind::Unknown);
    kind.ok_or_else(|| format!("there is no kind {text:?}: `trilith cluster events --help` lists all kinds"))
}

fn event_text(events: &[ClusterEvent]) -> String {
    if events.is_empty() {
        return "no events".to_owned();
    }
    let mut columns = Columns::new(["TIME", "LASTED", "KIND", "EVENT"]);
    for event in events {
        let lasted = match event.ended_ms.saturating_sub(event.began_ms) / 1000 {
            _ if event.ended_ms == 0 => bad("continues"),
            0 => String::new(),
            // This includes the pauses between the repetitions.
            seconds if event.count > 1 && event.kind() != Kind::Drain => {
                format!("within {}", show_ms(seconds * 1000))
            }
            seconds => show_ms(seconds * 1000),
        };
        let unit = if event.kind() == Kind::Drain { "moves" } else { "times" };
        let count = if event.count > 1 { format!(" ({} {unit})", event.count) } else { String::new() };
        let observer = match event.observed_by.as_str() {
            "" => String::new(),
            node => format!(" (observed by {node})"),
        };
        let message = format!("{}{count}{observer}", event.message);
        columns.row([show_time(event.began_ms), lasted, kind_name(event), message]);
    }
    columns.to_string()
}

/// Formats a time in UTC, to the second.
pub(super) fn show_time(at_ms: u64) -> String {
    let at = i64::try_from(at_ms).ok().and_then(|at_ms| Timestamp::from_millisecond(at_ms).ok());
    at.map_or_default(|at| at.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

fn kind_name(event: &ClusterEvent) -> String {
    event.kind().name()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_shown_with_their_time_duration_and_count() {
        let lost = ClusterEvent {
            kind: Kind::Node.into(),
            message: "node-2 is unreachable".to_owned(),
            began_ms: 1_798_009_241_000,
            ended_ms: 1_798_009_266_500,
            count: 1,
            observed_by: "node-1".to_owned(),
            ..ClusterEvent::default()
        };
        let drain = ClusterEvent {
            kind: Kind::Drain.into(),
            message: "node-4 is being drained".to_owned(),
            ended_ms: 0,
            count: 84,
            observed_by: String::new(),
            ..lost.clone()
        };
        let changed = ClusterEvent {
            kind: Kind::Table.into(),
            message: "table orders was changed".to_owned(),
            count: 2,
            observed_by: String::new(),
            ..lost.clone()
        };
        let shown = anstream::adapter::strip_str(&event_text(&[drain, lost, changed])).to_string();
        let expected = "\
TIME                 LASTED      KIND   EVENT
2026-12-23 07:00:41  continues   drain  node-4 is being drained (84 moves)
2026-12-23 07:00:41  25s         node   node-2 is unreachable (observed by node-1)
2026-12-23 07:00:41  within 25s  table  table orders was changed (2 times)";
        assert_eq!(shown.trim_end(), expected);
    }

    #[test]
    fn an_unknown_kind_is_rejected() {
        assert_eq!(parse_kind("node"), Ok(Kind::Node));
        assert!(parse_kind("unknown").is_err() && parse_kind("nodes").is_err());
    }
}
