//! `ottla table sync`: finds the selected topics, and runs a task for each.
//!
//! Records stay in the topic until their commit is due. Only then are they read, written and committed. So a
//! table that is idle or paused holds no rows, and every failure is handled by reading from the table's
//! position again.

mod consent;
mod fit;
mod remembered;
mod replaced;
mod round;
mod task;
#[cfg(test)]
mod tests;
mod tombstones;
mod turn;
mod upserting;
mod writer;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::task::Task;
use crate::budget::Pool;
use crate::commit::Recovery;
use crate::decoding::Decoding;
use crate::lag_group::{LagGroup, PUBLISH_INTERVAL};
use crate::source::{Listing, SourceTopic};
use crate::tables::Tables;
use crate::upsert::{IndexMemory, RowChanges};

/// Bounds of the time between two listings of topics, and between two polls of an idle topic.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);
const LISTING_MIN: Duration = Duration::from_millis(500);
/// Limits all idle topics together to 200 polls per second.
const POLL_PER_TOPIC: Duration = Duration::from_millis(5);
/// How long a continuous run keeps reading after the stop signal.
const DRAIN_MAX: Duration = Duration::from_secs(5);
const LAST_PUBLISH_MAX: Duration = Duration::from_secs(5);
/// The same note about the cluster is repeated at most this often.
const NOTE_INTERVAL: Duration = Duration::from_secs(600);

pub struct Options {
    /// Ends when each table has reached the end that its topic had at first.
    pub is_once: bool,
    pub commit_interval: Duration,
    /// With `is_once`, how long a table may fail without advancing.
    pub retry_max: Duration,
    pub has_maintenance: bool,
    /// The ids of the breaks that the user has accepted.
    pub accepted: Vec<String>,
    pub recovery: Option<Recovery>,
    /// Whether tables must have one row for each key.
    pub is_upsert: bool,
    pub index_memory: IndexMemory,
    pub group: String,
}

