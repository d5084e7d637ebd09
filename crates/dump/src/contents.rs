//! The meaning of records, in segments and in frames: data, or control records and records of an internal topic, which have
//! schemas.

use std::path::Path;

use bytes::Bytes;
use ottla_protocol::schema::{self, Kind, Schema};

use crate::batch::{Header, Record};
use crate::failure::{Failure, Reason};
use crate::inner::{Budget, decode_known, metadata_record};
use crate::mask::mask;
use crate::subjects::TopicNames;
use crate::tree::{Decoded, Message, Node, Value, find};

/// The meaning of a partition's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contents {
    /// Data of producers.
    #[default]
    Data,
    /// `__consumer_offsets`.
    Offsets,
    /// `__transaction_state`.
    Transactions,
    /// `__share_group_state`.
    ShareState,
    /// The metadata log.
    Metadata,
    /// A snapshot of the metadata.
    Snapshot,
    /// Any of these: the file is too damaged to tell, and is not in its log directory.
    Unknown,
}

/// The decoded contents of a record, by field (`key` or `value`).
#[derive(Default)]
pub(crate) struct Inside {
    pub messages: Vec<(&'static str, Message)>,
    pub control: Option<&'static str>,
    pub failure: Option<Failure>,
}

impl Contents {
    /// Derived from the name of the partition's directory.
    #[must_use]
    pub fn of(segment: &Path) -> Self {
        // A relative path may lack the directory.
        let whole = std::path::absolute(segment).unwrap_or_else(|_| segment.to_owned());
        let directory = whole.parent().and_then(Path::file_name).and_then(|name| name.to_str());
        let directory = directory.map(|name| match name.rsplit_once('.') {
            Some((partition, suffix)) if suffix.ends_with("-stray") => partition,
            Some(_) | None => name,
        });
        match directory.and_then(|name| name.rsplit_once('-')).map(|(topic, _)| topic) {
            Some("__cluster_metadata") => Self::Metadata,
            topic => topic.and_then(Self::of_coordinator).unwrap_or_default(),
        }
    }

    fn of_coordinator(topic: &str) -> Option<Self> {
        match topic {
            "__consumer_offsets" => Some(Self::Offsets),
            "__transaction_state" => Some(Self::Transactions),
            "__share_group_state" => Some(Self::ShareState),
            _ => None,
        }
    }

    /// The topic that has a coordinator's record. The tables do not tell, and each topic numbers its types from 0.
    fn of_record(schema: &Schema) -> Self {
        match schema.name {
            "TransactionLogKey" | "TransactionLogValue" => Self::Transactions,
            "ShareSnapshotKey" | "ShareSnapshotValue" | "ShareUpdateKey" | "ShareUpdateValue" => {
                Self::ShareState
            }
            _ => Self::Offsets,
        }
    }

    /// Tells the batches in a frame what they contain, by the topic that is named beside or above them.
    pub(crate) fn assign(self, nodes: &mut [Node], names: &TopicNames) {
        let topic = nodes.iter().find_map(|node| match &node.value {
            Value::Uuid(id) => names.get(id),
            _ => node.text().filter(|_| node.label.domain() == Some("topicName")),
        });
        let contents = topic.and_then(Self::of_coordinator).unwrap_or(self);
        for node in nodes {
            match &mut node.value {
                Value::Batches(batches) => batches.contents = contents,
                Value::Struct(nodes) | Value::Array(nodes) => contents.assign(nodes, names),
                _ => {}
            }
        }
    }

    /// Decodes a record of a frame. Like other opaque fields of frames, it stays bytes if that fails.
    pub(crate) fn inside_frame(self, header: &Header, record: &Record) -> Inside {
        Some(self.inside(header, record, false)).filter(|inside| inside.failure.is_none()).unwrap_or_default()
    }

    /// Whether the records can contain secrets.
    pub(crate) const fn may_hold_secrets(self) -> bool {
        matches!(self, Self::Metadata | Self::Snapshot | Self::Unknown)
    }

    /// Decodes a record.
    pub(crate) fn inside(self, header: &Header, record: &Record, show_secrets: bool) -> Inside {
        let mut budget = Budget::new();
        let mut inside = Inside::default();
        if header.attributes.is_control() {
            inside.control(record, &mut budget);
        } else {
            match self {
                Self::Data | Self::Unknown => {}
                Self::Offsets | Self::Transactions | Self::ShareState => {
                    inside.coordinator(self, record, &mut budget)
                }
                Self::Metadata => inside.metadata("RaftLogEntry", record, &mut budget),
                Self::Snapshot => inside.metadata("MetadataSnapshotHeader", record, &mut budget),
            }
        }
        if !show_secrets {
            inside.messages.iter_mut().for_each(|(_, message)| mask(&mut message.nodes));
        }
        inside
    }
}

/// The name of a transaction's state, if this field of `__transaction_state` is one.
pub(crate) fn transaction_state(node: &Node) -> Option<&'static str> {
    const STATES: [&str; 8] = [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "PrepareAbort",
        "CompleteCommit",
        "CompleteAbort",
        "Dead",
        "PrepareEpochFence",
    ];
    let number = node.int().filter(|_| node.label.name() == Some("TransactionStatus"))?;
    STATES.get(usize::try_from(number).ok()?).copied()
}

/// The name of the state of a share group's records, if this field is one.
pub(crate) fn delivery_state(node: &Node) -> Option<&'static str> {
    const STATES: [&str; 5] = ["Available", "Acquired", "Acknowledged", "Archiving", "Archived"];
    let number = node.int().filter(|_| node.label.name() == Some("DeliveryState"))?;
    STATES.get(usize::try_from(number).ok()?).copied()
}

