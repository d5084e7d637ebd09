//! The second pass of a replay, which commits records and progress together.
//!
//! Records are collected before their transaction begins, so that slow reads and `--rate` do not keep a
//! transaction open and block the consumers of the destination.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use ottla_admin::replay_progress::{Checkpoint, Checkpoints};
use ottla_client_sdk::internals::{commit_with_offsets, content_bytes, without_topic_creation};
use ottla_client_sdk::{Acks, CommittedOffset, Error, Record, TopicPartition, TransactionalProducer};
use tokio::time::Instant;

use super::ReplayArgs;
use super::checkpoint;
use super::plan::{Plan, Selection};
use super::reader::Reader;
use super::route::{Outgoing, Route, Router};
use crate::produce::{RateLimiter, abort_cause, until_visible};
use crate::progress::Progress;
use crate::session::{Session, stopped};

/// Limits of one transaction. A `read_uncommitted` consumer sees its records twice if it is aborted.
const RECORDS_MAX: usize = 2000;
const BYTES_MAX: usize = 4 << 20;
const COLLECT_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct Totals {
    /// Whether the first commit, which includes the reset of `--again`, has succeeded.
    pub has_started: bool,
    pub sent: u64,
    pub skipped: u64,
    pub unusable: u64,
    /// The records of a commit that was not acknowledged.
    pub unknown: u64,
}

/// What the next transaction commits.
#[derive(Default)]
struct Pending {
    records: Vec<Outgoing>,
    bytes: usize,
    skipped: u64,
    since: Option<Instant>,
}

struct Sender<'a, 'b> {
    args: &'a ReplayArgs,
    plan: &'a Plan,
    router: &'a mut Router<'b>,
    totals: &'a mut Totals,
    producer: TransactionalProducer,
    limiter: Option<RateLimiter>,
    bar: Progress,
    pending: Pending,
}

/// Returns false if a signal has interrupted the replay. `totals` is valid however it ends.
///
/// # Errors
/// Reading or a transaction has failed.
pub async fn run(
    args: &ReplayArgs,
    plan: &Plan,
    router: &mut Router<'_>,
    totals: &mut Totals,
    session: &Session,
) -> Result<bool> {
    let options = without_topic_creation(session.producer(Acks::All))
        .compression(args.compression.into())
        .partitioner(router.partitioner);
    let producer = options.transactional(&plan.group).start().await?;
    let (limiter, bar) = (args.rate.map(RateLimiter::new), Progress::of_offsets(plan.records()));
    let mut sender =
        Sender { args, plan, router, totals, producer, limiter, bar, pending: Pending::default() };
    let sent = sender.send_all(session).await;
    // Waits for the abort of a transaction that has failed.
    sender.producer.close().await?;
    if sent.is_ok() {
        until_visible(&plan.group, session).await;
    }
    sent
}

