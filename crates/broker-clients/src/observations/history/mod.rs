//! The last hour of partitions, topics, groups and clients, in memory. ExplainBroker returns it.
//!
//! 1. Requests and the groups' shards add to [`Tallies`]. Only what is used has one.
//! 2. Every five seconds, and before each answer, a sweep moves those into the running interval of the `Store`. It takes no lock of a
//!    partition or a shard, so that a disk that hangs does not stop it.
//! 3. Once a minute, older intervals are joined, and series that were idle for an hour are dropped.

mod answer;
mod clock;
mod curves;
mod store;
mod tallies;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::explain_broker::ExplainedHistory;
use ottla_protocol::history::{Kind, Measure};
use ottla_protocol::ids::Uuid;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::now_ms;
use crate::limits::METRICS_SERIES_MAX;
use crate::metrics::TopicTraffic;
use crate::metrics::budgets::{Budgets, Level, Limit};
pub use answer::{Present, Question};
use clock::Clock;
use curves::FINE_MS;
use store::{Change, Store};
pub use store::{Key, Source};
pub use tallies::{Progress, Tallies, Traffic};

pub struct History {
    pub tallies: Tallies,
    images: watch::Receiver<Arc<MetadataImage>>,
    /// It comes before the locks of the tallies. No request but ExplainBroker waits for it.
    inner: Mutex<Inner>,
    used_bytes: AtomicUsize,
}

struct Inner {
    clock: Clock,
    store: Store,
    /// Since the start, for the metrics. Topics beyond [`METRICS_SERIES_MAX`] are counted together, under zeros.
    totals: HashMap<Uuid, Traffic>,
}

impl History {
    /// With `bytes_max` 0 it counts nothing.
    pub fn new(
        bytes_max: usize,
        images: watch::Receiver<Arc<MetadataImage>>,
        budgets: &Budgets,
    ) -> Arc<Self> {
        let now_ms = now_ms();
        let inner =
            Inner { clock: Clock::new(now_ms), store: Store::new(bytes_max, now_ms), totals: HashMap::new() };
        let tallies = Tallies::new(bytes_max > 0);
        let history =
            Arc::new(Self { tallies, images, inner: Mutex::new(inner), used_bytes: AtomicUsize::new(0) });
        budgets.watch_part(Limit::HISTORY, &history, move |history| {
            Level::of(history.used_bytes.load(Ordering::Relaxed) as u64, bytes_max as u64)
        });
        history
    }

    /// Sweeps at the end of each interval, until the stop.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        while self.tallies.is_on() {
            let history = self.clone();
            let swept = tokio::task::spawn_blocking(move || history.sweep().0.clock.read(now_ms())).await;
            let Ok(now_ms) = swept else { return };
            let left = Duration::from_millis((FINE_MS - now_ms.rem_euclid(FINE_MS)).unsigned_abs());
            // All branches are cancel-safe.
            tokio::select! {
                () = tokio::time::sleep(left) => {}
                () = self.tallies.crowded.notified() => {}
                () = stop.cancelled() => return,
            }
        }
    }

    pub fn answer(&self, question: Question<'_>) -> ExplainedHistory {
        let (inner, now_ms) = self.sweep();
        inner.store.answer(question, now_ms)
    }

    /// The traffic of each topic since the start, by name.
    pub fn totals(&self) -> Vec<TopicTraffic> {
        let Inner { store, totals, .. } = &mut *self.lock();
        self.sweep_partitions(store, totals);
        let image = self.images.borrow().clone();
        let named = totals.iter().filter_map(|(id, traffic)| {
            let topic = if id.is_zero() { Arc::default() } else { image.topic_by_id(id)?.name.clone() };
            let measures = [Measure::RecordsIn, Measure::BytesIn, Measure::RecordsOut, Measure::BytesOut];
            Some(TopicTraffic { topic, counts: measures.map(|measure| traffic.get(measure).unsigned_abs()) })
        });
        let mut all: Vec<_> = named.collect();
        all.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
        all
    }

    /// The partitions that were used in the last hour, by topic id and index.
    pub fn active_partitions(&self) -> HashSet<(Uuid, i32)> {
        let partition =
            |key: &Key| if let Key::Partition(id, index) = key { Some((*id, *index)) } else { None };
        self.lock().store.series.keys().filter_map(partition).collect()
    }

    /// How many series were evicted for lack of memory since the start.
    pub fn evicted_count(&self) -> u64 {
        self.lock().store.evicted_count
    }

    /// Also returns the time.
    fn sweep(&self) -> (MutexGuard<'_, Inner>, i64) {
        let mut inner = self.lock();
        let Inner { clock, store, totals } = &mut *inner;
        let now_ms = clock.read(now_ms());
        store.skew_ms = clock.skew_ms;
        if self.tallies.take_overflow() {
            [Kind::Group, Kind::GroupPartition, Kind::Client]
                .into_iter()
                .for_each(|kind| store.lose(kind, now_ms));
        }
        self.sweep_partitions(store, totals);
        store.follow_sources();
        self.sweep_groups(store);
        self.tallies.take_clients().into_iter().for_each(|(key, change)| store.add(key, change));
        // Taken last, so that it has all topics that were counted.
        let image = self.images.borrow().clone();
        totals.retain(|id, _| id.is_zero() || image.topic_by_id(id).is_some());
        store.advance(now_ms, |id| image.topic_by_id(id).is_some());
        self.used_bytes.store(store.used_bytes, Ordering::Relaxed);
        (inner, now_ms)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no code panics while it holds the history")
    }

    /// Visits only the partitions that were used since the last call.
    fn sweep_partitions(&self, store: &mut Store, totals: &mut HashMap<Uuid, Traffic>) {
        let image = self.images.borrow().clone();
        let owner = |id: &Uuid| self.tallies.owner(image.topic_by_id(id).map(|topic| &topic.owner));
        let topics = self.tallies.take_partitions(|key, change| {
            store.add(
                Key::Partition(key.topic_id, key.index),
                Change { owner: owner(&key.topic_id), ..change },
            );
        });
        if totals.len() >= METRICS_SERIES_MAX {
            // Idle topics make room for those that are in use.
            totals.retain(|id, _| id.is_zero() || store.series.contains_key(&Key::Topic(*id)));
        }
        for (id, traffic) in topics {
            store.add(Key::Topic(id), Change { owner: owner(&id), ..traffic.change() });
            let has_room = totals.len() < METRICS_SERIES_MAX || totals.contains_key(&id);
            let total = totals.entry(if has_room { id } else { Uuid::ZERO }).or_default();
            *total = total.plus(traffic);
        }
    }

    fn sweep_groups(&self, store: &mut Store) {
        for (id, tally) in self.tallies.take_groups() {
            if tally.is_new {
                store.remove_group(&id);
            }
            // Only its coordinator hears of a share group's deletion. Others see its partitions go.
            let group = Key::Group(id.clone(), None);
            let is_coordinated = tally.group.source.is_some()
                || store.series.get(&group).is_some_and(|it| it.source.is_some());
            if !is_coordinated && tally.partitions.values().any(|(is_new, _)| *is_new) {
                store.series.remove(&group);
            }
            let partitions = tally.partitions.into_iter().map(|(place, it)| (Some(place), it));
            for (place, (is_new, change)) in partitions.chain([(None, (false, tally.group))]) {
                let key = Key::Group(id.clone(), place);
                if is_new {
                    store.series.remove(&key);
                }
                if change.source.as_ref().is_none_or(Source::lasts) {
                    store.add(key, change);
                }
            }
        }
    }
}
