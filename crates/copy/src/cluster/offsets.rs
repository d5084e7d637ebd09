//! The committed offsets of groups: reading them, storing them on a target, and making consumers wait for them.

pub(super) mod pending;
pub(super) mod positions;
pub(crate) mod waiting;
