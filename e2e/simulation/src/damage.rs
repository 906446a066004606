//! Damaged and silently changed data. Each partition always keeps one good replica, and a disk is damaged at
//! most once: after the second time, a node no longer repairs it.

use std::fmt;

use bytes::Bytes;
use raft::Group;
use rand::RngExt as _;
use rand::rngs::StdRng;
use state_machine::engine::{Changes, StateEngine as _};
use state_machine::item::StoredItem;
use state_machine::keys::{self, KeyRange};
use storage::StateFile;

use crate::site::Site;
use crate::state_disk::all_keys;

/// What is damaged on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskDamage {
    /// A file of the state. The numbers select its first key, its size, and the unreadable key.
    File(FileKind, [u16; 3]),
    /// The state does not open after the next restart.
    Manifest,
    /// The log does not open after the next restart.
    Log,
}

/// How a damaged file can be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// While the database is open.
    Removable,
    /// Only with the whole state.
    Level0,
    /// After a restart, because a compaction has read it.
    Compacted,
}

/// What happens beside a silent change at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SilentChange {
    /// Nothing.
    Alone,
    /// Another node with a replica is down, so there is no majority.
    WithoutMajority,
    /// Another node loses its state as soon as the change is found.
    WithLostState,
}

impl fmt::Display for DiskDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File(FileKind::Removable, _) => "a damaged file",
            Self::File(FileKind::Level0, _) => "a damaged file in level 0",
            Self::File(FileKind::Compacted, _) => "a damaged file that a compaction reads",
            Self::Manifest => "a damaged manifest",
            Self::Log => "a damaged log",
        })
    }
}

impl DiskDamage {
    /// Any damage but that of the log.
    pub fn random_of_state(random: &mut StdRng) -> Self {
        match random.random_range(0..6) {
            0..=2 => Self::File(FileKind::Removable, random.random()),
            3 => Self::File(FileKind::Level0, random.random()),
            4 => Self::File(FileKind::Compacted, random.random()),
            _ => Self::Manifest,
        }
    }

    /// Whether the node notices it only after a restart.
    pub fn needs_restart(self) -> bool {
        matches!(self, Self::Manifest | Self::Log)
    }

    /// Damages the disk of a node.
    pub fn apply(self, site: &Site) -> anyhow::Result<()> {
        site.may_have_damage.set(true);
        let state = site.disk.state();
        match self {
            Self::Manifest => state.damage_manifest(),
            Self::Log => site.disk.damage_log(),
            Self::File(kind, [first, size, unreadable]) => {
                let keys: Vec<Bytes> = state.contents(&all_keys())?.into_iter().map(|(key, _)| key).collect();
                let rest = keys.get(usize::from(first) % keys.len().max(1)..).unwrap_or_default();
                let held = rest.get(..=usize::from(size) % (rest.len() / 2 + 1)).unwrap_or(rest);
                let block = held.get(usize::from(unreadable) % held.len().max(1));
                let (Some(start), Some(end), Some(block)) = (held.first(), held.last(), block) else {
                    return Ok(());
                };
                let keys = KeyRange { start: start.clone(), end: end.clone() };
                let file = StateFile { number: 1, bytes: 1, keys, is_removable: kind != FileKind::Level0 };
                let block = KeyRange { start: block.clone(), end: [&block[..], &[0]].concat().into() };
                state.damage_file(file, block, kind == FileKind::Compacted);
            }
        }
        Ok(())
    }
}

/// Changes an item of a replica without breaking a checksum. False if it has none without a TTL: an item
/// that expires takes the difference with it.
pub fn change_silently(site: &Site, group: &Group) -> anyhow::Result<bool> {
    let state = site.disk.state();
    let data = group.applied().ranges().pop().filter(|_| group.applied().descriptor().is_some());
    let contents = data.map(|data| state.contents(&data)).transpose()?.unwrap_or_default();
    let has_no_ttl = |value: &[u8]| matches!(StoredItem::decode_head(value), Ok((_, 0)));
    let Some((key, value)) =
        contents.into_iter().find(|(key, value)| keys::is_item(key) && has_no_ttl(value))
    else {
        return Ok(false);
    };
    let mut changes = Changes::default();
    changes.put(key, [&value[..], b" "].concat().into());
    state.memory.write(changes)?;
    state.memory.flush()?;
    site.may_have_damage.set(true);
    Ok(true)
}
