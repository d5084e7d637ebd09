//! A cluster as a standby: what it stores about its source, and its promotion, resynchronization and failback.

pub(crate) mod accepting;
pub(crate) mod failback;
pub(super) mod opening;
pub(crate) mod promotion;
pub(crate) mod resync;
pub(super) mod standing;
pub(crate) mod upstream;
