//! Conversions and accessors of the generated messages.

use std::sync::LazyLock;

use proto::admin::{AdminCall, Effect, Permission};
use proto::v1::event::Kind;
use proto::v1::{Event, Item, TableSettings};

use crate::{ChannelMessage, MetaCommand, PartitionSettings, RecordEvents, meta_command};

const SHARD_PUBLISH: &str = "spublish";

impl ChannelMessage {
    /// The event for a node that watches messages: the channel is its key, and the payload is its value.
    pub fn into_event(self, position: Event) -> Event {
        Event {
            key: self.channel,
            item: Some(Item { value: self.payload, ..Item::default() }),
            redis_events: self.is_shard.then(|| SHARD_PUBLISH.to_owned()),
            ..position
        }
    }

    /// The reverse of [`Self::into_event`]. None: the event is a change.
    pub fn from_event(event: Event) -> Option<Self> {
        let is_message = event.kind() == Kind::Unspecified;
        let is_shard = event.redis_events.is_some();
        is_message.then_some(Self { channel: event.key, payload: event.item?.value, is_shard })
    }
}

impl PartitionSettings {
    /// The settings of the table.
    pub fn table(&self) -> &TableSettings {
        static DEFAULT: LazyLock<TableSettings> = LazyLock::new(TableSettings::default);
        self.table.as_ref().unwrap_or(&DEFAULT)
    }
}

impl From<TableSettings> for PartitionSettings {
    fn from(table: TableSettings) -> Self {
        Self { table: Some(table), ..Self::default() }
    }
}

impl From<meta_command::Command> for MetaCommand {
    fn from(command: meta_command::Command) -> Self {
        Self { command: Some(command) }
    }
}

/// Only nodes send it, so it is not part of the service.
impl AdminCall for RecordEvents {
    type Response = ();
    const NAME: &'static str = "RecordEvents";

    fn rule(&self) -> (Permission<'_>, Effect) {
        (Permission::Administer, Effect::Idempotent("cluster".to_owned()))
    }
}
