//! Checks that a topic continues from a table's position. If it does not, only the user can decide to go on.

mod partition;

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::Error;

use self::partition::{Evidence, Finding, LastRecord, examine, judge};
use crate::catalog::TableError;
use crate::commit::{PartitionPosition, Position, State};
use crate::notes::Notes;
use crate::source::{Bounds, Source, SourceTopic, checksum};

/// Maximum number of partitions listed in a message.
const LISTED_MAX: usize = 8;

/// In the order in which they are reported.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BreakKind {
    OtherTopic,
    Truncation,
    Gap,
}

pub(crate) struct Break {
    pub kind: BreakKind,
    pub problem: String,
    /// The value of `--accept`. It depends on the position, which accepting changes, so it works only once.
    pub id: String,
    /// The partitions with a gap, or else those whose rows must be compared with the log.
    pub partitions: BTreeSet<i32>,
}

impl Break {
    pub fn pause(&self) -> TableError {
        let effect = match self.kind {
            BreakKind::Gap => "continue without these records",
            BreakKind::OtherTopic | BreakKind::Truncation => {
                "keep all rows and continue after the last one that matches its record"
            }
        };
        let remedy = format!(
            "to {effect}, run `ottla table sync` with --accept {}; to start a new table, use --table NAME",
            self.id
        );
        TableError::Paused { problem: self.problem.clone(), remedy }
    }
}

/// A topic compared with a table's position.
pub(crate) struct Survey {
    /// Where to continue. It has an entry for each partition in `bounds`.
    pub position: Position,
    /// The partitions that could be checked.
    pub bounds: BTreeMap<i32, Bounds>,
    /// Why the others could not.
    pub error: Option<TableError>,
    pub broken: Option<Break>,
}

pub(crate) fn is_same_topic(position: &Position, topic: &SourceTopic) -> bool {
    position.cluster_id == topic.cluster_id && position.topic_id == topic.metadata.id.to_string()
}

/// Fails for a topic whose offsets may still jump.
pub(crate) fn check_complete(topic: &SourceTopic) -> Result<(), TableError> {
    if !topic.is_being_copied {
        return Ok(());
    }
    Err(TableError::Paused {
        problem: "the topic is incomplete, because a restore or a migration is copying into it".to_owned(),
        remedy: "wait for the copy, or repeat its command if it was interrupted".to_owned(),
    })
}

impl Survey {
    /// `bounds` must be newer than `state`. Unless `is_thorough`, partitions without new offsets are not read.
    pub async fn take(
        source: &Source,
        topic: &SourceTopic,
        state: &State,
        bounds: BTreeMap<i32, Result<Bounds, Error>>,
        is_thorough: bool,
    ) -> Survey {
        let position = state.position.clone().unwrap_or_else(|| initial_position(topic));
        let is_same = is_same_topic(&position, topic);
        let mut survey = Survey { position, bounds: BTreeMap::new(), error: None, broken: None };
        let (mut unconfirmed, mut gaps) = (BTreeMap::new(), BTreeMap::new());
        let notes = &mut survey.position.notes;
        for (index, bounds) in bounds {
            let log = topic.log(index);
            let Ok(bounds) = bounds.map_err(|error| survey.error = Some(error.into())) else { continue };
            let at = survey.position.partitions.entry(index).or_insert_with(|| {
                notes
                    .initial_ends
                    .extend((index < notes.initial_partitions).then_some((index, bounds.stable)));
                PartitionPosition::default()
            });
            if let Some(&end) = notes.initial_ends.get(&index)
                && at.last_row.is_none()
                && at.next_offset < bounds.start.min(end)
            {
                let first = bounds.start.min(end);
                *at = PartitionPosition { first_offset: first, next_offset: first, ..Default::default() };
            }
            if let (Some(row), None) = (at.last_row, at.checksum) {
                // The position was recovered from the rows, whose timestamps are unknown.
                notes.resume_at(index, row + 1);
                notes.replaced_ms.insert(index, i64::MAX);
            }
            let evidence = match is_thorough || !is_same || bounds.stable != at.next_offset {
                true => examine(source, log, at, notes, bounds, is_same).await,
                false => Ok(Evidence::default()),
            };
            let Ok(evidence) = evidence.map_err(|error| survey.error = Some(error)) else {
                continue;
            };
            survey.bounds.insert(index, bounds);
            let finding = judge(at, bounds, evidence);
            let is_unconfirmed =
                if is_same { finding == Finding::Truncated } else { evidence.last != LastRecord::Same };
            if let Some(row) = at.last_row.filter(|_| is_unconfirmed) {
                let deleted = match bounds.start {
                    0 => String::new(),
                    start => {
                        format!(" (whose records before offset {start} were deleted and cannot be added)")
                    }
                };
                unconfirmed.insert(index, format!("offset {row} of {log}{deleted}"));
            }
            match finding {
                Finding::ContinuesAt(next) if is_same && next != at.next_offset => {
                    (at.first_offset, at.next_offset, at.leader_epoch) =
                        (at.first_offset.min(next), next, None);
                }
                Finding::Gap => {
                    gaps.insert(index, format!("{} to {} of {log}", at.next_offset, bounds.start - 1));
                }
                Finding::ContinuesAt(_) | Finding::Truncated => {}
            }
        }
        let (kind, problem, partitions) = if !is_same {
            (BreakKind::OtherTopic, survey.describe_other_topic(topic, &unconfirmed), unconfirmed)
        } else if !unconfirmed.is_empty() {
            let problem = "the topic was truncated: it no longer has the record that the table has for";
            (BreakKind::Truncation, format!("{problem} {}", listed(&unconfirmed)), unconfirmed)
        } else if !gaps.is_empty() {
            (BreakKind::Gap, format!("offsets {} were deleted before they were read", listed(&gaps)), gaps)
        } else {
            return survey;
        };
        let id = consent_id(kind, state, topic);
        survey.broken = Some(Break { kind, problem, id, partitions: partitions.into_keys().collect() });
        survey
    }

    fn describe_other_topic(&self, topic: &SourceTopic, unconfirmed: &BTreeMap<i32, String>) -> String {
        let change = match self.position.cluster_id == topic.cluster_id {
            true => "the topic was recreated or restored".to_owned(),
            false => format!(
                "the table was written from cluster {}, but this is cluster {}",
                self.position.cluster_id, topic.cluster_id
            ),
        };
        let is_compared = self.position.partitions.keys().all(|index| self.bounds.contains_key(index));
        match (unconfirmed.is_empty(), is_compared) {
            (true, true) => format!("{change}; the table's last rows match the topic's records"),
            (true, false) => format!("{change}; some partitions are missing or unavailable"),
            (false, _) => {
                format!("{change}; the topic lacks the record that the table has for {}", listed(unconfirmed))
            }
        }
    }
}

fn initial_position(topic: &SourceTopic) -> Position {
    let (cluster_id, topic_id) = (topic.cluster_id.clone(), topic.metadata.id.to_string());
    let notes = Notes { initial_partitions: topic.metadata.partitions_count(), ..Notes::default() };
    Position { cluster_id, topic_id, notes, ..Position::default() }
}

/// The log start is not part of the id, because retention keeps moving it while the user reads the message.
fn consent_id(kind: BreakKind, state: &State, topic: &SourceTopic) -> String {
    let text =
        format!("{kind:?} {} {:?} {} {}", state.uuid, state.position, topic.cluster_id, topic.metadata.id);
    format!("{:08x}", checksum(text.as_bytes()))
}

fn listed(texts: &BTreeMap<i32, String>) -> String {
    let shown = texts.values().take(LISTED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match texts.len().saturating_sub(LISTED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
