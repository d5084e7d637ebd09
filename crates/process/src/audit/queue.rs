//! The events that wait to be written to the audit topic. An event stays in the queue until its write is acknowledged. If the queue is
//! full, new events are dropped, and an event with their number takes their place as soon as there is room.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use ottla_protocol::generated::fetch_metadata::AuditRecord;
use ottla_protocol::text::escaped;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::event::{Event, Kind};
use crate::random;

/// Events are returned until they exceed this size.
const BATCH_BYTES: usize = 256 * 1024;

/// How many quarters of the queue may be in use when an event is added. Thus clients with few or no permissions cannot displace the record
/// of an administrative change.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    Other = 2,
    RepeatedChange = 3,
    Change = 4,
}

#[derive(Debug)]
pub struct EventQueue {
    node: i32,
    /// Distinguishes the event ids of this process from those of all others.
    run: u64,
    bytes_max: usize,
    /// A leaf.
    contents: Mutex<Contents>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Contents {
    records: VecDeque<AuditRecord>,
    bytes: usize,
    last_number: u64,
    /// The event about those that were dropped since the last acknowledgement.
    loss: Option<Event>,
    lost_total: u64,
}

#[derive(Serialize)]
struct Stored<'a> {
    id: &'a str,
    node: i32,
    #[serde(flatten)]
    event: &'a Event,
}

impl EventQueue {
    #[must_use]
    pub fn new(node: i32, bytes_max: usize) -> Self {
        Self { node, run: random::number(), bytes_max, contents: Mutex::default(), added: Notify::new() }
    }

    pub(super) fn push(&self, event: &Event, priority: Priority) {
        let mut contents = self.contents();
        if contents.bytes < self.bytes_max / 4 * priority as usize {
            return self.append(&mut contents, event);
        }
        contents.lost_total += 1;
        let loss = contents.loss.get_or_insert_with(|| loss("the queue for the audit topic was full"));
        *loss.count.get_or_insert(0) += 1;
        loss.time_ms = loss.time_ms.max(event.time_ms);
        loss.since_ms = Some(loss.since_ms.unwrap_or(i64::MAX).min(event.since_ms.unwrap_or(event.time_ms)));
    }

    /// Empties the queue, and returns its events as lines of JSON for [`EventQueue::restore`].
    #[must_use]
    pub fn take_lines(&self) -> Vec<u8> {
        let loss = self.contents().loss.take();
        loss.iter().for_each(|loss| self.record_loss(loss));
        let records = std::mem::take(&mut *self.contents()).records;
        records.iter().map(|record| &*record.json).collect::<Vec<_>>().join(&b'\n')
    }

    /// Adds the events of the node's previous process. Any other line stands for events that were lost with that process, and is the time
    /// of the oldest unless it is damaged.
    pub fn restore(&self, lines: &str) {
        #[derive(Deserialize)]
        struct Saved {
            id: String,
            time_ms: i64,
        }
        let mut since_ms = None;
        for line in lines.split('\n') {
            match serde_json::from_str(line) {
                Ok(Saved { id, time_ms }) => {
                    self.append_json(&mut self.contents(), id, time_ms, line.to_owned())
                }
                Err(_) => since_ms = Some(line.parse().unwrap_or(0)),
            }
        }
        if since_ms.is_some() {
            self.contents().lost_total += 1;
            self.record_loss(&Event { since_ms, ..loss("the node stopped before they were written") });
        }
    }

    /// Adds the losses that these events of a coordinator report to [`EventQueue::lost`]. A coordinator has
    /// no such metric itself, because its queue also overflows in a cluster without an audit topic.
    pub fn count_losses_in(&self, records: &[AuditRecord]) {
        #[derive(Deserialize)]
        struct Counted {
            event: Kind,
            count: u64,
        }
        let events = records.iter().filter_map(|record| serde_json::from_slice::<Counted>(&record.json).ok());
        let lost: u64 = events.filter(|it| it.event == Kind::Lost).map(|it| it.count).sum();
        self.contents().lost_total += lost;
    }

    fn record_loss(&self, event: &Event) {
        self.append(&mut self.contents(), event);
        let Event { count, since_ms, details, .. } = event;
        tracing::warn!(target: "audit", count, since_ms, "events are missing from the audit topic, because {details}");
    }

    fn append(&self, contents: &mut Contents, event: &Event) {
        contents.last_number += 1;
        let id = format!("{:016x}-{}", self.run, contents.last_number);
        let json = serde_json::to_string(&Stored { id: &id, node: self.node, event });
        let json = escaped(&json.expect("an event has only texts and numbers")).to_string();
        self.append_json(contents, id, event.time_ms, json);
    }

    fn append_json(&self, contents: &mut Contents, id: String, time_ms: i64, json: String) {
        contents.bytes += json.len();
        contents.records.push_back(AuditRecord {
            id: id.into(),
            time_ms,
            json: json.into(),
            ..Default::default()
        });
        self.added.notify_one();
    }

    /// The oldest events, enough for one batch.
    #[must_use]
    pub fn oldest(&self) -> Vec<AuditRecord> {
        let mut bytes = 0;
        let fits = |record: &&AuditRecord| {
            let has_room = bytes < BATCH_BYTES;
            bytes += record.json.len();
            has_room
        };
        self.contents().records.iter().take_while(fits).cloned().collect()
    }

    /// Removes the event with this id and all before it. An unknown id has no effect.
    pub fn acknowledge(&self, id: &str) {
        let mut contents = self.contents();
        let Some(last) = contents.records.iter().position(|record| record.id.as_str() == id) else { return };
        let bytes: usize = contents.records.drain(..=last).map(|record| record.json.len()).sum();
        contents.bytes -= bytes;
        let loss = contents.loss.take();
        drop(contents);
        if let Some(loss) = loss {
            self.record_loss(&loss);
        }
    }

    /// Waits until an event has been added since the last call. Only one task may wait.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// The number of events in the queue.
    #[must_use]
    pub fn queued(&self) -> u64 {
        self.contents().records.len() as u64
    }

    /// The size of the events in the queue, and its limit.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        (self.contents().bytes as u64, self.bytes_max as u64)
    }

    /// The number of events that were found to be lost since the start. An unknown number counts as one.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.contents().lost_total
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no code panics while it holds the queue")
    }
}

fn loss(cause: &str) -> Event {
    Event { details: cause.to_owned(), ..Event::new(Kind::Lost) }
}
