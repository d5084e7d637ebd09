//! Finds the topics and groups that a message is about.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::ApiKey;
use ottla_protocol::ids::Uuid;

use crate::frame::{Direction, Frame};
use crate::limits::TOPIC_NAMES_MAX;
use crate::tree::{Node, Value, find};

const TOPIC_RESOURCE: i64 = 2;
/// A group as the resource of an ACL, and of settings.
const GROUP_RESOURCES: [i64; 2] = [3, 32];

/// A topic as a message refers to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Name(String),
    Id(Uuid),
}

impl Topic {
    /// The topic that the fields of one struct refer to.
    pub fn of(fields: &[Node]) -> Option<Self> {
        name_in(fields).map(|name| Self::Name(name.to_owned())).or_else(|| id_in(fields).map(Self::Id))
    }

    /// Its name, if that is known.
    pub fn name<'a>(&'a self, names: &'a TopicNames) -> Option<&'a str> {
        match self {
            Self::Name(name) => Some(name),
            Self::Id(id) => names.get(id),
        }
    }

    /// Its name, or else its id.
    pub fn label(&self, names: &TopicNames) -> String {
        match self {
            Self::Name(name) => name.clone(),
            Self::Id(id) => names.get(id).map_or_else(|| format!("id:{id}"), str::to_owned),
        }
    }
}

fn name_in(fields: &[Node]) -> Option<&str> {
    let field = fields.iter().find(|node| node.label.domain() == Some("topicName"))?;
    field.text().filter(|name| !name.is_empty())
}

fn id_in(fields: &[Node]) -> Option<Uuid> {
    match find(fields, "TopicId")?.value {
        Value::Uuid(id) if !id.is_zero() => Some(id),
        _ => None,
    }
}

/// The partition that the fields of one struct refer to.
pub(crate) fn partition_in(fields: &[Node]) -> Option<i64> {
    let is_index = |node: &&Node| matches!(node.label.name(), Some("Partition" | "PartitionIndex" | "Index"));
    fields.iter().find(is_index)?.int()
}

/// What a frame is about.
#[derive(Debug, Default)]
pub(crate) struct Subjects {
    pub topics: BTreeSet<Topic>,
    pub groups: BTreeSet<String>,
    /// The frame continues a fetch session whose other topics are unknown.
    pub has_unknown_session: bool,
}

impl Subjects {
    pub fn of(frame: &Frame) -> Self {
        let mut subjects = Self::default();
        subjects.collect(&frame.body);
        if frame.direction == Direction::Request
            && frame.api.is_some_and(|api| api.key == ApiKey::FindCoordinator.code())
            && find(&frame.body, "KeyType").and_then(Node::int).unwrap_or(0) == 0
        {
            let keys = ["Key", "CoordinatorKeys"].into_iter().filter_map(|name| find(&frame.body, name));
            subjects.groups.extend(keys.flat_map(texts));
        }
        subjects
    }

    fn collect(&mut self, fields: &[Node]) {
        let resource = || find(fields, "ResourceType").or_else(|| find(fields, "ResourceTypeFilter"))?.int();
        for node in fields {
            match &node.value {
                Value::Uuid(id) if id_in(fields) == Some(*id) && name_in(fields).is_none() => {
                    self.topics.insert(Topic::Id(*id));
                }
                Value::Text(_) | Value::Array(_) => match (node.label.domain(), node.label.name()) {
                    (Some("topicName"), _) | (_, Some("Topic" | "Topics")) => {
                        self.topics.extend(texts(node).map(Topic::Name));
                    }
                    (Some("groupId"), _) | (_, Some("GroupId" | "Group")) => self.groups.extend(texts(node)),
                    (_, Some("ResourceName" | "ResourceNameFilter")) => match resource() {
                        Some(TOPIC_RESOURCE) => self.topics.extend(texts(node).map(Topic::Name)),
                        Some(kind) if GROUP_RESOURCES.contains(&kind) => self.groups.extend(texts(node)),
                        _ => {}
                    },
                    _ => {}
                },
                _ => {}
            }
            if !node.parts().is_empty() {
                self.collect(node.parts());
            }
        }
    }
}

/// The text of a string, or the texts of an array of strings, unless they are empty.
fn texts(node: &Node) -> impl Iterator<Item = String> {
    let all = std::iter::once(node).chain(node.parts()).filter_map(Node::text);
    all.filter(|text| !text.is_empty()).map(str::to_owned)
}

/// Topic names by topic id, learned from responses.
#[derive(Debug, Default)]
pub(crate) struct TopicNames(BTreeMap<Uuid, String>);

impl TopicNames {
    pub fn get(&self, id: &Uuid) -> Option<&str> {
        self.0.get(id).map(String::as_str)
    }

    /// Stores all names that occur with a topic id in `nodes`.
    pub fn learn(&mut self, nodes: &[Node]) {
        if let Some((name, id)) = name_in(nodes).zip(id_in(nodes))
            && self.0.len() < TOPIC_NAMES_MAX
        {
            self.0.insert(id, name.to_owned());
        }
        for node in nodes.iter().filter(|node| !node.parts().is_empty()) {
            self.learn(node.parts());
        }
    }
}
