//! The rule about a group that waits for the committed offsets of a restore or a migration.

use super::evidence::Evidence;
use super::wording::option;
use super::{Cause, Finding};

/// Only a hint if the group has offsets for all partitions, since it does not wait for those that it has
/// committed itself.
pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    let finding = |topic: &String| {
        let mut logs = evidence.logs.iter().filter(|(place, _)| place.topic == *topic).peekable();
        let has_offsets = logs.peek().is_some() && logs.all(|(_, log)| log.committed.is_some());
        let text = format!(
            "A restore or a migration of topic {topic} has not finished. The group's consumers wait for their committed offsets until it does."
        );
        let remedy = format!(
            "If `ottla restore` or `ottla migrate` has stopped, run it again. To abandon it, delete the topic, or open the incomplete topic with `ottla migrate --promote {}`; consumers without an offset then start where `auto.offset.reset` says.",
            option("topic", &topic.replace('.', "[.]"))
        );
        Finding::new(Cause::OffsetsPending, text, Vec::new(), remedy).about(topic).hint_if(has_offsets)
    };
    evidence.pending_topics.iter().map(finding).collect()
}
