//! Copies the tables' positions to a consumer group, so that lag displays and alerts cover them. The metadata
//! of each topic's first offset holds the writer's state for `status`, which thus also learns of errors that
//! prevent commits to the table. A writer never takes its position from the group.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use ottla_admin::times::now_ms;
use ottla_client_sdk::{CommittedOffset, Error, ErrorCode, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::columns::sql_name;
use crate::source::{Source, checksum};

/// An unchanged state is repeated this often.
const HEARTBEAT_MS: i64 = 15_000;
/// A writer that has been silent for this long counts as stopped.
pub(crate) const SILENCE_MS_MAX: i64 = 3 * HEARTBEAT_MS;
pub(crate) const PUBLISH_INTERVAL: Duration = Duration::from_millis(500);
/// Leaves room for two escaped errors within the default of `offset.metadata.max.bytes`.
const ERROR_BYTES_MAX: usize = 950;
/// Kafka writes the offsets of one request in one batch, whose size is limited.
const OFFSETS_PER_REQUEST: usize = 400;

/// The group of all writers of a destination.
pub fn default_group(label: &str, destination: &str) -> String {
    format!("ottla-table-{}-{:08x}", sql_name(label), checksum(destination.as_bytes()))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum TableState {
    Running,
    /// The writer repeats a request that fails.
    Retrying,
    /// The user has to act.
    Paused,
    Stopped,
    /// The table does not exist.
    Absent,
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Heartbeat {
    pub state: TableState,
    pub seen_ms: i64,
    /// The last error and its time. It is current in the states `Retrying` and `Paused`.
    pub error: Option<(String, i64)>,
    /// Why the last maintenance has failed.
    pub maintenance_error: Option<String>,
}

impl Heartbeat {
    pub fn find(offsets: &BTreeMap<TopicPartition, CommittedOffset>, topic: &str) -> Option<Heartbeat> {
        serde_json::from_str(&offsets.get(&TopicPartition::new(topic, 0))?.metadata).ok()
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Entry {
    /// By partition; empty while the table's position is unknown.
    pub offsets: Vec<(i32, i64)>,
    pub heartbeat: Heartbeat,
}

impl Entry {
    pub fn set_error(&mut self, error: &str) {
        self.heartbeat.error = Some((shortened(error), now_ms()));
    }

    pub fn set_maintenance_error(&mut self, error: Option<&str>) {
        self.heartbeat.maintenance_error = error.map(shortened);
    }
}

fn shortened(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}

pub(crate) struct LagGroup {
    name: String,
    /// By topic. `seen_ms` is the time of the last publication, or 0 after a change.
    entries: Mutex<BTreeMap<String, Entry>>,
}

impl LagGroup {
    pub fn new(name: String) -> LagGroup {
        LagGroup { name, entries: Mutex::default() }
    }

    pub fn update(&self, topic: &str, change: &dyn Fn(&mut Entry)) {
        let mut entries = self.entries.lock().expect("no panic under this lock");
        let entry = entries.entry(topic.to_owned()).or_default();
        let before = entry.clone();
        change(entry);
        if *entry != before {
            entry.heartbeat.seen_ms = 0;
        }
    }

    pub fn remove(&self, topic: &str) {
        self.entries.lock().expect("no panic under this lock").remove(topic);
    }

    pub fn mark_stopped(&self) {
        for entry in self.entries.lock().expect("no panic under this lock").values_mut() {
            (entry.heartbeat.state, entry.heartbeat.seen_ms) = (TableState::Stopped, 0);
        }
    }

    /// Commits the entries that are due. After an error, the next heartbeat repeats them.
    pub async fn publish(&self, source: &Source) -> Result<(), Error> {
        let (now, mut due) = (now_ms(), Vec::new());
        for (topic, entry) in self.entries.lock().expect("no panic under this lock").iter_mut() {
            if (now - entry.heartbeat.seen_ms).abs() >= HEARTBEAT_MS {
                entry.heartbeat.seen_ms = now;
                due.push((topic.clone(), entry.clone()));
            }
        }
        // Metadata cannot be stored without an offset, so an unknown one keeps its previous value.
        let lacks_first = |entry: &Entry| entry.offsets.first().is_none_or(|(partition, _)| *partition != 0);
        let mut previous = BTreeMap::new();
        if due.iter().any(|(_, entry)| lacks_first(entry)) {
            previous = source.group_offsets(&self.name).await?;
        }
        let mut offsets = Vec::new();
        for (topic, mut entry) in due {
            if lacks_first(&entry) {
                entry
                    .offsets
                    .push((0, previous.get(&TopicPartition::new(&topic, 0)).map_or(0, |it| it.offset)));
            }
            for (partition, offset) in entry.offsets {
                let metadata =
                    if partition == 0 { json!(entry.heartbeat).to_string() } else { String::new() };
                offsets
                    .push((TopicPartition::new(&topic, partition), CommittedOffset::new(offset, metadata)));
            }
        }
        for offsets in offsets.chunks(OFFSETS_PER_REQUEST) {
            match source.commit_group_offsets(&self.name, offsets).await {
                // The other offsets were stored, and that topic's table reports the problem.
                Err(Error::Partition {
                    code: ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed,
                    ..
                }) => {}
                result => result?,
            }
        }
        Ok(())
    }
}
