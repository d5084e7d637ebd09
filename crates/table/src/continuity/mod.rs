//! Checks that a topic continues from a table's position. If it does not, only the user can decide to go on.

mod partition;

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::Error;

use self::partition::{Evidence, Finding, LastRecord, examine, judge};
use crate::catalog::TableError;
use crate::commit::State;
use crate::position::Position;
use crate::source::{Bounds, Source, SourceTopic, checksum};
use crate::upsert::NEW_TABLE;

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
    /// False for an upsert table whose last records differ: its rows cannot show what the two logs share.
    pub is_acceptable: bool,
}

impl Break {
    pub fn pause(&self) -> TableError {
        if !self.is_acceptable {
            let remedy = format!("the table may have changes that the topic lacks, so {NEW_TABLE}");
            return TableError::Paused { problem: self.problem.clone(), remedy };
        }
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
pub(crate) struct ContinuitySurvey {
    /// Where to continue. It has an entry for each partition in `bounds`.
    pub position: Position,
    /// The partitions that could be checked.
    pub bounds: BTreeMap<i32, Bounds>,
    /// Why the others could not.
    pub error: Option<TableError>,
    pub broken: Option<Break>,
}

pub(crate) fn is_same_topic(position: &Position, topic: &SourceTopic) -> bool {
    position.cluster_id() == topic.cluster_id && position.topic_id() == topic.metadata.id.to_string()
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

impl ContinuitySurvey {
    /// `bounds` must be newer than `state`. Unless `is_thorough`, partitions without new offsets are not read.
    pub async fn take(
        source: &Source,
        topic: &SourceTopic,
        state: &State,
        bounds: BTreeMap<i32, Result<Bounds, Error>>,
        is_thorough: bool,
    ) -> ContinuitySurvey {
        let position = state.position.clone().unwrap_or_else(|| initial_position(topic));
        let is_same = is_same_topic(&position, topic);
        let mut survey = ContinuitySurvey { position, bounds: BTreeMap::new(), error: None, broken: None };
        let (mut unconfirmed, mut gaps) = (BTreeMap::new(), BTreeMap::new());
        for (index, bounds) in bounds {
            let log = topic.log(index);
            let Ok(bounds) = bounds.map_err(|error| survey.error = Some(error.into())) else { continue };
            let at = &survey.position.observe(index, bounds);
            let evidence = match is_thorough || !is_same || bounds.stable != at.next_offset {
                true => examine(source, log, at, survey.position.notes(), bounds, is_same).await,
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
                    survey.position.reread_from(index, next);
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
        let is_acceptable = !state.is_upsert
            || kind == BreakKind::Gap
            || partitions.is_empty() && (survey.error.is_some() || survey.is_complete());
        survey.broken =
            Some(Break { kind, problem, id, partitions: partitions.into_keys().collect(), is_acceptable });
        survey
    }

    fn is_complete(&self) -> bool {
        self.position.partitions().keys().all(|index| self.bounds.contains_key(index))
    }

    fn describe_other_topic(&self, topic: &SourceTopic, unconfirmed: &BTreeMap<i32, String>) -> String {
        let change = match self.position.cluster_id() == topic.cluster_id {
            true => "the topic was recreated or restored".to_owned(),
            false => format!(
                "the table was written from cluster {}, but this is cluster {}",
                self.position.cluster_id(),
                topic.cluster_id
            ),
        };
        match (unconfirmed.is_empty(), self.is_complete()) {
            (true, true) => format!("{change}; the table's last rows match the topic's records"),
            (true, false) => format!("{change}; some partitions are missing or unavailable"),
            (false, _) => {
                format!("{change}; the topic lacks the record that the table has for {}", listed(unconfirmed))
            }
        }
    }
}

fn initial_position(topic: &SourceTopic) -> Position {
    Position::initial(
        topic.cluster_id.clone(),
        topic.metadata.id.to_string(),
        topic.metadata.partitions_count(),
    )
}

/// The log start is not part of the id, because retention keeps moving it while the user reads the message.
fn consent_id(kind: BreakKind, state: &State, topic: &SourceTopic) -> String {
    let position = state.position.as_ref().map_or("None".to_owned(), Position::consent_text);
    let text = format!("{kind:?} {} {position} {} {}", state.uuid, topic.cluster_id, topic.metadata.id);
    format!("{:08x}", checksum(text.as_bytes()))
}

fn listed(texts: &BTreeMap<i32, String>) -> String {
    let shown = texts.values().take(LISTED_MAX).map(String::as_str).collect::<Vec<_>>().join(", ");
    match texts.len().saturating_sub(LISTED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
