//! Selects the frames to show.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;

use crate::frame::Frame;
use crate::tree::{Node, Value, find};

/// Selects frames that meet all conditions that are set. A response is selected with its request, except for the
/// condition on errors, which only applies to responses.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// API keys; empty for all.
    pub apis: BTreeSet<i16>,
    /// Client ids; empty for all.
    pub client_ids: BTreeSet<String>,
    /// Topics that the request or response names; empty for all.
    pub topics: BTreeSet<String>,
    /// Connections; empty for all.
    pub connections: BTreeSet<u64>,
    /// Only responses with an error, and frames that could not be decoded.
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

impl Filter {
    /// The key of an API, given by its name (in any case) or its number.
    #[must_use]
    pub fn api_key(text: &str) -> Option<i16> {
        text.parse().ok().or_else(|| ApiKey::from_name(text).map(ApiKey::code))
    }

    /// Whether the frame is shown. For a response, `request` says whether its request was.
    #[must_use]
    pub fn selects(&self, frame: &Frame, request: Option<bool>, names: &TopicNames) -> bool {
        self.selects_frame(frame, request, names) && self.selects_errors(frame)
    }

    /// Like [`Filter::selects`], without the condition on errors.
    #[must_use]
    pub fn selects_frame(&self, frame: &Frame, request: Option<bool>, names: &TopicNames) -> bool {
        let has = |set: &BTreeSet<String>, text: &Option<String>| {
            set.is_empty() || text.as_ref().is_some_and(|text| set.contains(text))
        };
        (self.apis.is_empty() || frame.api.is_some_and(|api| self.apis.contains(&api.key)))
            && (self.connections.is_empty() || self.connections.contains(&frame.connection))
            && has(&self.client_ids, &frame.client_id)
            && (self.topics.is_empty()
                || request == Some(true)
                || names_topic(&frame.body, &self.topics, names))
    }

    fn selects_errors(&self, frame: &Frame) -> bool {
        match &self.errors {
            None => true,
            Some(ErrorFilter::Any) => frame.failure.is_some() || has_error(&frame.body, None),
            Some(ErrorFilter::Code(code)) => has_error(&frame.body, Some(i64::from(code.code()))),
        }
    }
}

fn names_topic(nodes: &[Node], topics: &BTreeSet<String>, names: &TopicNames) -> bool {
    nodes.iter().any(|node| match &node.value {
        Value::Text(_) if node.label.domain() == Some("topicName") => {
            node.text().is_some_and(|name| topics.contains(name))
        }
        Value::Text(_) if node.label.name().is_none() => false,
        Value::Uuid(id) => names.get(id).is_some_and(|name| topics.contains(name)),
        Value::Array(parts) if node.label.domain() == Some("topicName") => {
            parts.iter().any(|part| part.text().is_some_and(|name| topics.contains(name)))
        }
        _ => names_topic(node.parts(), topics, names),
    })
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

/// Topic names by topic id, learned from responses.
#[derive(Debug, Default)]
pub struct TopicNames(BTreeMap<Uuid, String>);

impl TopicNames {
    /// The name of a topic id.
    #[must_use]
    pub fn get(&self, id: &Uuid) -> Option<&str> {
        self.0.get(id).map(String::as_str)
    }

    /// Stores all names that occur with a topic id in `nodes`.
    pub fn learn(&mut self, nodes: &[Node]) {
        let name = nodes.iter().find(|node| node.label.domain() == Some("topicName")).and_then(Node::text);
        if let (Some(name), Some(Value::Uuid(id))) = (name, find(nodes, "TopicId").map(|node| &node.value))
            && !id.is_zero()
            && self.0.len() < crate::limits::TOPIC_NAMES_MAX
        {
            self.0.insert(*id, name.to_owned());
        }
        for node in nodes {
            self.learn(node.parts());
        }
    }
}
