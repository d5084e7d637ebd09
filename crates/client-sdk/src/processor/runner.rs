//! Calls the handler for one record after the other, and commits what it has done.
//!
//! Results and changes of state stay in memory until the commit, so a slow handler never keeps a transaction open. A commit includes all
//! records that the member has returned, so one that is not handled is put back first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Instrument as _;

use super::Shared;
use super::changelog::{Checkpoint, Restored};
use super::listener::Event;
use super::output::{Mark, Output};
use super::state::{CHECKPOINT_KEY, State};
use crate::concurrent::{HandlerError, Outcome, RetryPolicy, Verdict, dead_letters, guarded, may_pass};
use crate::consumer::ConsumerRecord;
use crate::error::{Error, Reason};
use crate::group::GroupConsumer;
use crate::offsets::TopicPartition;
use crate::producer::{TransactionalOptions, TransactionalProducer};
use crate::record::Record;
use crate::retry::Backoff;

/// A transaction is committed early at this size, so that it is written well within its timeout.
const TRANSACTION_BYTES_MAX: usize = 8 << 20;

pub(super) struct Settings {
    pub producer: TransactionalOptions,
    pub commit_every: Duration,
    pub work_max: Duration,
    pub retry: RetryPolicy,
    pub dead_letter_topic: Option<String>,
}

pub(super) struct Runner {
    pub consumer: GroupConsumer,
    /// `None` before the first transaction, and after the producer was fenced.
    pub producer: Option<TransactionalProducer>,
    pub events: mpsc::UnboundedReceiver<Event>,
    shared: Arc<Shared>,
    settings: Settings,
    partitions: BTreeMap<i32, Partition>,
    /// The size of their states.
    state_bytes: usize,
    /// When the first paused partition is resumed.
    resume_at: Option<Instant>,
    output: Output,
    /// `None` if no record was returned since the last transaction.
    pending: Option<Pending>,
    /// Halved when a transaction fails, until it can be written in time, or a record whose results are rejected is alone.
    records_max: usize,
    backoff: Backoff,
}

struct Partition {
    state: State,
    topic_id: Uuid,
    /// The offset after the last handled record, and after the last committed one.
    offset: i64,
    committed_offset: i64,
    failing: Option<Failing>,
}

/// A record that was put back after a failure.
#[derive(Default)]
struct Failing {
    offset: i64,
    attempts: u32,
    /// The attempts that count towards the limit.
    counted: u32,
    paused_until: Option<Instant>,
    /// Why its results cannot be written.
    rejection: Option<Error>,
}

/// The next transaction.
struct Pending {
    commit_at: Instant,
    records: usize,
    dead_letters: u64,
    changed_bytes: usize,
    /// The partition of the last handled record, and its failure if it has become a dead letter.
    last: (i32, Option<Reason>),
}

impl Runner {
    pub fn new(
        consumer: GroupConsumer,
        events: mpsc::UnboundedReceiver<Event>,
        shared: Arc<Shared>,
        settings: Settings,
    ) -> Runner {
        Runner {
            consumer,
            producer: None,
            events,
            shared,
            settings,
            partitions: BTreeMap::new(),
            state_bytes: 0,
            resume_at: None,
            output: Output::default(),
            pending: None,
            records_max: usize::MAX,
            backoff: Backoff::default(),
        }
    }

