//! The options of a table. Creation, changes, restores and the operator pass them on as one message, so only
//! this file lists them. The compiler finds an option that is missing here.

use crate::v1::history_settings::Keep;
use crate::v1::{HistorySettings, TableEntry, TableOptions, TableSettings, Transactions};

macro_rules! options {
    ($($field:ident: $name:literal,)*) => {
        impl TableOptions {
            /// The options that are set here, and differ from the present ones.
            #[must_use]
            pub fn changes_from(self, present: &Self) -> Self {
                Self { $($field: self.$field.filter(|value| Some(value) != present.$field.as_ref()),)* }
            }

            /// The options that are set, in words.
            pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
                [$(self.$field.as_ref().map(|_| $name),)*].into_iter().flatten()
            }
        }
    };
}

options! {
    default_ttl_ms: "default TTL",
    history: "history",
    values: "value constraint",
    touch_on_read_ms: "touch-on-read setting",
    max_bytes: "storage quota",
    max_rate: "rate quota",
    transactions: "rule for transactions",
}

impl TableOptions {
    /// The options of a table. All of them are set.
    pub fn of(table: &TableEntry) -> Self {
        let settings = table.settings.clone().unwrap_or_default();
        Self {
            default_ttl_ms: Some(table.default_ttl_ms),
            history: Some(settings.history.unwrap_or_default()),
            values: Some(settings.values.unwrap_or_default()),
            touch_on_read_ms: Some(settings.touch_on_read_ms),
            max_bytes: Some(settings.max_bytes),
            max_rate: Some(settings.max_rate),
            transactions: Some(table.transactions),
        }
    }

    /// The options that only set the keys of transactions.
    pub fn with_transactions(transactions: Transactions) -> Self {
        Self { transactions: Some(transactions.into()), ..Self::default() }
    }

    /// The default TTL and the settings of a table with these options. `transactions` is not among the
    /// settings, because partitions do not need it.
    pub fn applied_to(self, table: &TableEntry) -> (u64, TableSettings) {
        let Self { default_ttl_ms, history, values, touch_on_read_ms, max_bytes, max_rate, transactions: _ } =
            self.changes_from(&Self::of(table));
        let had = table.settings.clone().unwrap_or_default();
        let settings = TableSettings {
            history: history.or(had.history),
            values: values.or(had.values),
            touch_on_read_ms: touch_on_read_ms.unwrap_or(had.touch_on_read_ms),
            max_bytes: max_bytes.unwrap_or(had.max_bytes),
            max_rate: max_rate.unwrap_or(had.max_rate),
            ..had
        };
        (default_ttl_ms.unwrap_or(table.default_ttl_ms), settings)
    }
}

impl HistorySettings {
    pub const DEFAULT_KEEP_MS: u64 = 600_000;
    pub const DEFAULT_KEEP_BYTES: u64 = 64 << 20;

    /// The retention in milliseconds, and the size in each partition. None: there is no history.
    pub fn limits(&self) -> Option<(u64, u64)> {
        match self.keep() {
            Keep::Off => None,
            Keep::Default => Some((Self::DEFAULT_KEEP_MS, Self::DEFAULT_KEEP_BYTES)),
            Keep::Bounded => Some((self.keep_ms, self.keep_bytes)),
        }
    }
}
