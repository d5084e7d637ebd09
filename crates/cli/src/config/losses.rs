//! Asks before a change of settings that deletes records.

use anyhow::Result;
use ottla_admin::losses;
use ottla_client_sdk::{Admin, ConfigChange, Resource};

use crate::session::{can_ask, confirm};

/// Asks on a terminal, if the changes can delete records.
///
/// # Errors
/// When the cluster would refuse them, or the answer is not yes.
pub async fn confirm_losses(
    admin: &Admin,
    resource: &Resource,
    changes: &[ConfigChange],
    is_agreed: bool,
) -> Result<()> {
    if is_agreed || !can_ask() {
        return Ok(());
    }
    let losses = losses::warnings(admin, resource, changes).await?;
    if losses.is_empty() {
        return Ok(());
    }
    confirm(&format!("{}\nalter {resource}?", losses.join("\n")), false)
}