    /// Runs until [`Event::Stop`] or a failure. What was handled before is committed in both cases.
    pub async fn run<H>(&mut self, handler: &H) -> Result<(), Error>
    where
        H: AsyncFn(&ConsumerRecord, &mut State, &mut Output) -> Result<(), HandlerError>,
    {
        // This ends an open transaction of a static member's predecessor, for which the restoration would otherwise wait.
        if let Err(error) = self.start_producer().await {
            self.recover(error).await?;
        }
        let stopped = loop {
            let wake_at =
                self.pending.as_ref().map(|it| it.commit_at).into_iter().chain(self.resume_at).min();
            // All are cancel-safe. The timer comes last, since it is costly to register for each record.
            tokio::select! {
                biased;
                Some(event) = self.events.recv() => match event {
                    Event::Stop(result) => break result,
                    Event::Restored(restored) => {
                        self.commit_or_recover().await?;
                        self.partitions.extend(restored.into_iter().map(|it| (it.partition, it.into())));
                        self.count_state();
                    }
                    Event::Removed(places, _forgotten) => {
                        self.commit_or_recover().await?;
                        places.iter().for_each(|place| drop(self.partitions.remove(&place.partition)));
                        // The records of a failed transaction may now belong to another member.
                        self.shared.commit_failure.clear();
                        self.count_state();
                    }
                },
                received = self.consumer.recv() => match received {
                    Ok(record) => if let Err(error) = self.handle(&record, handler).await {
                        self.put_back(&record);
                        break Err(error);
                    },
                    Err(error) if may_pass(&error) => tracing::warn!(%error, "the processor keeps trying"),
                    Err(error) => break Err(error),
                },
                () = async { sleep_until(wake_at.unwrap_or_else(Instant::now)).await }, if wake_at.is_some() => {}
            }
            let now = Instant::now();
            if self.resume_at.is_some_and(|at| at <= now) {
                self.resume_partitions(now);
            }
            if self.pending.as_ref().is_some_and(|it| {
                it.commit_at <= now
                    || it.records >= self.records_max
                    || it.changed_bytes + self.output.bytes() >= TRANSACTION_BYTES_MAX
            }) {
                self.commit_or_recover().await?;
            }
        };
        let committed = self.commit_or_recover().await;
        stopped.and(committed)
    }

    /// Handles a record or puts it back.
    ///
    /// # Errors
    /// The reason to stop. The record has had no effect.
    async fn handle<H>(&mut self, record: &ConsumerRecord, handler: &H) -> Result<(), Error>
    where
        H: AsyncFn(&ConsumerRecord, &mut State, &mut Output) -> Result<(), HandlerError>,
    {
        let (began, changelog) = (Instant::now(), &self.shared.changelog);
        let pending = self.pending.get_or_insert_with(|| Pending {
            commit_at: began + self.settings.commit_every,
            records: 0,
            dead_letters: 0,
            changed_bytes: 0,
            last: (-1, None),
        });
        // The record may belong to an assignment whose state is still among the events.
        let Some(partition) = self.partitions.get_mut(&record.partition()).filter(|_| self.events.is_empty())
        else {
            self.put_back(record);
            return Ok(());
        };
        if record.offset() < partition.offset {
            return Err(changelog.repeated(record, partition.offset));
        }
        let failing = partition.failing.as_ref().filter(|it| it.offset == record.offset());
        let (attempts, counted) = failing.map_or((1, 1), |it| (it.attempts + 1, it.counted + 1));
        let (mark, others_bytes) = (self.output.mark(), self.state_bytes - partition.state.bytes());
        self.shared.is_handling.store(true, Ordering::Relaxed);
        let handled = match failing.and_then(|it| it.rejection.as_ref()) {
            Some(rejection) => Err(HandlerError::permanent(format!(
                "its results or its state cannot be written: {rejection}"
            ))),
            None => {
                let call = async { handler(record, &mut partition.state, &mut self.output).await };
                guarded(call, self.settings.work_max)
                    .instrument(record.span_in_group(Some(&changelog.group)))
                    .await
            }
        };
        self.shared.is_handling.store(false, Ordering::Relaxed);
        let fits = changelog.check_size(others_bytes + partition.state.bytes());
        if handled.is_err() || fits.is_err() {
            partition.state.undo_attempt();
            self.output.truncate(mark);
        }
        let dead_letter_topic = self.settings.dead_letter_topic.as_deref();
        let (outcome, failure) = match handled {
            Ok(()) => (fits.map_or_else(Outcome::Stop, |()| Outcome::Handled), None),
            Err(failure) => {
                match self.settings.retry.judge(record, attempts, counted, failure, dead_letter_topic) {
                    Verdict::Outcome(outcome) => (outcome, None),
                    Verdict::DeadLetter { to, cause } => {
                        let headers = dead_letters::headers(record, &changelog.group, attempts, &cause);
                        self.output.send(dead_letters::letter(to, record, &headers));
                        (Outcome::DeadLetter, Some(cause))
                    }
                }
            }
        };
        self.shared.meters().handlers.count(&outcome, began.elapsed());
        match outcome {
            Outcome::Handled | Outcome::DeadLetter => {
                self.shared.uncommitted.store(pending.records as u64 + 1, Ordering::Relaxed);
                pending.changed_bytes += partition.state.keep_attempt();
                pending.dead_letters += u64::from(failure.is_some());
                (pending.records, pending.last) = (pending.records + 1, (record.partition(), failure));
                (partition.offset, self.state_bytes) =
                    (record.offset() + 1, others_bytes + partition.state.bytes());
            }
            Outcome::RetryAt { until, is_counted } => {
                let (offset, counted) = (record.offset(), counted - u32::from(!is_counted));
                partition.failing =
                    Some(Failing { offset, attempts, counted, paused_until: Some(until), rejection: None });
                self.resume_at = Some(self.resume_at.map_or(until, |at| at.min(until)));
                self.consumer.reader().shared().put_back(record, true);
            }
            Outcome::Stop(error) => return Err(error),
        }
        Ok(())
    }

