//! The consumer: a stream of the records of its assigned partitions.

mod assignment;
mod decode;
mod fetcher;
mod gaps;
mod hold;
mod options;
mod pending_seek;
mod progress;
mod record;
mod session;
mod statistics;
mod supervisor;
mod to_end;
mod truncation;

pub use options::{ConsumerOptions, Isolation, StartAt};
pub use pending_seek::PendingSeek;
pub use record::ConsumerRecord;

pub(crate) use assignment::not_assigned;
pub(crate) use decode::FetchedBatches;
pub(crate) use hold::{Hold, Outcome};
pub(crate) use progress::Start;

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::task::coop::poll_proceed;

use crate::committed::{self, Committer, OffsetAndEpoch};
use crate::error::Error;
use crate::health::Health;
use crate::offsets::{Position, TopicPartition};
use crate::statistics::ConsumerStatistics;
use assignment::{Assignment, NextItem};
use progress::Progress;

/// Reads partitions that you assign yourself ([`GroupConsumer`](crate::GroupConsumer) shares them with other members).
/// It is an endless [`Stream`] of records, in order within each partition. An error concerns one partition, and the
/// others are still read.
///
/// Its tasks stop when it is dropped.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::{Position, TopicPartition};
///
/// let mut consumer = client.consumer().start()?;
/// consumer.assign([(TopicPartition::new("greetings", 0), Position::Beginning)]).await?;
/// let record = consumer.recv().await?;
/// println!("{} {:?} {:?}", record.offset(), record.key(), record.value());
/// # Ok(())
/// # }
/// ```
pub struct Consumer {
    shared: Arc<Shared>,
    stop: Arc<Notify>,
    supervisor: Option<JoinHandle<()>>,
    current: Option<CurrentBatches>,
    records: VecDeque<ConsumerRecord>,
    /// The number of changes that `current` has been checked against.
    seen_changes: u64,
}

/// The fetched data that is being returned to the program.
struct CurrentBatches {
    batches: FetchedBatches,
    progress: Arc<Progress>,
    /// The offset after the batch whose records are in `records`.
    batch_end: i64,
}

impl CurrentBatches {
    /// Fills the empty `records` from the next batch; false when there is none left.
    fn decode(&mut self, position: i64, records: &mut VecDeque<ConsumerRecord>) -> Result<bool, Error> {
        let decoded = self.batches.next_batch(position, records).inspect_err(|_| records.clear())?;
        let Some((next, epoch)) = decoded else { return Ok(false) };
        // Written before the offsets, as `Progress` requires.
        self.progress.leader_epoch.store(epoch, Ordering::Relaxed);
        self.batch_end = next.max(position);
        Ok(true)
    }
}

/// State shared by the consumer's tasks.
pub(crate) struct Shared {
    options: ConsumerOptions,
    assignment: Mutex<Assignment>,
    /// Counts the changes that may have made fetched data invalid.
    changes: AtomicU64,
    /// Wakes the supervisor.
    wake_supervisor: Notify,
    /// Wakes every [`PendingSeek`] after a round of the supervisor.
    looked_up: Notify,
    /// Wakes the task that waits in [`Shared::finish`].
    finished: Notify,
    /// How often the program has asked for a record. Only one task writes it, so that no atomic increment is needed.
    polls: AtomicU64,
    /// How many records the program has got.
    returned: AtomicU64,
    /// Whether the program has ever taken statistics. Without that, no request is made for them.
    is_watched: AtomicBool,
    /// Whether the program is waiting for a record.
    is_waiting: AtomicBool,
    /// Set when a broker does not answer: the supervisor then looks up the leaders again.
    refresh_leaders: AtomicBool,
    /// Set while there is a [`Hold`].
    is_held: AtomicBool,
    /// Wakes the task that waits in [`Shared::positions_lost`].
    positions_lost: Notify,
}

impl Shared {
    /// A number that does not change while the program processes its records; `None` while it waits for more.
    pub(crate) fn work(&self) -> Option<u64> {
        (!self.is_waiting.load(Ordering::Relaxed)).then(|| self.polls.load(Ordering::Relaxed))
    }