/// The field names are those of the command's JSON output.
#[derive(Debug, Serialize)]
pub struct Event {
    /// `None` if the event concerns all tables.
    pub topic: Option<String>,
    pub table: Option<String>,
    #[serde(flatten)]
    pub kind: EventKind,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum EventKind {
    Commit {
        rows: u64,
        bad_rows: u64,
        /// Only for an upsert table.
        #[serde(flatten)]
        changes: Option<RowChanges>,
    },
    Problem {
        paused: bool,
        message: String,
    },
    Resumed {
        message: String,
    },
    Note {
        message: String,
    },
    /// The last event of a table, with the totals of this run.
    Result {
        rows: u64,
        bad_rows: u64,
        #[serde(flatten)]
        changes: Option<RowChanges>,
        complete: bool,
        error: Option<String>,
    },
}

/// Counts offsets of all tables.
#[derive(Default)]
pub struct Progress {
    /// Those that were unread when their partition was first seen.
    pub backlog: AtomicU64,
    pub read: AtomicU64,
}

pub type Observer = Box<dyn Fn(Event) + Send + Sync>;

struct Topics {
    by_name: Listing,
    by_table: HashMap<String, Vec<String>>,
}

impl Topics {
    fn new(tables: &Tables, by_name: Listing) -> Topics {
        let mut by_table = HashMap::<_, Vec<_>>::new();
        for topic in by_name.keys() {
            by_table.entry(tables.name_of(topic)).or_default().push(topic.clone());
        }
        Topics { by_name, by_table }
    }
}

/// What the tasks of all tables share.
struct Shared {
    tables: Tables,
    decoding: Decoding,
    options: Options,
    observer: Observer,
    progress: Arc<Progress>,
    topics: watch::Sender<Topics>,
    /// Notified when a request has failed, because a leader may have changed.
    listing_wanted: Notify,
    /// After the stop signal, the time at which reading ends.
    stop: watch::Sender<Option<Instant>>,
    group: LagGroup,
    small: Pool,
    large: Pool,
    maintenance: Pool,
    comparisons: Pool,
}

/// Runs until all tables are done (`is_once`), or until `stop` completes and the tables have committed.
/// Returns false if a table has failed. The future is boxed so that it is compiled in this crate.
pub fn run(
    tables: Tables,
    listing: Listing,
    decoding: Decoding,
    options: Options,
    observer: Observer,
    progress: Arc<Progress>,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, bool> {
    let shared = Shared::new(tables, listing, decoding, options, observer, progress);
    Box::pin(async move {
        // The two loops never end, and can be cancelled at any point.
        let is_success = tokio::select! {
            is_success = supervise(&shared, stop) => is_success,
            () = shared.keep_listing() => false,
            () = shared.keep_publishing() => false,
        };
        shared.group.mark_stopped();
        let published = timeout(LAST_PUBLISH_MAX, shared.publish()).await;
        if let Err(message) =
            published.unwrap_or_else(|_elapsed| Err(shared.group_failure("the request timed out")))
        {
            shared.emit(None, EventKind::Note { message });
        }
        is_success
    })
}

async fn supervise(shared: &Arc<Shared>, mut stop: BoxFuture<'static, ()>) -> bool {
    let (mut tasks, mut running, mut is_success) = (JoinSet::new(), HashSet::new(), true);
    let (mut listings, mut has_new_listing) = (shared.topics.subscribe(), true);
    loop {
        if std::mem::take(&mut has_new_listing) {
            for topic in listings.borrow().by_name.keys().filter(|topic| running.insert((*topic).clone())) {
                tasks.spawn(Task::run(shared.clone(), topic.clone()));
            }
        }
        let is_ending = shared.options.is_once || shared.is_stopping();
        if is_ending && tasks.is_empty() {
            return is_success;
        }
        // All branches are cancel-safe.
        tokio::select! {
            _ = listings.changed(), if !is_ending => has_new_listing = true,
            () = &mut stop, if !shared.is_stopping() => {
                let drain = if shared.options.is_once { Duration::ZERO } else { DRAIN_MAX };
                shared.stop.send_replace(Some(Instant::now() + drain));
            }
            Some(ended) = tasks.join_next() => {
                let (topic, has_succeeded) = ended.expect("a table's task does not panic");
                running.remove(&topic);
                is_success &= has_succeeded;
            }
        }
    }
}

impl Shared {
    fn new(
        tables: Tables,
        listing: Listing,
        decoding: Decoding,
        options: Options,
        observer: Observer,
        progress: Arc<Progress>,
    ) -> Arc<Shared> {
        Arc::new(Shared {
            topics: watch::Sender::new(Topics::new(&tables, listing)),
            group: LagGroup::new(options.group.clone()),
            tables,
            decoding,
            options,
            observer,
            progress,
            listing_wanted: Notify::new(),
            stop: watch::Sender::new(None),
            // About 90 MiB for small turns and 200 for large ones. `Warehouse` limits metadata and merges.
            small: Pool::new(8, 48 << 20),
            large: Pool::new(3, 100 << 20),
            maintenance: Pool::new(4, 0),
            comparisons: Pool::new(1, 0),
        })
    }

    async fn keep_listing(&self) {
        let mut noted_at = None;
        loop {
            sleep(LISTING_MIN).await;
            let _elapsed = timeout(self.poll_interval().min(POLL_MAX), self.listing_wanted.notified()).await;
            if let Err(error) = self.list().await {
                self.note_rarely(&mut noted_at, format!("cannot list the topics: {error}"));
            }
        }
    }

    async fn list(&self) -> Result<(), ottla_client_sdk::Error> {
        self.topics.send_replace(Topics::new(&self.tables, self.tables.list().await?));
        Ok(())
    }

    async fn keep_publishing(&self) {
        let mut noted_at = None;
        loop {
            sleep(PUBLISH_INTERVAL).await;
            if let Err(message) = self.publish().await {
                self.note_rarely(&mut noted_at, message);
            }
        }
    }

    async fn publish(&self) -> Result<(), String> {
        let published = self.group.publish(&self.tables.source).await;
        published.map_err(|error| self.group_failure(&error.to_string()))
    }

    fn group_failure(&self, cause: &str) -> String {
        format!(
            "cannot report the lag in group {} (the tables are not affected): {cause}",
            self.options.group
        )
    }

    fn topic(&self, name: &str) -> Option<Arc<SourceTopic>> {
        self.topics.borrow().by_name.get(name).cloned()
    }

    /// Another selected topic with the same table name.
    fn colliding_topic(&self, topic: &str) -> Option<String> {
        self.topics
            .borrow()
            .by_table
            .get(&self.tables.name_of(topic))?
            .iter()
            .find(|it| *it != topic)
            .cloned()
    }

    fn poll_interval(&self) -> Duration {
        let count = self.topics.borrow().by_name.len() as u32;
        self.options.commit_interval.clamp(POLL_MIN, POLL_MAX).max(POLL_PER_TOPIC * count)
    }

    fn is_stopping(&self) -> bool {
        self.stop.borrow().is_some()
    }

    fn is_out_of_time(&self) -> bool {
        self.stop.borrow().is_some_and(|end| Instant::now() >= end)
    }

    async fn stopped(&self) {
        self.stop.subscribe().wait_for(Option::is_some).await.expect("the sender is alive");
    }

    fn emit(&self, topic: Option<&str>, kind: EventKind) {
        let table = topic.map(|topic| self.tables.name_of(topic));
        (self.observer)(Event { topic: topic.map(str::to_owned), table, kind });
    }

    fn note(&self, topic: &str, message: String) {
        self.emit(Some(topic), EventKind::Note { message });
    }

    fn note_rarely(&self, noted_at: &mut Option<Instant>, message: String) {
        if noted_at.is_none_or(|at| at.elapsed() >= NOTE_INTERVAL) {
            *noted_at = Some(Instant::now());
            self.emit(None, EventKind::Note { message });
        }
    }
}