    fn put_back(&self, record: &ConsumerRecord) {
        self.consumer.reader().shared().put_back(record, false);
    }

    fn resume_partitions(&mut self, now: Instant) {
        for (index, partition) in &mut self.partitions {
            if partition
                .failing
                .as_mut()
                .and_then(|it| it.paused_until.take_if(|until| *until <= now))
                .is_some()
            {
                let place = TopicPartition { topic: self.shared.changelog.input.clone(), partition: *index };
                // It fails only for a partition that is no longer assigned.
                let _unassigned = self.consumer.reader().resume(&place);
            }
        }
        self.resume_at = self.partitions.values().filter_map(|it| it.failing.as_ref()?.paused_until).min();
    }

    fn count_state(&mut self) {
        self.state_bytes = self.partitions.values().map(|it| it.state.bytes()).sum();
        let mut meters = self.shared.meters();
        meters.state_bytes = self.state_bytes;
        meters.state_keys = self.partitions.values().map(|it| it.state.entries().len()).sum();
    }

    /// Commits. After a failure that is no reason to stop, the same records are handled again.
    async fn commit_or_recover(&mut self) -> Result<(), Error> {
        let Some(Pending { records, last: (index, dead_letter), .. }) = &self.pending else { return Ok(()) };
        let (records, index, dead_letter) = (*records, *index, dead_letter.clone());
        let last_offset = self.partitions.get(&index).map(|it| it.offset - 1);
        let result = self.commit().await;
        self.shared.changelog.check_id()?;
        self.records_max =
            if result.is_ok() { self.records_max.saturating_mul(2) } else { (records / 2).max(1) };
        match result {
            Ok(()) => self.backoff = Backoff::default(),
            Err(Error::Aborted { cause: Some(cause), .. }) if records > 0 && is_rejection(&cause) => {
                let Some((partition, offset)) =
                    self.partitions.get_mut(&index).zip(last_offset).filter(|_| records == 1)
                else {
                    return Ok(());
                };
                if let Some(source) = dead_letter {
                    let topic = self.shared.changelog.input.to_string();
                    return Err(Error::DeadLetter { topic, partition: index, offset, source, last: cause });
                }
                // A later record may have paused the partition.
                let paused_until = partition.failing.as_ref().and_then(|it| it.paused_until);
                partition.failing =
                    Some(Failing { offset, paused_until, rejection: Some(*cause), ..Failing::default() });
            }
            Err(error) => {
                self.shared.commit_failure.note(&error);
                self.recover(error).await?;
            }
        }
        Ok(())
    }

