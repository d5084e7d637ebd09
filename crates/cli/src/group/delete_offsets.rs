//! `ottla group delete-offsets`: makes a group forget topics, and keeps its other offsets.

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::lag::committed;
use ottla_admin::names::nearest;
use ottla_client_sdk::{GroupType, TopicPartition};
use serde_json::json;

use crate::failure::{Failures, NotFound, did_you_mean};
use crate::session::Session;

/// Arguments of `group delete-offsets`.
#[derive(Debug, Args)]
pub struct DeleteOffsetsArgs {
    /// The group's id
    group: String,
    /// A topic; may be repeated
    #[arg(short, long, value_name = "TOPIC", required = true)]
    topic: Vec<String>,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// When the group has no offsets for a topic, or reads it; errors that the cluster returns.
pub async fn run(args: DeleteOffsetsArgs, session: &mut Session) -> Result<()> {
    let DeleteOffsetsArgs { group: id, topic: topics, yes } = args;
    let admin = session.admin();
    let group = admin.describe_group(&id).await?;
    let committed = committed(&admin, &group).await?;
    let places = |topic: &str| -> Vec<TopicPartition> {
        committed.keys().filter(|place| place.topic.as_str() == topic).cloned().collect()
    };
    if let Some(topic) = topics.iter().find(|topic| places(topic).is_empty()) {
        let meant =
            did_you_mean(nearest(topic, committed.keys().map(|place| place.topic.as_str())).as_deref());
        bail!(NotFound(format!(
            "group {id} has no offsets for topic {topic}: `ottla group describe` shows its topics{meant}"
        )));
    }
    session.confirm(&format!("delete the offsets of group {id} for {}?", topics.join(", ")), yes)?;
    let mut failures = Failures::default();
    for topic in &topics {
        let places = places(topic);
        let deleted = match group.group_type {
            GroupType::Share => admin.delete_share_offsets(&id, &[topic]).await,
            _ => admin.delete_committed_offsets(&id, &places).await,
        };
        match deleted {
            Ok(()) => {
                let row =
                    json!({"group": id, "topic": topic, "partitions": places.len(), "result": "deleted"});
                session.out.done(&row, &format!("group {id}: offsets for {topic} deleted"))?;
            }
            Err(error) => failures.add(error)?,
        }
    }
    failures.end()
}