fn int16(bytes: &[u8], at: usize) -> Option<i16> {
    Some(i16::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn table(name: &str) -> &'static Schema {
    schema::find(name).expect("the records are in the tables")
}

impl Inside {
    fn push(&mut self, name: &'static str, (message, decoded): (Option<Message>, Decoded)) {
        self.messages.extend(message.map(|message| (name, message)));
        self.failure = self.failure.take().or(decoded.failure.map(|failure| failure.inside(name)));
    }

    fn fail(&mut self, name: &str, reason: Reason) {
        self.failure = self.failure.take().or(Some(Failure::new(0, reason).inside(name)));
    }

    /// Decodes a control record. Its key consists of a version and a type, each an int16. The value of an end marker
    /// comes after its version; values of the quorum's records begin with it.
    fn control(&mut self, record: &Record, budget: &mut Budget) {
        let number = record.key.as_ref().and_then(|key| int16(key, 2));
        let Some(number) = number else {
            self.control = Some("unknown");
            return self.fail("key", Reason::Truncated { needed: 4 });
        };
        let (control, name, at) = match number {
            0 => ("abort", "EndTxnMarker", 2),
            1 => ("commit", "EndTxnMarker", 2),
            2 => ("leader_change", "LeaderChangeMessage", 0),
            3 => ("snapshot_header", "SnapshotHeaderRecord", 0),
            4 => ("snapshot_footer", "SnapshotFooterRecord", 0),
            5 => ("kraft_version", "KRaftVersionRecord", 0),
            6 => ("kraft_voters", "VotersRecord", 0),
            _ => {
                self.control = Some("unknown");
                let number = number.into();
                return self.fail("key", Reason::UnknownType { what: "control record", number });
            }
        };
        self.control = Some(control);
        let Some((value, version)) = record.value.as_ref().and_then(|value| Some((value, int16(value, 0)?)))
        else {
            return self.fail("value", Reason::Truncated { needed: 2 });
        };
        self.push("value", decode_known(table(name), version.into(), value, at, budget));
    }

    /// Decodes key and value. Each comes after an int16: the type in the key, the version in the value.
    fn coordinator(&mut self, contents: Contents, record: &Record, budget: &mut Budget) {
        let Some((key, number)) = record.key.as_ref().and_then(|key| Some((key, int16(key, 0)?))) else {
            return self.fail("key", Reason::Truncated { needed: 2 });
        };
        // For groups, type 0 is an older version of the same key.
        let number = if contents == Contents::Offsets { number.max(1) } else { number };
        let of = |kind| {
            schema::ALL
                .iter()
                .find(|s| s.kind == kind && s.key == Some(number) && Contents::of_record(s) == contents)
        };
        let (Some(key_schema), Some(value_schema)) = (of(Kind::CoordinatorKey), of(Kind::CoordinatorValue))
        else {
            return self.fail("key", Reason::UnknownType { what: "record", number: number.into() });
        };
        self.push("key", decode_known(key_schema, 0, key, 2, budget));
        let Some(value) = &record.value else { return };
        match int16(value, 0) {
            Some(version) => {
                self.push("value", decode_known(value_schema, version.into(), value, 2, budget));
            }
            None => self.fail("value", Reason::Truncated { needed: 2 - value.len() }),
        }
    }

    /// Decodes a metadata record. In Kafka's log and in snapshots, records have no key, and the value is one metadata
    /// record. If the key is a version, the record is Ottla's: an entry of the log, which contains many metadata
    /// records, or the head of a snapshot.
    fn metadata(&mut self, ours: &str, record: &Record, budget: &mut Budget) {
        let Some(value) = &record.value else {
            return self.fail("value", Reason::UnexpectedNull);
        };
        let Some(key) = &record.key else {
            return self.push("value", metadata_record(value, 0, budget));
        };
        let Some(version) = int16(key, 0).filter(|_| key.len() == 2) else {
            return self.fail("key", Reason::Other("the key of an entry is its version"));
        };
        let mut found = decode_known(table(ours), version.into(), value, 0, budget);
        if let Some(message) = &mut found.0 {
            let damaged = open_payload(&mut message.nodes, value, budget);
            found.1.failure = found.1.failure.or(damaged);
        }
        self.push("value", found);
    }
}

const RECORDS: i64 = 1;
const MEMBERSHIP: i64 = 2;

/// Decodes the payload of an entry of Ottla's metadata log, or of the head of a snapshot.
fn open_payload(nodes: &mut [Node], frame: &Bytes, budget: &mut Budget) -> Option<Failure> {
    let kind = find(nodes, "Kind").map_or(Some(MEMBERSHIP), Node::int);
    let is_payload = |node: &&mut Node| matches!(node.label.name(), Some("Payload" | "Membership"));
    let payload = nodes.iter_mut().find(is_payload)?;
    let Value::Array(parts) = &mut payload.value else { return None };
    let mut first = None;
    for node in parts {
        let Value::Bytes(bytes) = &node.value else { continue };
        let (at, frame) = (node.span.end - bytes.len(), frame.slice(..node.span.end));
        let (message, decoded) = match kind {
            Some(RECORDS) => metadata_record(&frame, at, budget),
            // The field is opaque, so it stays bytes if this fails.
            Some(MEMBERSHIP) => match decode_known(table("VotersRecord"), 0, &frame, at, budget) {
                (message, decoded) if decoded.failure.is_none() => (message, decoded),
                _ => continue,
            },
            _ => continue,
        };
        first = first.or(decoded.failure);
        if let Some(message) = message {
            node.value = Value::Message(Box::new(message));
        }
    }
    first
}
