//! The engine between a source and a sink in memory, on a paused clock.

pub(crate) mod logs;
pub(crate) mod memory;
mod modes;
mod random;
mod support;