impl Sender<'_, '_> {
    async fn send_all(&mut self, session: &Session) -> Result<bool> {
        let mut stop = pin!(stopped());
        let mut checkpoints = self.take_over(session).await?;
        self.totals.has_started = true;
        self.router.topics.catch_up().await?;
        let reader = Reader::new(&session.client);
        for selection in self.plan.partitions.iter().filter(|selection| selection.has_work) {
            let done = checkpoints.entry(selection.place.clone()).or_default();
            for offsets in &selection.ranges {
                if !self.send_range(&reader, &selection.place, offsets, done, stop.as_mut()).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Reads the progress and commits it again. That applies `--again`, postpones the expiry, and checks the
    /// permission for the group before any record is sent.
    async fn take_over(&mut self, session: &Session) -> Result<Checkpoints> {
        // Starting the producer has fenced earlier runs. This call waits until their last commit is visible.
        session.admin().committed_offsets(&self.plan.group).await?;
        let mut checkpoints = checkpoint::load(&session.admin(), &self.plan.group).await?;
        for Selection { place, ranges, log, has_work } in &self.plan.partitions {
            if *has_work || checkpoints.contains_key(place) {
                let done = checkpoints.entry(place.clone()).or_default();
                done.insert(0..log.start);
                if self.args.again {
                    ranges.iter().for_each(|offsets| done.remove(offsets.clone()));
                    done.remove(log.end..i64::MAX);
                }
            }
        }
        let offsets = checkpoints.iter().map(|(place, done)| Ok((place.clone(), done.to_committed()?)));
        self.transact(&[], offsets.collect::<Result<_>>()?).await?;
        Ok(checkpoints)
    }

    async fn send_range(
        &mut self,
        reader: &Reader,
        place: &TopicPartition,
        offsets: &Range<i64>,
        done: &mut Checkpoint,
        mut stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<bool> {
        let start = done.next_from(offsets.start);
        let mut scan = reader.scan(place, start..offsets.end);
        // Where the current range of done offsets begins; `None` after an unusable record. Excluded records
        // never begin a range, so they do not split a gap in two.
        let mut range_start = Some(start);
        while let Some(record) = scan.next().await? {
            let is_stopped = stop.as_mut().now_or_never().is_some();
            if is_stopped || self.pending.is_due() {
                self.commit(place, done).await?;
            }
            if is_stopped {
                return Ok(false);
            }
            let offset = record.offset();
            let mut route =
                if done.contains(offset) { Route::Done } else { self.router.route(&record, false).await? };
            if matches!(&route, Route::Send(outgoing) if !self.plan.covers(outgoing)) {
                route = Route::Unusable("its topic was not in the plan".to_owned());
            }
            match route {
                Route::Excluded => continue,
                Route::Done => {}
                Route::Unusable(reason) => {
                    self.bar.suspend(|| self.router.list_unusable(&record, &reason));
                    if !self.args.skip_unusable {
                        self.totals.unusable += 1;
                        range_start = None;
                        continue;
                    }
                    self.pending.skipped += 1;
                    if self.totals.skipped + self.pending.skipped > self.plan.unusable {
                        bail!("more records are unusable than the plan showed, so the replay has stopped");
                    }
                }
                Route::Send(_) if range_start.is_none() && done.is_full() => {
                    self.commit(place, done).await?;
                    bail!(
                        "the replay has stopped at {place} offset {offset}, because its progress cannot store more unusable records"
                    );
                }
                Route::Send(outgoing) => {
                    if let Some(limiter) = &mut self.limiter {
                        limiter.wait().await;
                    }
                    self.pending.add(outgoing);
                }
            }
            done.insert(*range_start.get_or_insert(offset)..offset + 1);
        }
        // The range may end with transaction markers.
        if let Some(start) = range_start {
            done.insert(start..offsets.end);
        }
        self.commit(place, done).await?;
        Ok(true)
    }

    async fn commit(&mut self, place: &TopicPartition, done: &Checkpoint) -> Result<()> {
        let Pending { records, skipped, .. } = std::mem::take(&mut self.pending);
        let count = records.len() as u64;
        let committed = self.transact(&records, vec![(place.clone(), done.to_committed()?)]).await;
        if committed
            .as_ref()
            .is_err_and(|error| matches!(error.downcast_ref(), Some(Error::CommitUnknown { .. })))
        {
            self.totals.unknown = count;
        }
        committed.with_context(|| match records.first().zip(records.last()) {
            Some((first, last)) => {
                format!("cannot replay {place} offsets {} to {}", first.record.offset(), last.record.offset())
            }
            None => format!("cannot store the progress for {place}"),
        })?;
        self.totals.sent += count;
        self.totals.skipped += skipped;
        self.bar.add(count);
        Ok(())
    }

    async fn transact(
        &mut self,
        records: &[Outgoing],
        offsets: Vec<(TopicPartition, CommittedOffset)>,
    ) -> Result<()> {
        let mut names = BTreeSet::from([self.args.source.as_str()]);
        names.extend(records.iter().flat_map(|it| it.payload_topic().into_iter().chain([it.topic.as_str()])));
        let check_topics = || try_join_all(names.iter().map(|name| self.router.topics.check_unchanged(name)));
        // Records are fetched and sent by topic name, so the ids are checked after each of the two steps.
        check_topics().await?;
        let transaction = self.producer.begin();
        for outgoing in records {
            // The commit fails unless every record was written.
            let _delivery = transaction.send(to_record(outgoing)).await.map_err(abort_cause)?;
        }
        transaction.flush().await;
        check_topics().await?;
        Ok(commit_with_offsets(transaction, &self.plan.group, offsets).await.map_err(abort_cause)?)
    }
}

impl Pending {
    fn add(&mut self, outgoing: Outgoing) {
        self.bytes += content_bytes(&outgoing.record);
        self.since.get_or_insert_with(Instant::now);
        self.records.push(Outgoing { record: outgoing.record.detached(), ..outgoing });
    }

    fn is_due(&self) -> bool {
        self.records.len() >= RECORDS_MAX
            || self.bytes >= BYTES_MAX
            || self.since.is_some_and(|since| since.elapsed() >= COLLECT_MAX)
    }
}

fn to_record(outgoing: &Outgoing) -> Record<'_> {
    let record = outgoing.partition.into_iter().fold(Record::to(&outgoing.topic), Record::partition);
    let record = outgoing.record.key().into_iter().fold(record, Record::key);
    let record = outgoing.record.value().into_iter().fold(record, Record::value);
    outgoing.headers().fold(record, |record, (name, value)| record.header(name, value))
}
