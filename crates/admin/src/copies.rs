//! The topics that a migration or a restore has closed.

use std::collections::BTreeSet;

use ottla_client_sdk::Admin;

use crate::lookups::{PATIENCE, briefly};

/// What it means that a topic is closed.
pub const CLOSED_MEANING: &str =
    "A migration or a restore is copying into it: clients can read it, but their writes are refused.";
/// What opens it.
pub const CLOSED_REMEDY: &str = "It opens when the copy ends: run `ottla migrate` with `--finish`, or repeat an interrupted `ottla restore`.";

/// The names of the closed topics that the user may describe. None if the cluster does not tell in time; Kafka has none.
pub async fn closed(admin: &Admin) -> BTreeSet<String> {
    let topics = briefly(PATIENCE, admin.list_closed_topics()).await.unwrap_or_default();
    topics.into_iter().map(|topic| topic.name).collect()
}
