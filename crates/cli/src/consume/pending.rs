//! Explains why a member of a group gets no records during a restore or a migration.

use std::time::Duration;

use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::Admin;
use ottla_client_sdk::internals::pending_topics;

use crate::output::remark;

/// A command that ends sooner sends no additional request.
const DELAY: Duration = Duration::from_secs(1);

/// Prints a note for each of these topics in which the group waits for its offsets.
pub(super) async fn explain(admin: Admin, group: String, topics: Vec<String>) {
    tokio::time::sleep(DELAY).await;
    let pending = briefly(PATIENCE, pending_topics(&admin, Some(&group))).await.unwrap_or_default();
    for topic in pending.iter().filter(|topic| topics.contains(topic)) {
        remark(&format!(
            "note: group {group} waits for its offsets in topic {topic} until a restore or a migration finishes"
        ));
    }
}
