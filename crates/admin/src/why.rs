//! Why a [`group`] gets nothing, and why nothing arrives in a [`topic`]. The command and the console show the same answers.

mod aborted;
mod added;
mod backoff;
mod course;
mod dead_letters;
pub mod group;
pub mod progress;
mod shapes;
pub mod stuck;
pub mod topic;

use ottla_client_sdk::TopicPartition;

use crate::health::Survey;
use crate::times::ago;

const EVIDENCE_LINES_MAX: usize = 6;
/// If brokers know less than this of a group or a topic, that is said.
const SHORT_HISTORY_MS: i64 = 300_000;

/// Something that is wrong with a group or a topic, as in [`ottla_client_sdk::Finding`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// For programs; it does not change.
    pub cause: &'static str,
    pub text: String,
    pub evidence: Vec<String>,
    /// Settings and commands stand between backticks. It may have several lines.
    pub remedy: String,
    pub topic: Option<String>,
    /// Whether it may be intended.
    pub is_hint: bool,
    /// Where the group is stuck. The record to show or skip is the first one at or after this offset.
    pub record: Option<(TopicPartition, i64)>,
}

impl Finding {
    fn new(cause: &'static str, text: String, mut evidence: Vec<String>, remedy: String) -> Finding {
        if evidence.len() > EVIDENCE_LINES_MAX {
            let more = evidence.split_off(EVIDENCE_LINES_MAX - 1).len();
            evidence.push(format!("and {more} more"));
        }
        Finding { cause, text, evidence, remedy, topic: None, is_hint: false, record: None }
    }

    /// `None` unless the survey has found that the quorum is lost.
    fn no_controller(survey: &Survey) -> Option<Finding> {
        let text = "No controller is available: a majority of the metadata quorum is down or unreachable. Leaders that have failed are not \
                    replaced, and new idempotent producers cannot start.";
        let remedy = "Start the nodes that are down. If they are running, check the network between the nodes. `ottla cluster quorum` \
                      lists the voters.";
        let evidence = survey.lost_quorum_evidence();
        survey
            .is_quorum_lost
            .then(|| Finding::new("no-controller", text.to_owned(), evidence, remedy.to_owned()))
    }

    fn hint(self) -> Finding {
        Finding { is_hint: true, ..self }
    }
}

impl From<ottla_client_sdk::Finding> for Finding {
    fn from(found: ottla_client_sdk::Finding) -> Finding {
        let ottla_client_sdk::Finding { cause, text, evidence, remedy, topic, is_hint, .. } = found;
        Finding { cause: cause.name(), text, evidence, remedy, topic, is_hint, record: None }
    }
}

fn span(ms: i64) -> String {
    crate::units::duration_in_sentence(std::time::Duration::from_secs(ms.max(0).unsigned_abs() / 1000))
}
