//! Selects the frames to show.

use std::collections::BTreeSet;

use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;

use crate::frame::Frame;
use crate::subjects::{Subjects, Topic, TopicNames};
use crate::tree::Node;

/// Selects frames that meet all conditions that are set. A response is selected with its request, except for the
/// condition on errors, which only applies to responses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Filter {
    /// API keys; empty for all.
    pub apis: BTreeSet<i16>,
    /// Client ids; empty for all.
    pub client_ids: BTreeSet<String>,
    /// Topics that the request or response names; empty for all, unless there are `topic_ids`.
    pub topics: BTreeSet<String>,
    /// Further topics, by their ids.
    pub topic_ids: BTreeSet<Uuid>,
    /// Groups that the request or response names; empty for all.
    pub groups: BTreeSet<String>,
    /// Connections; empty for all.
    pub connections: BTreeSet<u64>,
    /// Only responses with an error, frames that could not be decoded, and abnormal ends of connections.
    pub errors: Option<ErrorFilter>,
}

/// A condition on errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorFilter {
    /// Any at all.
    Any,
    /// This code.
    Code(ErrorCode),
}

/// Whether a frame meets the conditions, apart from that on errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Selected,
    Rejected,
    Unknown(Doubt),
}

/// Why a filter cannot be applied to a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Doubt {
    #[error(
        "--topic cannot be applied to frames with the topic id {0}, since no response has shown its name, so they are left out; \
         select them with --topic-id {0}, or start the capture before the client"
    )]
    TopicId(Uuid),
    #[error(
        "the topics of a fetch session that began before the capture are unknown, so its frames are left out unless they name the \
         topic; select them with --api Fetch, or start the capture before the client"
    )]
    FetchSession,
    #[error(
        "the topics and groups of frames that cannot be decoded are unknown, so they are left out; select them with --error"
    )]
    Undecoded,
}

impl Verdict {
    /// The verdict on a response whose request has got `self`.
    pub fn with_response(self, response: Self) -> Self {
        match (self, response) {
            (Self::Selected, _) | (_, Self::Rejected) => self,
            (Self::Rejected | Self::Unknown(_), Self::Selected | Self::Unknown(_)) => response,
        }
    }
}

impl Filter {
    /// The key of an API, given by its name (in any case) or its number.
    #[must_use]
    pub fn api_key(text: &str) -> Option<i16> {
        text.parse().ok().or_else(|| ApiKey::from_name(text).map(ApiKey::code))
    }

    /// Whether there are conditions on topics or groups.
    pub(crate) fn needs_subjects(&self) -> bool {
        !(self.topics.is_empty() && self.topic_ids.is_empty() && self.groups.is_empty())
    }

    pub(crate) fn allows_connection(&self, connection: u64) -> bool {
        self.connections.is_empty() || self.connections.contains(&connection)
    }

    /// Whether the connection is selected even if it has no frames.
    pub(crate) fn selects_connection(&self, connection: u64) -> bool {
        self.allows_connection(connection)
            && self.apis.is_empty()
            && self.client_ids.is_empty()
            && !self.needs_subjects()
    }

    pub(crate) fn judge(&self, frame: &Frame, subjects: &Subjects, names: &TopicNames) -> Verdict {
        let is_allowed = (self.apis.is_empty() || frame.api.is_some_and(|api| self.apis.contains(&api.key)))
            && self.allows_connection(frame.connection)
            && (self.client_ids.is_empty()
                || frame.client_id.as_ref().is_some_and(|id| self.client_ids.contains(id)));
        if !is_allowed {
            return Verdict::Rejected;
        }
        let has_group = self.groups.is_empty() || !self.groups.is_disjoint(&subjects.groups);
        match if has_group { self.judge_topics(subjects, names) } else { Verdict::Rejected } {
            Verdict::Rejected if frame.failure.is_some() => Verdict::Unknown(Doubt::Undecoded),
            verdict => verdict,
        }
    }

    fn judge_topics(&self, subjects: &Subjects, names: &TopicNames) -> Verdict {
        let is_wanted = |topic: &Topic| {
            topic.name(names).is_some_and(|name| self.topics.contains(name))
                || match topic {
                    Topic::Id(id) => self.topic_ids.contains(id),
                    Topic::Name(name) => self.topic_ids.iter().any(|id| names.get(id) == Some(name)),
                }
        };
        if self.topics.is_empty() && self.topic_ids.is_empty() || subjects.topics.iter().any(is_wanted) {
            return Verdict::Selected;
        }
        let unnamed = subjects.topics.iter().find_map(|topic| match topic {
            Topic::Id(id) if !self.topics.is_empty() && names.get(id).is_none() => Some(Doubt::TopicId(*id)),
            Topic::Id(_) | Topic::Name(_) => None,
        });
        unnamed
            .or(subjects.has_unknown_session.then_some(Doubt::FetchSession))
            .map_or(Verdict::Rejected, Verdict::Unknown)
    }

    pub(crate) fn selects_errors(&self, frame: &Frame) -> bool {
        match &self.errors {
            None => true,
            Some(ErrorFilter::Any) => frame.failure.is_some() || has_error(&frame.body, None),
            Some(ErrorFilter::Code(code)) => has_error(&frame.body, Some(i64::from(code.code()))),
        }
    }

    /// Whether the condition on errors selects what has no error code: the end of a connection, or a request without a response.
    pub(crate) fn selects_ending(&self, is_abnormal: bool) -> bool {
        self.errors.as_ref().is_none_or(|errors| *errors == ErrorFilter::Any && is_abnormal)
    }
}

fn has_error(nodes: &[Node], code: Option<i64>) -> bool {
    nodes.iter().any(|node| {
        let is_code = node.label.name().is_some_and(|name| name.ends_with("ErrorCode"));
        match node.int().filter(|_| is_code) {
            Some(found) => code.map_or(found != 0, |code| code == found),
            None => has_error(node.parts(), code),
        }
    })
}
