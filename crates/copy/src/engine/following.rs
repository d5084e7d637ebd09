//! Keeps up with the source, in passes: bounds, then batches. A round begins with a pass that reads positions first, and takes as many
//! passes as it needs to be complete (`rounds`). Then its positions go into the sink.
//!
//! A pass ends after a few seconds however much is left, and the next one begins with the partitions that have waited longest. So the
//! lag stays fresh, and no partition holds up the records of the others.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Link;
use super::ledger::{Ledger, count_groups};
use super::meter::Work;
use super::rounds::OpenRound;
use super::transfer::{Job, transfer};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Position, Round, Topic, now_ms};
use crate::report::Note;

/// How long a pass copies: at least this, and so many times as long as the rest of it takes.
const PASS_MIN: Duration = Duration::from_secs(2);
const PASS_FACTOR: u32 = 8;
const IDLE_PAUSE: Duration = Duration::from_millis(200);
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
const CATALOG_INTERVAL: Duration = Duration::from_secs(10);
/// Positions that have not changed are committed again, so that they do not expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// A round is an entry of the sink's metadata log, which grows with the partitions. So it is kept this often, or once in so long for each
/// partition.
const KEEPING_INTERVAL: Duration = Duration::from_secs(1);
const KEEPING_INTERVAL_EACH: Duration = Duration::from_micros(300);
/// Brokers abort a transaction after this time by default.
const UNDECIDED_MS_MAX: i64 = 60_000;

struct Follower {
    /// Of the last pass.
    bounds: ByPartition<Bounds>,
    open: Option<OpenRound>,
    /// The last round that the sink has got, and when.
    kept: Option<(Round, Instant)>,
    committed: BTreeSet<Position>,
    renewed: Instant,
    cataloged: Option<Instant>,
    /// What the last pass took besides copying.
    overhead: Duration,
    /// Whether a pass has failed, maybe in the middle of a write.
    is_unsure: bool,
}

/// Ends when other runs have taken over or finished all topics. Returns the number of groups.
pub(super) async fn follow(link: &Link<'_>, ledger: &mut Ledger) -> Result<usize, Error> {
    let now = Instant::now();
    let mut follower = Follower {
        bounds: ByPartition::new(),
        open: None,
        kept: None,
        committed: BTreeSet::new(),
        renewed: now,
        cataloged: Some(now),
        overhead: Duration::ZERO,
        is_unsure: false,
    };
    while !(ledger.is_superseded && ledger.copying.is_empty()) {
        let taken = match follower.pass(link, ledger).await {
            Ok(taken) => taken,
            Err(error) => {
                follower.is_unsure = true;
                ride_out(link, ledger, error).await?
            }
        };
        for name in taken {
            ledger.is_superseded |= ledger.leave(&name);
        }
    }
    Ok(count_groups(&follower.committed))
}

/// Fails unless following can go on after this error. Returns the topics that it shows to be taken over.
async fn ride_out(link: &Link<'_>, ledger: &mut Ledger, error: Error) -> Result<Vec<String>, Error> {
    let (side, cause) = match &error {
        Error::TakenOver(name) if ledger.is_copying(name) => {
            return Ok(vec![name.clone()]);
        }
        Error::Replaced(name) => {
            ledger.leave_deleted(name);
            link.notes.tell([Note::new(
                format!("topic {name}"),
                "it was deleted on the source, and is no longer followed",
                "delete it on the target, where it stays closed; the next run copies a new topic of that name",
            )]);
            sleep(IDLE_PAUSE).await;
            return Ok(Vec::new());
        }
        Error::Source(cause) if cause.is_retriable() => ("source", cause),
        Error::Target(cause) if cause.is_retriable() => ("target", cause),
        // Such as a commit that has met a topic just after it was opened.
        _ => {
            let taken = taken(link, ledger).await.unwrap_or_default();
            return if taken.is_empty() { Err(error) } else { Ok(taken) };
        }
    };
    let advice = "following goes on when it answers again; until then the lag is not up to date";
    link.notes.tell([Note::new(format!("the {side}"), cause.to_string(), advice)]);
    sleep(OUTAGE_PAUSE).await;
    Ok(Vec::new())
}

impl Follower {
    /// Returns the topics that another run has taken over.
    async fn pass(&mut self, link: &Link<'_>, ledger: &mut Ledger) -> Result<Vec<String>, Error> {
        if self.is_unsure {
            let taken = taken(link, ledger).await?;
            if !taken.is_empty() {
                return Ok(taken);
            }
            ledger.recover(link).await?;
            self.is_unsure = false;
        }
        if self.cataloged.is_none_or(|at| at.elapsed() >= CATALOG_INTERVAL) {
            self.admit(link, ledger).await?;
        }
        let began = Instant::now();
        let begins_round = self.open.is_none();
        let read_ms = self.read_source(link, ledger).await?;
        let mut jobs = ledger.jobs_up_to(link.sink, &self.bounds)?;
        jobs.sort_by_key(|job| job.log.served.get());
        let lag: Work = jobs.iter().map(Job::work).sum();
        if lag.offsets > 0 {
            link.meter.set_lag(lag);
        }
        let copying = Instant::now();
        transfer(link, &jobs, Some(copying + PASS_MIN.max(self.overhead * PASS_FACTOR))).await?;
        let copied = copying.elapsed();
        ledger.date(read_ms, &self.bounds);

        // The run that has taken over has later positions.
        let taken = taken(link, ledger).await?;
        if !taken.is_empty() {
            return Ok(taken);
        }
        self.end_round(link, ledger).await?;
        self.overhead = began.elapsed().saturating_sub(copied).min(CATALOG_INTERVAL);
        if !jobs.iter().any(Job::is_due) {
            // Whoever waits for no lag waits for the positions, too, unless a transaction holds those up.
            if lag.offsets == 0 && (begins_round || self.open.is_some()) {
                link.meter.set_lag(lag);
            }
            // A source with many groups is not kept busy with questions.
            sleep(IDLE_PAUSE.max(self.overhead).saturating_sub(copied)).await;
        }
        Ok(Vec::new())
    }

