//! The keyspace events of writes. A write has them only if they do not follow from its kind.

use std::collections::HashMap;

use bytes::Bytes;
use internal::item_write::Kind;

/// The events that the current unit has announced for the next write of each key.
#[derive(Debug, Default)]
pub(in super::super) struct PendingEvents(HashMap<Bytes, String>);

impl PendingEvents {
    pub(crate) fn add(&mut self, key: &Bytes, events: &str) {
        append(self.0.entry(key.clone()).or_default(), events);
    }

    /// The events of a write. If it replaces an item that has expired, no other write reports that.
    pub(super) fn take(&mut self, key: &Bytes, kind: Kind, replaces_expired: bool) -> Option<String> {
        if matches!(kind, Kind::Touch | Kind::Expire) {
            return None;
        }
        let events = self.0.remove(key);
        if replaces_expired { Some(joined((Kind::Expire, None), (kind, events))) } else { events }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The events of two writes that become one.
pub(super) fn joined(earlier: (Kind, Option<String>), later: (Kind, Option<String>)) -> String {
    let [mut events, more] =
        [earlier, later].map(|(kind, events)| events.unwrap_or_else(|| implied(kind).into()));
    append(&mut events, &more);
    events
}

fn implied(kind: Kind) -> &'static str {
    match kind {
        Kind::Put | Kind::Renew => "set",
        Kind::Delete => "del",
        Kind::Expire => "expired",
        Kind::Touch => "",
    }
}

fn append(events: &mut String, more: &str) {
    if !events.is_empty() && !more.is_empty() {
        events.push(' ');
    }
    events.push_str(more);
}
