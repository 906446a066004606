//! The layouts of what an import skips: records between the keys, and the values of keys that it leaves out or
//! has imported before.

use self::Part::{Array, Bytes, Module, Numbers, Repeated, Score, Text};

/// A part of a value or record.
#[derive(Debug)]
pub enum Part {
    /// As many numbers, encoded like lengths.
    Numbers(u64),
    /// A string.
    Text,
    /// A number of bytes.
    Bytes(u64),
    /// A score as text, as in old sorted sets.
    Score,
    /// A length, and as many times these parts.
    Repeated(&'static [Part]),
    /// The data of a module, whose parts have type codes.
    Module,
    Array,
}

/// Without their TTLs, the fields of such a hash would stay forever. So it is not imported.
const FIELD_TTLS: &str = "hash with field TTLs";
/// The entries of a stream, in blocks.
const ENTRIES: Part = Repeated(&[Text, Text]);
/// The entries of a consumer group that are not acknowledged: id, time and number of deliveries.
const PENDING: Part = Repeated(&[Bytes(24), Numbers(1)]);
/// The ids of some of these entries.
const PENDING_IDS: Part = Repeated(&[Bytes(16)]);
/// Consumers with their names, and when they were last seen.
const SEEN_CONSUMERS: Part = Repeated(&[Text, Bytes(8), PENDING_IDS]);
/// Also when they were last active.
const CONSUMERS: Part = Repeated(&[Text, Bytes(16), PENDING_IDS]);
/// Consumer groups.
const GROUPS: Part = Repeated(&[Text, Numbers(3), PENDING, CONSUMERS]);
/// Consumer groups, and the entries that their consumers have rejected.
const REJECTING_GROUPS: Part = Repeated(&[Text, Numbers(3), PENDING, CONSUMERS, PENDING_IDS]);
/// Producers with their names, and the entries that they have written.
pub(crate) const PRODUCERS: Part = Repeated(&[Text, Repeated(&[Text, Numbers(2)])]);

/// The layout of a record that has no effect on an import.
pub fn record_layout(code: u8) -> Option<&'static [Part]> {
    let parts: &[Part] = match code {
        // The number of keys in a slot.
        244 => &[Numbers(3)],
        // For the eviction of keys: the idle time, and the frequency of use.
        248 => &[Numbers(1)],
        249 => &[Bytes(1)],
        // Information about the file.
        250 => &[Text, Text],
        // The number of keys in a database.
        251 => &[Numbers(2)],
        _ => return None,
    };
    Some(parts)
}

/// The name of a value type, and its layout. Redis and
/// Valkey use the numbers from 22 on for different types.
pub fn value_layout(value_type: u8, is_valkey: bool) -> Option<(&'static str, &'static [Part])> {
    let layout: (&str, &[Part]) = match (value_type, is_valkey) {
        (0, _) => ("string", &[Text]),
        (1 | 14, _) => ("list", &[Repeated(&[Text])]),
        (10, _) => ("list", &[Text]),
        (18, _) => ("list", &[Repeated(&[Numbers(1), Text])]),
        (2, _) => ("set", &[Repeated(&[Text])]),
        (11 | 20, _) => ("set", &[Text]),
        (3, _) => ("zset", &[Repeated(&[Text, Score])]),
        (5, _) => ("zset", &[Repeated(&[Text, Bytes(8)])]),
        (12 | 17, _) => ("zset", &[Text]),
        (4, _) => ("hash", &[Repeated(&[Text, Text])]),
        (13 | 16, _) => ("hash", &[Text]),
        (9, _) => ("hash in the encoding of Redis 2.4", &[Text]),
        (22, true) => (FIELD_TTLS, &[Repeated(&[Text, Text, Bytes(8)])]),
        (24, false) => (FIELD_TTLS, &[Bytes(8), Repeated(&[Numbers(1), Text, Text])]),
        (25, false) => (FIELD_TTLS, &[Bytes(8), Text]),
        (28, false) => ("array", &[Array]),
        (7, _) => ("module", &[Module]),
        (15, _) => ("stream", &[ENTRIES, Numbers(3), Repeated(&[Text, Numbers(2), PENDING, SEEN_CONSUMERS])]),
        (19, _) => ("stream", &[ENTRIES, Numbers(8), Repeated(&[Text, Numbers(3), PENDING, SEEN_CONSUMERS])]),
        (21, _) => ("stream", &[ENTRIES, Numbers(8), GROUPS]),
        (26, false) => ("stream", &[ENTRIES, Numbers(8), GROUPS, Numbers(2), PRODUCERS, Numbers(2)]),
        (27, false) => {
            ("stream", &[ENTRIES, Numbers(8), REJECTING_GROUPS, Numbers(2), PRODUCERS, Numbers(2)])
        }
        _ => return None,
    };
    Some(layout)
}