    /// Pauses after a failure of the producer, or returns it if no retry can help.
    async fn recover(&mut self, error: Error) -> Result<(), Error> {
        match &error {
            // The transaction has timed out. If a second instance has the same id, the group fences one of them.
            Error::Fenced { .. } => self.producer = None,
            // The member gives up its partitions, and their state is restored once the outcome is known.
            Error::CommitUnknown { .. } => {}
            Error::Aborted { cause: Some(cause), .. } if may_pass(cause) => {}
            error if may_pass(error) => {}
            _ => return Err(error),
        }
        use ErrorCode::{IllegalGeneration, RebalanceInProgress, StaleMemberEpoch};
        if matches!(error.code(), Some(IllegalGeneration | RebalanceInProgress | StaleMemberEpoch)) {
            tracing::info!("the group has rebalanced during a commit; continuing from the last transaction");
        } else {
            tracing::warn!(%error, "the processor cannot commit; continuing from its last transaction");
        }
        sleep(self.backoff.next()).await;
        Ok(())
    }

    /// Commits the pending transaction, or undoes it in the state and in the member's positions.
    async fn commit(&mut self) -> Result<(), Error> {
        let Some(Pending { dead_letters, .. }) = self.pending.take() else { return Ok(()) };
        let result = self.write().await;
        self.output.truncate(Mark::default());
        self.shared.uncommitted.store(0, Ordering::Relaxed);
        for partition in self.partitions.values_mut() {
            partition.state.end_transaction(result.is_ok());
            partition.offset = if result.is_ok() { partition.offset } else { partition.committed_offset };
            partition.committed_offset = partition.offset;
        }
        if result.is_err() {
            self.consumer.handle().rewind();
        }
        self.count_state();
        match result {
            Ok(()) => {
                self.shared.commit_failure.clear();
                let mut meters = self.shared.meters();
                meters.commits += 1;
                meters.dead_letters += dead_letters;
            }
            Err(_) => self.shared.meters().aborts += 1,
        }
        result
    }

    async fn start_producer(&mut self) -> Result<(), Error> {
        if self.producer.is_none() {
            let producer = self.settings.producer.clone().offsets_of(&self.consumer).start().await?;
            self.shared.meters().producer = Some(producer.handle());
            self.producer = Some(producer);
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), Error> {
        self.start_producer().await?;
        let transaction = self.producer.as_mut().expect("it was just started").begin();
        // The commit fails unless every record is written, so the deliveries are not awaited.
        for record in self.output.records() {
            let _delivery = transaction.send(record).await?;
        }
        for (index, partition) in self.partitions.iter().filter(|(_, it)| it.offset != it.committed_offset) {
            let Partition { state, topic_id, offset, .. } = partition;
            let checkpoint = Checkpoint { topic_id: *topic_id, offset: *offset, keys: state.entries().len() }
                .encode(&self.shared.changelog.group);
            let record = Record::to(&self.shared.changelog.topic).partition(*index);
            for (key, value) in state.changes() {
                let _delivery = transaction.send(Record { value, ..record.clone().key(key) }).await?;
            }
            let _delivery = transaction.send(record.key(CHECKPOINT_KEY).value(&checkpoint)).await?;
        }
        // Only the acknowledgements show where the records have gone.
        transaction.flush().await;
        self.shared.changelog.check_id()?;
        transaction.commit().await
    }
}

impl From<Restored> for Partition {
    fn from(Restored { state, topic_id, offset, .. }: Restored) -> Partition {
        Partition { state, topic_id, offset, committed_offset: offset, failing: None }
    }
}

/// Whether one record is the cause of the error, so that the others can be written without it.
fn is_rejection(error: &Error) -> bool {
    use ErrorCode::{
        InvalidRecord, InvalidTimestamp, InvalidTopicException, MessageTooLarge, RecordListTooLarge,
    };
    matches!(error, Error::RecordTooLarge { .. } | Error::NoSuchPartition { .. })
        || matches!(
            error.code(),
            Some(
                InvalidRecord
                    | InvalidTimestamp
                    | InvalidTopicException
                    | MessageTooLarge
                    | RecordListTooLarge
            )
        )
}
