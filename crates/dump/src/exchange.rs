//! Summarizes a request and its response in one line.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::text::abridged;

use crate::frame::{Api, Direction, Frame};
use crate::subjects::{Subjects, Topic, TopicNames, partition_in};
use crate::tree::{Node, Value, find};

/// Maximum number of topics, groups or partitions that a line lists.
const LISTED_MAX: usize = 4;
/// Maximum size of a name or an error message in a line.
const TEXT_BYTES_MAX: usize = 256;
const BROKER_RESOURCE: i64 = 4;

/// What a line shows of a request and its response.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    pub connection: u64,
    /// The time of the request.
    pub time_us: Option<i64>,
    pub api: Option<Api>,
    pub client_id: Option<String>,
    pub latency_us: Option<u64>,
    groups: String,
    topics: String,
    transaction: String,
    has_unnamed_topic: bool,
    records: i64,
    pub remark: Option<&'static str>,
    pub errors: Vec<String>,
}

impl Exchange {
    /// Begins with a request, or with a response whose request was not seen.
    pub fn new(frame: &Frame, subjects: &Subjects, names: &TopicNames) -> Self {
        let (connection, time_us, api) = (frame.connection, frame.time_us, frame.api);
        let mut exchange =
            Self { connection, time_us, api, client_id: frame.client_id.clone(), ..Self::default() };
        exchange.add(frame, subjects, names);
        exchange
    }

    /// Adds a frame. The topics and groups of the response only stand in for those that the request does not name.
    pub fn add(&mut self, frame: &Frame, subjects: &Subjects, names: &TopicNames) {
        self.latency_us = frame.latency_us;
        if self.groups.is_empty() {
            self.groups = list(subjects.groups.iter().map(|group| word(group).into_owned()));
        }
        let has_unnamed_topic = subjects.topics.iter().any(|topic| topic.name(names).is_none());
        if self.topics.is_empty()
            || self.has_unnamed_topic && !has_unnamed_topic && !subjects.topics.is_empty()
        {
            self.topics = list(subjects.topics.iter().map(|topic| word(&topic.label(names)).into_owned()));
            self.has_unnamed_topic = has_unnamed_topic;
        }
        self.records += records(&frame.body);
        if let Some(id) = find(&frame.body, "TransactionalId").and_then(Node::text) {
            let end = match find(&frame.body, "Committed").map(|node| &node.value) {
                Some(Value::Bool(true)) => " commit",
                Some(Value::Bool(false)) => " abort",
                _ => "",
            };
            self.transaction = format!("{}{end}", word(id));
        }
        if frame.direction == Direction::Response {
            let mut errors = Errors { names, found: BTreeMap::new() };
            errors.collect(&frame.body, &[]);
            self.errors.extend(errors.found.into_iter().map(|(code, error)| error.text(code)));
        }
        if let Some(failure) = &frame.failure {
            self.errors.push(format!("cannot decode the {}: {failure}", frame.direction.name()));
        }
    }

    /// What the request is about: `group=billing topic=orders records=3`.
    pub fn details(&self) -> String {
        let records = if self.records > 0 { self.records.to_string() } else { String::new() };
        let mut text = String::new();
        let details = [
            ("group=", &self.groups),
            ("topic=", &self.topics),
            ("records=", &records),
            ("transaction=", &self.transaction),
        ];
        for (key, value) in details {
            if !value.is_empty() {
                text.extend([" ", key, value]);
            }
        }
        text.extend(self.remark.into_iter().flat_map(|remark| [" (", remark, ")"]));
        text
    }
}

/// A name, in quotes if it could be mistaken for several words or for none.
pub(crate) fn word(name: &str) -> Cow<'_, str> {
    let name = abridged(name, TEXT_BYTES_MAX);
    let is_plain = name.bytes().all(|byte| byte.is_ascii_graphic() && !b",\"".contains(&byte));
    if is_plain && !name.is_empty() { name } else { format!("{name:?}").into() }
}

/// The first items, and the number of the others: `a,b,c,d,+12`.
fn list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(LISTED_MAX);
    let more = (more > 0).then(|| format!("+{more}"));
    Vec::from_iter(items.take(LISTED_MAX).chain(more)).join(",")
}

/// The number of records, without control records.
fn records(nodes: &[Node]) -> i64 {
    let count = |node: &Node| match &node.value {
        Value::Batches(batches) => {
            let data = batches.list.iter().filter(|batch| !batch.header.attributes.is_control());
            data.map(|batch| i64::from(batch.header.records_count)).sum()
        }
        Value::Struct(parts) | Value::Array(parts) => records(parts),
        _ => 0,
    };
    nodes.iter().map(count).sum()
}

/// The errors of a response, by their codes.
struct Errors<'a> {
    names: &'a TopicNames,
    found: BTreeMap<i64, FoundError<'a>>,
}

#[derive(Default)]
struct FoundError<'a> {
    /// The partitions, topics or groups that have it.
    places: Vec<String>,
    message: Option<&'a str>,
}

impl<'a> Errors<'a> {
    /// `outer` are the fields of the struct around this one, which name the topic of a partition.
    fn collect(&mut self, fields: &'a [Node], outer: &'a [Node]) {
        for node in fields {
            match &node.value {
                Value::Array(elements) => elements.iter().for_each(|it| self.collect(it.parts(), fields)),
                Value::Struct(parts) => self.collect(parts, fields),
                _ => {
                    let Some(code) = node.error_code() else { continue };
                    let place = self.place(fields, outer);
                    let error = self.found.entry(code).or_default();
                    error.places.extend(place);
                    let message = find(fields, "ErrorMessage").and_then(Node::text);
                    error.message = error.message.or(message.filter(|text| !text.is_empty()));
                }
            }
        }
    }

    fn place(&self, fields: &[Node], outer: &[Node]) -> Option<String> {
        let place = match (Topic::of(fields).or_else(|| Topic::of(outer)), partition_in(fields)) {
            (Some(topic), Some(partition)) => format!("{}-{partition}", topic.label(self.names)),
            (Some(topic), None) => topic.label(self.names),
            (None, _) => ["GroupId", "ResourceName", "Key"]
                .iter()
                .find_map(|name| find(fields, name)?.text())?
                .to_owned(),
        };
        let is_broker = find(fields, "ResourceType").and_then(Node::int) == Some(BROKER_RESOURCE)
            && place.parse::<i32>().is_ok();
        Some(if is_broker { format!("broker {place}") } else { word(&place).into_owned() })
    }
}

impl FoundError<'_> {
    fn text(self, code: i64) -> String {
        let known = i16::try_from(code).ok().and_then(ErrorCode::from_code);
        let mut text = known.map_or_else(|| format!("error {code}"), |code| code.name().to_owned());
        if !self.places.is_empty() {
            text.extend([" (", &list(self.places.into_iter()), ")"]);
        }
        if let Some(message) = self.message {
            write!(text, ": {:?}", abridged(message, TEXT_BYTES_MAX)).expect("a string takes everything");
        }
        text
    }
}
