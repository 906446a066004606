//! A set of replica IDs.

/// A set of replica IDs below 8.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Ids(u8);

impl Ids {
    pub fn has(self, id: u8) -> bool {
        self.0 & (1 << id) != 0
    }

    pub fn has_all(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    pub fn with(self, id: u8) -> Self {
        Self(self.0 | 1 << id)
    }

    pub fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub fn and(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..8).filter(move |id| self.has(*id))
    }

    /// Whether the set contains more than half of the voters.
    pub fn is_majority_of(self, voters: Self) -> bool {
        (self.0 & voters.0).count_ones() > voters.0.count_ones() / 2
    }
}

impl FromIterator<u8> for Ids {
    fn from_iter<I: IntoIterator<Item = u8>>(ids: I) -> Self {
        ids.into_iter().fold(Self::default(), Self::with)
    }
}

impl std::fmt::Debug for Ids {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
