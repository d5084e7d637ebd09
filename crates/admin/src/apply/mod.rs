//! Brings a cluster's topics, users, ACLs, quotas and schemas into a wanted state, for `ottla diff`, `apply` and `export`.
//!
//! There is no state besides the cluster. A run has these stages:
//!
//! 1. [`Snapshot::read`] reads what the [`Wanted`] state refers to.
//! 2. [`plan`] compares the two. It is a pure function, and its steps are in the order in which they are safe to make.
//! 3. [`review`] asks the cluster whether it would accept each step, and what the step would do to records and groups.
//! 4. [`carry_out`] makes the steps. After an interruption at any of them, a new plan has the remaining ones.

mod access;
mod capacity;
mod execute;
mod export;
mod plan;
mod read;
mod review;
mod snapshot;
mod subjects;
#[cfg(test)]
mod tests;
mod topics;
mod wanted;

use ottla_client_sdk::{Client, ClientOptions};

pub use self::execute::{ApplyError, Execution, carry_out};
pub use self::export::export;
pub use self::plan::{Plan, PlannedStep, SettingChange, Step, plan};
pub use self::review::{Purpose, review};
pub use self::snapshot::{Gap, Snapshot};
pub use self::wanted::{
    Mistake, Origin, Password, Scope, Secret, Wanted, WantedAcl, WantedQuota, WantedSchema, WantedTopic,
    WantedUser,
};
use crate::schemas::Registry;

/// The cluster that is compared or changed.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub client: &'a Client,
    /// What the client was made with. Passwords are compared by logging in with a copy of them.
    pub options: &'a ClientOptions,
    pub registry: &'a Registry,
}