    fn assignment(&self) -> MutexGuard<'_, Assignment> {
        self.assignment.lock().expect("no panic under this lock")
    }

    /// Changes the assignment and notifies all tasks.
    fn change<T>(&self, change: impl FnOnce(&mut Assignment) -> T) -> T {
        let result = change(&mut self.assignment());
        self.note_change();
        self.wake_supervisor.notify_one();
        self.assignment().wake();
        result
    }

    /// Marks fetched data as possibly invalid. If called under the assignment's lock, this takes effect before the next
    /// record.
    fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Makes partitions that the client is not authorized to read be tried again, without a seek.
    pub(crate) fn retry_denied(&self) {
        self.assignment().retries_denied = true;
    }

    pub(crate) fn add(&self, partitions: &[(TopicPartition, Start)]) {
        self.change(|assignment| assignment.add(partitions));
    }

    pub(crate) fn remove(&self, gone: impl Fn(&TopicPartition) -> bool) {
        self.change(|assignment| assignment.remove(gone));
    }

    /// Returns no more records of these partitions.
    pub(crate) fn pause_all(&self, places: &[TopicPartition]) {
        self.change(|assignment| {
            for place in places {
                // A partition that is no longer assigned returns none anyway.
                let _paused = assignment.pause(place, true);
            }
        });
    }

    /// Adds a partition that is not read before a seek, and reports why.
    pub(crate) fn add_failed(&self, place: &TopicPartition, error: Error) {
        self.change(|assignment| {
            assignment.add(&[(place.clone(), Position::Beginning.into())]);
            assignment.fail(place, &error);
            assignment.raise(error);
        });
    }

    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        self.assignment().partitions()
    }

    /// The offset of the next record to return, for each partition where it is known.
    pub(crate) fn positions(&self) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        let assignment = self.assignment();
        let places = assignment.partitions();
        places.into_iter().filter_map(|place| Some((place.clone(), assignment.position(&place)?))).collect()
    }

    pub(crate) fn done(&self) -> Vec<(TopicPartition, OffsetAndEpoch)> {
        self.assignment().done()
    }

    /// Waits until the program has finished its records of these paused partitions: it has asked for the next record,
    /// or has committed. Only one task may wait at a time.
    pub(crate) async fn finish(&self, places: &[TopicPartition]) {
        while self.assignment().is_processing(places) {
            self.finished.notified().await;
        }
    }

    /// Records that these positions have been committed.
    pub(crate) fn note_committed(&self, positions: &[(TopicPartition, OffsetAndEpoch)]) {
        self.assignment().commit(positions);
        self.finished.notify_one();
    }

    /// Whether, since the program last asked for a record, a partition has been removed whose returned records were not
    /// all committed.
    pub(crate) fn has_lost_uncommitted(&self) -> bool {
        self.assignment().has_lost_uncommitted
    }

    /// Whether a record was read before its partition was taken away and assigned again.
    pub(crate) fn is_before_assignment(&self, place: &TopicPartition, offset: i64) -> bool {
        self.assignment().is_before_assignment(place, offset)
    }

    pub(crate) fn raise(&self, error: Error) {
        self.assignment().raise(error);
    }
}

impl Consumer {
    pub(crate) fn start(options: ConsumerOptions) -> Consumer {
        options.client.start_monitor();
        let report_after = options.client.call_max();
        let shared = Arc::new(Shared {
            options,
            assignment: Mutex::new(Assignment::new(report_after)),
            changes: AtomicU64::new(0),
            wake_supervisor: Notify::new(),
            looked_up: Notify::new(),
            finished: Notify::new(),
            polls: AtomicU64::new(0),
            returned: AtomicU64::new(0),
            is_watched: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            refresh_leaders: AtomicBool::new(false),
            is_held: AtomicBool::new(false),
            positions_lost: Notify::new(),
        });
        let stop = Arc::new(Notify::new());
        let supervisor = tokio::spawn(supervisor::run(shared.clone(), stop.clone()));
        Consumer {
            shared,
            stop,
            supervisor: Some(supervisor),
            current: None,
            records: VecDeque::new(),
            seen_changes: 0,
        }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Assigns these partitions and no others. Reading starts at the given positions; a partition that has reached its
    /// offset already continues undisturbed. Await the result to know that the positions have been looked up.
    pub fn assign(&self, partitions: impl IntoIterator<Item = (TopicPartition, Position)>) -> PendingSeek {
        let mut partitions: Vec<(_, Start)> =
            partitions.into_iter().map(|(place, position)| (place, position.into())).collect();
        self.shared.change(|assignment| {
            assignment.remove(|place| !partitions.iter().any(|(kept, _)| kept == place));
            partitions.retain(|(place, start)| !assignment.is_at(place, *start));
            assignment.add(&partitions);
        });
        PendingSeek {
            shared: self.shared.clone(),
            places: partitions.into_iter().map(|(place, _)| place).collect(),
        }
    }

    /// Assigns the current partitions of a topic and no others. Reading starts at the given position, which has been looked
    /// up when this returns.
    ///
    /// # Errors
    /// [`Error::Topic`] when the topic does not exist; those of [`PendingSeek`].
    pub async fn assign_topic(&self, topic: &str, position: Position) -> Result<(), Error> {
        let known = self.shared.options.client.refresh_topic(topic).await?;
        let partitions =
            (0..known.partitions_count()).map(|index| (TopicPartition::new(topic, index), position));
        self.assign(partitions).await
    }

    /// The assigned partitions.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.assignment().partitions()
    }