    async fn admit(&mut self, link: &Link<'_>, ledger: &mut Ledger) -> Result<(), Error> {
        // If it fails, the next pass begins with it.
        self.cataloged = None;
        ledger.admit(link, link.source.catalog().await?).await?;
        self.cataloged = Some(Instant::now());
        Ok(())
    }

    /// Reads the bounds, and begins a round unless one is open. Returns a time from before the bounds.
    async fn read_source(&mut self, link: &Link<'_>, ledger: &mut Ledger) -> Result<i64, Error> {
        let is_known = |topic: &Topic| {
            self.bounds.get(&topic.name).is_some_and(|all| all.len() == topic.partitions as usize)
        };
        if self.open.is_none() && !ledger.copying.iter().all(is_known) {
            self.bounds = ledger.bounds(link).await?;
        }
        let read_ms = now_ms();
        let positions = if self.open.is_none() { ledger.positions(link).await? } else { Vec::new() };
        // The output of a group may be in a topic or a partition that is new.
        if self.open.is_none() && link.source.has_grown().await? {
            self.admit(link, ledger).await?;
        }
        let bounds = ledger.bounds(link).await?;
        self.open
            .get_or_insert_with(|| OpenRound::new(&self.bounds, read_ms, positions, &bounds))
            .see(&bounds);
        self.bounds = bounds;
        Ok(read_ms)
    }

    /// Stores the round if it is complete.
    async fn end_round(&mut self, link: &Link<'_>, ledger: &Ledger) -> Result<(), Error> {
        let is_complete =
            |open: &mut OpenRound| open.is_complete(&ledger.copying, |it| it.of(&ledger.logs).end.get());
        let Some(OpenRound { positions, mut round, is_quiet, .. }) = self.open.take_if(is_complete) else {
            link.notes.tell(self.open.as_ref().and_then(|open| note_of_waiting(open, ledger)));
            if self.renewed.elapsed() >= RENEWAL_INTERVAL {
                self.commit(link, ledger, self.committed.iter().cloned().collect()).await?;
            }
            return Ok(());
        };
        self.commit(link, ledger, positions).await?;
        round.ends.retain(|name, _| ledger.is_copying(name));
        let logs = || round.ends.keys().flat_map(|name| &ledger.logs[name]);
        logs().for_each(|log| log.complete_ms.update(|known| known.max(Some(round.time_ms))));
        let interval = KEEPING_INTERVAL.max(KEEPING_INTERVAL_EACH * logs().count() as u32);
        // When producers have stopped, a promotion may follow at once.
        let is_due =
            |(kept, at): &(Round, Instant)| at.elapsed() >= interval || is_quiet && kept.ends != round.ends;
        if !round.ends.is_empty() && self.kept.as_ref().is_none_or(is_due) {
            link.notes.tell(link.sink.keep_round(&round).await?);
            self.kept = Some((round, Instant::now()));
        }
        Ok(())
    }

    async fn commit(
        &mut self,
        link: &Link<'_>,
        ledger: &Ledger,
        mut positions: Vec<Position>,
    ) -> Result<(), Error> {
        positions.retain(|position| ledger.is_copying(&position.topic));
        // A client may commit any offset.
        ledger.limit(&mut positions);
        let is_renewal = self.renewed.elapsed() >= RENEWAL_INTERVAL;
        let is_due = |position: &&Position| is_renewal || !self.committed.contains(position);
        let due: Vec<Position> = positions.iter().filter(is_due).cloned().collect();
        if !due.is_empty() {
            // A commit that fails may have been stored in part.
            self.committed.clear();
            link.notes.tell(link.sink.commit(&due, false).await?);
        }
        if is_renewal {
            self.renewed = Instant::now();
        }
        self.committed = positions.into_iter().collect();
        Ok(())
    }
}

fn note_of_waiting(open: &OpenRound, ledger: &Ledger) -> Option<Note> {
    let is_long = now_ms().saturating_sub(open.round.time_ms) > UNDECIDED_MS_MAX;
    let partition = is_long.then(|| open.undecided(&ledger.copying))??;
    Some(Note::new(
        format!("topic {}", partition.topic.name),
        "a transaction has been open in it for more than a minute; records are mirrored meanwhile, but no group's offsets, and the copy's age grows",
        "if it hangs, find it on the source with `ottla transaction list`, and abort it unless it is a Flink job's",
    ))
}

async fn taken(link: &Link<'_>, ledger: &Ledger) -> Result<Vec<String>, Error> {
    let mut taken = link.sink.taken().await?;
    taken.retain(|name| ledger.is_copying(name));
    Ok(taken)
}
