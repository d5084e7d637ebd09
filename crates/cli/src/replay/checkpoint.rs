//! Loads the stored progress of a replay.

use anyhow::{Context as _, Result};
use ottla_admin::replay_progress::{Checkpoint, Checkpoints};
use ottla_client_sdk::Admin;

/// Reads the progress, without waiting for open transactions.
///
/// # Errors
/// The coordinator does not respond, or another program has changed the offsets.
pub async fn load(admin: &Admin, group: &str) -> Result<Checkpoints> {
    let mut checkpoints = Checkpoints::new();
    for (place, committed) in admin.describe_committed_offsets(group).await? {
        let checkpoint = Checkpoint::parse(&committed.metadata).with_context(|| {
            format!("the progress for {place} was changed by another program: to start over, run `ottla group delete {group}`")
        })?;
        checkpoints.insert(place, checkpoint);
    }
    Ok(checkpoints)
}
