//! Tells before a restore if the target will not upload the restored topics.

use ottla_client_sdk::Client;
use ottla_protocol::field_values::broker_problem;

use crate::model::Topic;
use crate::report::Note;

/// `None` also if the brokers do not report their problems to this user, which must not prevent a restore.
pub(crate) async fn note_on_uploads(target: &Client, topics: &[Topic]) -> Option<Note> {
    if !topics.iter().any(Topic::is_tiered) {
        return None;
    }
    let problems = target.admin().list_storage_problems().await.ok()?.entries;
    let problem = problems.into_iter().find(|problem| problem.kind == broker_problem::BUCKET)?;
    Some(Note::new(
        "the target's tiered storage",
        problem.text,
        "make sure that the brokers' disks can hold the restored topics, and resolve this after the restore",
    ))
}
