//! How much owners have of something of which each may have [`OWNERS_SHARE`] times what is left.

use crate::limits::OWNERS_SHARE;

/// What all owners have together, and what the largest has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owned {
    pub sum: usize,
    pub largest: usize,
}

impl Owned {
    /// With the room that has to stay free beside the largest owner, who is refused when this reaches the limit.
    #[must_use]
    pub fn with_reserve(self) -> usize {
        self.sum + self.largest / OWNERS_SHARE
    }
}
