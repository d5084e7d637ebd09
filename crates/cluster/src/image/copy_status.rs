//! Which process copies into a topic, and which problems it reports.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::copies::{Problem, ProblemKind};
use ottla_protocol::generated::records::CopyRoundRecord;
use ottla_protocol::generated::records::metadata::TopicStatus;
use ottla_protocol::ids::Uuid;

use super::{ApplyError, CopyStage, MetadataImage, MetadataRecord, TopicImage};

/// A mirror counts as stopped after this time without a heartbeat. One that waits takes over much sooner.
const SILENCE_MS_MAX: i64 = 15_000;
/// A heartbeat that is further in the future is from a clock that has since been corrected.
const AHEAD_MS_MAX: i64 = 5 * 60_000;

/// The default, unless the topic is being copied into.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyStatus {
    /// Identifies the process. Positive for a mirror, negative for a run that ends, 0 if it is unknown.
    pub holder: i64,
    /// When it last reported on this topic. It sends heartbeats for only one of its topics.
    pub seen_ms: i64,
    /// A mirror stores the problems of topics that have no copy with one of its other topics.
    pub problems: Arc<[Problem]>,
}

impl CopyStatus {
    /// The record that changes `old` to this status; `None` if they are equal.
    pub fn record_after(&self, old: &Self, topic_id: Uuid) -> Option<MetadataRecord> {
        let status = (self != old).then(|| TopicStatus {
            topic_id,
            holder: self.holder,
            seen_ms: self.seen_ms,
            problems: (self.problems != old.problems).then(|| self.problems.iter().map(Into::into).collect()),
            ..TopicStatus::default()
        })?;
        Some(CopyRoundRecord { time_ms: -1, statuses: vec![status], ..CopyRoundRecord::default() }.into())
    }
}

impl TopicImage {
    /// Whether its last claim is known to be a mirror's.
    #[must_use]
    pub fn is_mirrored(&self) -> bool {
        self.copy_stage() == CopyStage::Copying && self.copy_status.holder > 0
    }

    /// Whether it is the copy of a topic that the source has deleted. Such a copy does not get outdated.
    #[must_use]
    pub fn is_copy_of_deleted(&self) -> bool {
        self.copy_status.problems.iter().any(|it| it.kind == ProblemKind::Deleted && it.topic == *self.name)
    }
}

impl MetadataImage {
    /// What mirrors have reported, and the topics whose mirror has stopped. Ordered by topic.
    #[must_use]
    pub fn copy_problems(&self, now_ms: i64) -> Vec<Problem> {
        let statuses = || self.topics().filter(|topic| topic.is_mirrored()).map(|topic| &topic.copy_status);
        let is_recent = |status: &&CopyStatus| {
            (-AHEAD_MS_MAX..=SILENCE_MS_MAX).contains(&now_ms.saturating_sub(status.seen_ms))
        };
        let running: BTreeSet<i64> = statuses().filter(is_recent).map(|status| status.holder).collect();
        let stopped_ms = statuses().filter(|it| !running.contains(&it.holder)).map(|it| it.seen_ms).max();
        let mut all = Vec::new();
        for topic in self.topics() {
            let problems = topic.copy_status.problems.iter().cloned();
            if !topic.is_mirrored() || running.contains(&topic.copy_status.holder) {
                all.extend(problems);
                continue;
            }
            // If another mirror runs, it has excluded this topic, and reports on the other topics itself.
            let valid = problems.filter(|problem| running.is_empty() || problem.topic == *topic.name);
            all.extend(valid.map(|problem| Problem { holds_offsets: false, ..problem }));
            if !topic.is_copy_of_deleted() {
                let since_ms = stopped_ms.unwrap_or(now_ms);
                all.push(Problem::new(
                    &topic.name,
                    ProblemKind::Unattended,
                    "no mirror is copying it",
                    since_ms,
                ));
            }
        }
        all.sort();
        all
    }

    pub(super) fn set_copy_status(&mut self, change: &TopicStatus) -> Result<(), ApplyError> {
        let status = &mut self.topic_mut(change.topic_id)?.copy_status;
        (status.holder, status.seen_ms) = (change.holder, change.seen_ms);
        if let Some(problems) = &change.problems {
            status.problems = problems.iter().map(Problem::from).collect();
        }
        Ok(())
    }
}
