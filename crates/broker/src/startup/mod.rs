//! Puts the parts together, starts and stops them; the subcommands.

pub(crate) mod broker;
pub(crate) mod console;
pub(crate) mod embedded;
pub(crate) mod first_users;
pub(crate) mod joining;
pub(crate) mod mending;
pub(crate) mod metrics_sources;
pub(crate) mod options;
pub(crate) mod process;
pub(crate) mod wanted_topics;