    /// Continues reading at another position. Records that were fetched before are dropped. Await the result, as in
    /// `seek(&partition, Position::End)?.await?`, to know that the position has been looked up.
    ///
    /// # Errors
    /// [`Error::NotAssigned`].
    pub fn seek(&self, partition: &TopicPartition, position: Position) -> Result<PendingSeek, Error> {
        self.shared.change(|assignment| assignment.seek(partition, position))?;
        Ok(PendingSeek { shared: self.shared.clone(), places: vec![partition.clone()] })
    }

    /// Returns no more records of a partition until [`Consumer::resume`].
    ///
    /// # Errors
    /// [`Error::NotAssigned`].
    pub fn pause(&self, partition: &TopicPartition) -> Result<(), Error> {
        self.shared.change(|assignment| assignment.pause(partition, true))
    }

    /// Continues a partition after [`Consumer::pause`].
    ///
    /// # Errors
    /// [`Error::NotAssigned`].
    pub fn resume(&self, partition: &TopicPartition) -> Result<(), Error> {
        self.shared.change(|assignment| assignment.pause(partition, false))
    }

    /// The offset of the next record to be returned; `None` while it is being looked up.
    #[must_use]
    pub fn position(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared.assignment().position(partition).map(|position| position.offset)
    }

    /// The end of the readable part of a partition, as of the last fetch. To read all records, use
    /// [`Consumer::read_to_end`].
    #[must_use]
    pub fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared.assignment().end(partition)
    }

    /// A snapshot of lag, rates, retries, latencies and buffered bytes. Taking it resets nothing and waits for no broker.
    #[must_use]
    pub fn statistics(&self) -> ConsumerStatistics {
        self.shared.statistics()
    }

    /// Whether brokers respond and all assigned partitions can be read.
    #[must_use]
    pub fn health(&self) -> Health {
        self.shared.health()
    }

    /// Commits the positions of all partitions for a group without members. Records that were returned count as
    /// processed. To continue there later, look the offsets up with
    /// [`Admin::committed_offsets`](crate::Admin::committed_offsets).
    ///
    /// # Errors
    /// [`Error::Group`] with `UnknownMemberId` while the group has members.
    pub async fn commit_for(&self, group: &str) -> Result<(), Error> {
        let committer = Committer::without_membership(group);
        committed::commit(&self.shared.options.client, &committer, &self.shared.positions()).await
    }

    /// Waits for the next record. Cancel-safe: dropping the future loses no record.
    ///
    /// # Errors
    /// An error concerns one partition, which is not read before a [`Consumer::seek`]; the others are still read. Some
    /// failures are retried, and only reported once they have lasted for `unknown_topic_max` or `call_max`: missing
    /// topics and partitions, leaders that do not answer, and unknown errors.
    pub async fn recv(&mut self) -> Result<ConsumerRecord, Error> {
        let guard = WaitGuard(self);
        std::future::poll_fn(|context| guard.0.poll_record(context)).await
    }

    /// Waits for a record, and appends it to `records` with those that are already available, at most `limit` in total.
    /// Returns their number. This is cheaper than a call per record. Cancel-safe: dropping the future loses no record.
    ///
    /// # Errors
    /// The same as for [`Consumer::recv`].
    pub async fn recv_many(
        &mut self,
        records: &mut Vec<ConsumerRecord>,
        limit: usize,
    ) -> Result<usize, Error> {
        if limit == 0 {
            return Ok(0);
        }
        records.push(self.recv().await?);
        let mut count = 1;
        loop {
            let more = self.records.len().min(limit - count);
            records.extend(self.records.drain(..more));
            count += more;
            self.shared.count_returned(more);
            self.note_shown(records.last().expect("just put there"));
            if count == limit || !self.open_further_batch() {
                return Ok(count);
            }
        }
    }

    /// Stops the consumer and waits for its tasks, but not for any broker.
    pub async fn close(mut self) {
        self.stop_tasks().await;
    }

    /// Stops the tasks and waits for them.
    pub(crate) async fn stop_tasks(&mut self) {
        self.stop.notify_one();
        if let Some(supervisor) = self.supervisor.take() {
            // The task has ended, even if it has panicked.
            let _ended = supervisor.await;
        }
    }

    /// Polls for a record within tokio's cooperative budget: a program that always finds one would otherwise keep its
    /// thread from other tasks.
    pub(crate) fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumerRecord, Error>> {
        let turn = ready!(poll_proceed(context));
        let filled = ready!(self.poll_fill(context));
        turn.made_progress();
        Poll::Ready(filled.map(|()| self.take_record()))
    }

    /// Returns the first of `records`, which must not be empty.
    #[inline]
    fn take_record(&mut self) -> ConsumerRecord {
        let record = self.records.pop_front().expect("filled by the caller");
        self.note_shown(&record);
        self.shared.count_returned(1);
        record
    }

    /// Marks the returned records as processed, and waits until `records` is not empty.
    #[inline]
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        ready!(self.shared.poll_released(context));
        self.shared.is_waiting.store(false, Ordering::Relaxed);
        self.shared.polls.store(self.shared.polls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        if let Some(current) = &self.current {
            let done = current.progress.position.load(Ordering::Relaxed);
            current.progress.done.store(done, Ordering::Release);
        }
        loop {
            self.drop_stale();
            if !self.records.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if let Some(result) = self.open_batch() {
                match result {
                    Ok(()) => continue,
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
            match self.shared.assignment().next(context.waker()) {
                NextItem::Batches(batches, progress) => {
                    self.current = Some(CurrentBatches { batches, progress, batch_end: -1 });
                }
                NextItem::Error(error) => return Poll::Ready(Err(error)),
                NextItem::Nothing => {
                    self.shared.is_waiting.store(true, Ordering::Relaxed);
                    return Poll::Pending;
                }
            }
        }
    }

    /// Moves the position past this record.
    fn note_shown(&self, record: &ConsumerRecord) {
        if let Some(current) = &self.current {
            let next = if self.records.is_empty() { current.batch_end } else { record.offset() + 1 };
            current.progress.position.store(next, Ordering::Release);
            current.progress.shown.store(record.offset() + 1, Ordering::Release);
        }
    }

    /// Drops fetched data that is no longer valid.
    fn drop_stale(&mut self) {
        let changes = self.shared.changes.load(Ordering::Acquire);
        if changes == self.seen_changes {
            return;
        }
        self.seen_changes = changes;
        // `Shared::finish` may be waiting for this: the program has asked for the next record.
        self.shared.finished.notify_one();
        let stale = {
            let mut assignment = self.shared.assignment();
            // From here on the program works with the current assignment.
            assignment.has_lost_uncommitted = false;
            self.current.as_ref().is_some_and(|current| !assignment.is_current(&current.batches))
        };
        if stale {
            self.current = None;
            self.records.clear();
        }
    }

    /// Like `open_batch`, while the program has yet to process earlier records: nothing counts as done, and an error is
    /// left to the next call. Returns whether there was a batch.
    fn open_further_batch(&mut self) -> bool {
        let Some(current) = &mut self.current else { return false };
        let position = current.progress.position.load(Ordering::Relaxed);
        current.decode(position, &mut self.records).unwrap_or(false)
    }

    /// Decodes the next batch of the current data; `None` when there is none left.
    fn open_batch(&mut self) -> Option<Result<(), Error>> {
        let current = self.current.as_mut()?;
        let position = current.progress.position.load(Ordering::Relaxed);
        match current.decode(position, &mut self.records) {
            Ok(true) => {
                if self.records.is_empty() {
                    current.progress.position.store(current.batch_end, Ordering::Release);
                    current.progress.done.store(current.batch_end, Ordering::Release);
                }
                Some(Ok(()))
            }
            Ok(false) => {
                self.current = None;
                None
            }
            Err(error) => {
                let place = TopicPartition {
                    topic: current.batches.topic.clone(),
                    partition: current.batches.partition,
                };
                self.current = None;
                let mut assignment = self.shared.assignment();
                assignment.fail(&place, &error);
                assignment.meters.errors += 1;
                Some(Err(error))
            }
        }
    }
}

/// The program waits for a record until this is dropped.
struct WaitGuard<'a>(&'a mut Consumer);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.shared.is_waiting.store(false, Ordering::Relaxed);
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("assignment", &self.assignment()).finish_non_exhaustive()
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumerRecord, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context).map(Some)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        if let Some(supervisor) = self.supervisor.take() {
            supervisor.abort();
        }
    }
}

impl Isolation {
    pub(crate) fn code(self) -> i8 {
        match self {
            Isolation::Uncommitted => 0,
            Isolation::Committed => 1,
        }
    }
}
