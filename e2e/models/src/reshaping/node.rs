//! The state of both groups on a node, and how commands change it. The commands correspond to
//! `split`, `freeze`, `thaw` and `absorb` in `storage-node/state-machine/src/partition/`.

use super::{Command, Part, Reshaping, Rule};

/// The state of a node. Both groups share one database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Node {
    applied: usize,
    epoch: u8,
    /// Whether the lower group also owns the upper half.
    is_whole: bool,
    /// The replica of the upper group.
    pub upper: Upper,
    /// The value of the key, independent of its owner.
    pub value: u8,
    /// Whether a command or a replica requires local state that is missing. A real node would stop.
    pub is_missing_state: bool,
}

/// The replica of the upper group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Upper {
    /// The node has not applied the split.
    None,
    /// The replica has state.
    Some {
        /// Whether the replica is recorded and running.
        runs: bool,
        /// The number of applied entries.
        applied: usize,
        epoch: u8,
        frozen: bool,
    },
    /// The replica was destroyed.
    Gone,
}

impl Default for Node {
    fn default() -> Self {
        Self { applied: 0, epoch: 1, is_whole: true, upper: Upper::None, value: 0, is_missing_state: false }
    }
}

impl Node {
    /// Whether a group owns the key on this node (`Descriptor::bucket_of`).
    pub fn owns(&self, part: Part) -> bool {
        match part {
            Part::Lower => self.is_whole,
            Part::Upper => matches!(self.upper, Upper::Some { runs: true, frozen: false, .. }),
        }
    }

    /// The number of applied entries of a group, if its replica is running.
    pub fn applied(&self, part: Part) -> Option<usize> {
        match (part, self.upper) {
            (Part::Lower, _) => Some(self.applied),
            (Part::Upper, Upper::Some { runs: true, applied, .. }) => Some(applied),
            _ => None,
        }
    }

    /// The epoch of a group on this node.
    pub fn epoch(&self, part: Part) -> u8 {
        match (part, self.upper) {
            (Part::Lower, _) => self.epoch,
            (Part::Upper, Upper::Some { epoch, .. }) => epoch,
            (Part::Upper, Upper::None | Upper::Gone) => 0,
        }
    }

    /// Whether the upper group is frozen on this node.
    pub fn is_frozen(&self) -> bool {
        matches!(self.upper, Upper::Some { frozen: true, .. })
    }

    /// Adjusts the number of applied entries after the log was compacted.
    pub fn forget(&mut self, part: Part, entries: usize) {
        match (part, &mut self.upper) {
            (Part::Lower, _) => self.applied -= entries,
            (Part::Upper, Upper::Some { applied, .. }) => *applied -= entries.min(*applied),
            _ => {}
        }
    }

    /// Records and starts the replica of the upper group.
    pub fn adopt(&mut self) {
        if let Upper::Some { runs, .. } = &mut self.upper {
            *runs = true;
        }
    }

    /// The state after a crash. `self` is the state on disk. The set of replicas is never lost.
    pub fn after_crash(&self, before: &Self) -> Self {
        let mut after = *self;
        match (before.upper, &mut after.upper) {
            (Upper::Gone, upper) => *upper = Upper::Gone,
            (Upper::Some { runs: true, .. }, Upper::Some { runs, .. }) => *runs = true,
            (Upper::Some { runs: true, .. }, _) => after.is_missing_state = true,
            _ => {}
        }
        after
    }

    /// Applies a command. Returns whether it had an effect.
    pub fn apply(&mut self, model: Reshaping, part: Part, command: Command) -> bool {
        let checks_epoch = model.keeps(Rule::EpochsAreNamed);
        let owns = self.owns(part);
        match (part, &mut self.upper) {
            (Part::Lower, _) => self.applied += 1,
            (Part::Upper, Upper::Some { applied, .. }) => *applied += 1,
            _ => return false,
        }
        match (command, &mut self.upper) {
            (Command::Write(number), _) => {
                let done = owns || !model.keeps(Rule::OwnershipAtApply);
                if done {
                    self.value = number;
                }
                done
            }
            (Command::Split { epoch }, Upper::None) if epoch == self.epoch + 1 || !checks_epoch => {
                self.epoch = epoch;
                self.is_whole = false;
                self.upper = Upper::Some { runs: false, applied: 0, epoch, frozen: false };
                true
            }
            (Command::Absorb { epoch }, _)
                if !self.is_whole && (epoch == self.epoch + 1 || !checks_epoch) =>
            {
                self.is_missing_state |= !self.is_frozen();
                self.epoch = epoch;
                self.is_whole = true;
                true
            }
            (Command::Freeze { epoch: to }, Upper::Some { epoch, frozen, .. })
                if !*frozen && (to == *epoch + 1 || !checks_epoch) =>
            {
                *epoch = to;
                *frozen = true;
                true
            }
            (Command::Thaw { epoch: to }, Upper::Some { epoch, frozen, .. })
                if *epoch < to || !checks_epoch =>
            {
                *epoch = to;
                *frozen = false;
                true
            }
            _ => false,
        }
    }
}
