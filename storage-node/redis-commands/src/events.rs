//! The classes of keyspace events, as in the setting `notify-keyspace-events` of Redis.

use std::fmt;
use std::str::FromStr;

/// The flags in the order of their bits. `A` stands for those before `K`.
const FLAGS: &str = "g$lshzxetdKE";
const ALL_CLASSES: u16 = (1 << 10) - 1;

/// Classes of events, and the kinds of channels that get them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventFlags(u16);

impl EventFlags {
    pub fn has(self, flag: char) -> bool {
        FLAGS.find(flag).is_some_and(|bit| self.0 & (1 << bit) != 0)
    }

    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether the class of an event is enabled.
    pub fn includes(self, event: &str) -> bool {
        self.has(match event {
            "expired" => 'x',
            "del" | "expire" | "persist" | "rename_from" | "rename_to" | "copy_to" | "restore" => 'g',
            "set" | "setbit" | "setrange" | "append" | "incrby" | "incrbyfloat" | "pfadd" => '$',
            "rpush" | "rpop" | "sortstore" => 'l',
            _ if event.starts_with('x') => 't',
            // The events of lists, sets, hashes and sorted sets begin with their flag.
            _ => event.chars().next().unwrap_or_default(),
        })
    }
}

impl FromStr for EventFlags {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.chars().try_fold(Self(0), |flags, flag| match FLAGS.find(flag) {
            Some(bit) => Ok(Self(flags.0 | (1 << bit))),
            None if flag == 'A' => Ok(Self(flags.0 | ALL_CLASSES)),
            None => Err(format!("the event class {flag:?} is not supported: use 'A{FLAGS}'")),
        })
    }
}

impl fmt::Display for EventFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.contains(Self(ALL_CLASSES)) {
            f.write_str("A")?;
            rest.0 &= !ALL_CLASSES;
        }
        FLAGS.chars().filter(|flag| rest.has(*flag)).try_for_each(|flag| write!(f, "{flag}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_the_notation_of_redis() {
        for (given, shown) in [("KA", "AK"), ("Ex", "xE"), ("gKE", "gKE"), ("$lshzxeKE", "$lshzxeKE")] {
            assert_eq!(given.parse::<EventFlags>().unwrap().to_string(), shown);
        }
        assert!("Em".parse::<EventFlags>().is_err());
    }

    #[test]
    fn each_event_has_one_class() {
        let events = ["restore", "setbit", "rpush", "sadd", "hdel", "zincr", "expired", "xadd"];
        for (flag, expected) in "g$lshzxt".chars().zip(events) {
            let flags: EventFlags = flag.to_string().parse().unwrap();
            assert!(events.into_iter().filter(|event| flags.includes(event)).eq([expected]), "{flag}");
        }
    }
}
