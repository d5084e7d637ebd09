//! Moves batches: for each partition a reader and a writer, joined by a short channel. Only tails, rate limits and
//! the gaps that may have had tombstones make it look into a run.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::records::Batches;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ledger::Log;
use super::meter::Work;
use super::{Link, PARTITIONS_AT_ONCE, tombstones};
use crate::error::Error;
use crate::model::{Cut, Partition, Run};
use crate::salvage::retain;

/// Takes one partition of the sink further.
pub(super) struct Job<'a> {
    pub partition: Partition<'a>,
    pub log: &'a Log,
    /// The start of the source's log.
    pub start: i64,
    pub until: i64,
    /// If only what belongs to this cut is copied.
    pub only: Option<&'a Cut>,
}

impl Job<'_> {
    pub(super) fn is_due(&self) -> bool {
        let end = self.log.end.get();
        end < self.until || self.log.start.get() < self.start.min(end)
    }

    pub(super) fn work(&self) -> Work {
        self.log.work(self.log.end.get().max(self.start), self.until)
    }
}

/// Does the jobs in their order. After the deadline no further read begins. A backup goes on after `Replaced`, so that the jobs of the other
/// topics are done first.
pub(super) async fn transfer(
    link: &Link<'_>,
    jobs: &[Job<'_>],
    deadline: Option<Instant>,
) -> Result<(), Error> {
    let deleted = &RefCell::new(BTreeSet::<String>::new());
    stream::iter(jobs)
        .map(Ok)
        .try_for_each_concurrent(PARTITIONS_AT_ONCE, |job| async move {
            if deleted.borrow().contains(&job.partition.topic.name) {
                return Ok(());
            }
            let sent = match copy(link, job, deadline).await {
                Ok(sent) => sent,
                Err(Error::Replaced(name)) if link.sink.is_continued() => {
                    deleted.borrow_mut().insert(name);
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            let log = job.log;
            if sent.end > log.end.get() || sent.start > log.start.get() {
                log.served.set(Some(Instant::now()));
            }
            log.copied_offsets.update(|sum| sum + sent.offsets);
            log.copied_bytes.update(|sum| sum + sent.bytes);
            log.start.set(sent.start);
            log.end.set(sent.end);
            Ok(())
        })
        .await?;
    let first = deleted.take().pop_first();
    first.map_or(Ok(()), |name| Err(Error::Replaced(name)))
}

async fn copy(link: &Link<'_>, job: &Job<'_>, deadline: Option<Instant>) -> Result<Sent, Error> {
    loop {
        let (sender, receiver) = mpsc::channel(1);
        let written = link.sink.write(job.partition, job.log.end.get(), receiver);
        let (sent, ()) = tokio::try_join!(feed(link, job, sender, deadline), written)?;
        if !sent.has_met_gap {
            return Ok(sent);
        }
        // Only once: nothing is inherited afterwards.
        link.sink.rewind(job.partition);
        for offset in [&job.log.start, &job.log.end, &job.log.inherited_end] {
            offset.set(0);
        }
        link.meter.add(job.log.work(job.start, sent.end));
    }
}

fn is_over(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

struct Sent {
    start: i64,
    end: i64,
    offsets: u64,
    bytes: u64,
    /// It has stopped before a gap that asks for [`Sink::rewind`].
    has_met_gap: bool,
}

async fn feed(
    link: &Link<'_>,
    job: &Job<'_>,
    sender: mpsc::Sender<Run>,
    deadline: Option<Instant>,
) -> Result<Sent, Error> {
    let mut sent =
        Sent { start: job.log.start.get(), end: job.log.end.get(), offsets: 0, bytes: 0, has_met_gap: false };
    let until = job.until.max(sent.end);
    let first = sent.end.max(job.start).min(until);
    let mut at = first;
    loop {
        let _turn = link.rate.turn().await;
        // The first read is made in any case, so that a long wait for the turn is not in vain.
        if at > first && is_over(deadline) {
            return Ok(sent);
        }
        let mut run =
            if at < until { link.source.read(job.partition, at, until).await? } else { Run::default() };
        if job.log.tenure.get().is_some_and(|verified| link.source.tenure(job.partition) != Some(verified)) {
            return Ok(sent);
        }
        run.next = run.next.clamp(at, until);
        run.log_start = run.log_start.max(job.start).max(sent.start);
        if link.sink.is_continued()
            && run.log_start < job.log.inherited_end.get()
            && has_gap(&run, at)
            && !link.source.has_skipped(job.partition, at..run.next)
        {
            return Ok(Sent { has_met_gap: true, ..sent });
        }
        if !link.sink.is_continued()
            && tombstones::is_at_risk(job.partition, job.log, &run, sent.end)
            && has_gap(&run, at.max(run.log_start))
        {
            // First: after the write, nothing would show the gap again.
            link.sink.keep_missed_tombstones(job.partition.topic).await?;
            link.notes.tell([tombstones::missed(&job.partition.topic.name)]);
            job.log.complete_ms.set(None);
        }
        loop {
            let mut piece = split_off(&mut run, link.rate.piece_bytes());
            link.rate.pay(piece.batches.len()).await;
            if let Some(cut) = job.only {
                piece.batches = retain(&piece.batches, |header| cut.has(header));
            }
            let work = job.log.work(at, piece.next);
            link.meter.copied(work, piece.batches.len());
            sent.offsets += job.log.work(at.max(piece.log_start), piece.next).offsets;
            at = piece.next;
            // A gap is passed on with what follows it: a log's start may lie within a batch, and the sink cannot end there.
            if !piece.batches.is_empty() || at == until {
                sent.bytes += piece.batches.len() as u64;
                (sent.start, sent.end) = (piece.log_start, piece.next);
                if sender.send(piece).await.is_err() {
                    // The writer has failed, and says why.
                    return Ok(sent);
                }
            }
            if run.batches.is_empty() {
                break;
            }
        }
        if at == until {
            return Ok(sent);
        }
    }
}

/// Whether an offset of a run that was read at `from` has no record.
fn has_gap(run: &Run, from: i64) -> bool {
    let mut next = from;
    for batch in Batches::new(&run.batches).flatten() {
        let header = batch.header();
        if header.base_offset.0 > next || header.records_count <= header.last_offset_delta {
            return true;
        }
        next = header.next_offset().0;
    }
    next < run.next
}

/// Takes the first batches of a run: at least one, and more up to `bytes_max`.
fn split_off(run: &mut Run, bytes_max: usize) -> Run {
    let (mut bytes, mut next) = (run.batches.len(), run.next);
    if bytes > bytes_max {
        let mut size = 0;
        for batch in Batches::new(&run.batches).flatten() {
            if size > 0 && size + batch.header().size_bytes() > bytes_max {
                bytes = size;
                break;
            }
            size += batch.header().size_bytes();
            next = batch.header().next_offset().0;
        }
        if bytes == run.batches.len() {
            next = run.next;
        }
    }
    Run { batches: run.batches.split_to(bytes), next, log_start: run.log_start.min(next) }
}
