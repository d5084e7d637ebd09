//! Keeps up with the source, in rounds: positions, then bounds, then batches, and last the positions into the sink.
//!
//! A round ends after a few seconds however much is left, and the next one begins with the partitions that have waited longest. So the
//! lag and the positions stay fresh, and no partition holds up the others.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Link;
use super::ledger::{Ledger, count_groups};
use super::meter::Work;
use super::transfer::{Job, transfer};
use crate::ends::{Sink, Source};
use crate::error::Error;
use crate::model::{ByPartition, Position};
use crate::report::Note;

/// How long a round copies: at least this, and so many times as long as the rest of it takes.
const ROUND_MIN: Duration = Duration::from_secs(2);
const ROUND_FACTOR: u32 = 8;
const IDLE_PAUSE: Duration = Duration::from_millis(200);
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);
const CATALOG_INTERVAL: Duration = Duration::from_secs(10);
/// Positions that have not changed are committed again, so that they do not expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

struct Follower {
    committed: BTreeSet<Position>,
    renewed: Instant,
    cataloged: Instant,
    /// What the last round took besides copying.
    overhead: Duration,
    /// Whether a round has failed, maybe in the middle of a write.
    is_unsure: bool,
}

/// Ends when other runs have taken over or finished all topics. Returns the number of groups.
pub(super) async fn follow<S: Source, K: Sink>(
    link: &Link<'_, S, K>,
    ledger: &mut Ledger,
) -> Result<usize, Error> {
    let now = Instant::now();
    let mut follower = Follower {
        committed: BTreeSet::new(),
        renewed: now,
        cataloged: now,
        overhead: Duration::ZERO,
        is_unsure: false,
    };
    let mut is_superseded = !ledger.finished.is_empty();
    while !(is_superseded && ledger.copying.is_empty()) {
        let taken = match follower.round(link, ledger).await {
            Ok(taken) => taken,
            Err(error) => {
                follower.is_unsure = true;
                ride_out(link, ledger, error).await?
            }
        };
        for name in taken {
            is_superseded |= ledger.leave(&name);
        }
    }
    Ok(count_groups(&follower.committed))
}

/// Fails unless following can go on after this error. Returns the topics that it shows to be taken over.
async fn ride_out<S, K: Sink>(
    link: &Link<'_, S, K>,
    ledger: &mut Ledger,
    error: Error,
) -> Result<Vec<String>, Error> {
    let (side, cause) = match &error {
        Error::TakenOver(name) if ledger.copying.iter().any(|topic| topic.name == *name) => {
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
            let mut taken = link.sink.taken().await.unwrap_or_default();
            taken.retain(|name| ledger.copying.iter().any(|topic| topic.name == *name));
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
    async fn round<S: Source, K: Sink>(
        &mut self,
        link: &Link<'_, S, K>,
        ledger: &mut Ledger,
    ) -> Result<Vec<String>, Error> {
        if self.is_unsure {
            let taken = taken(link, ledger).await?;
            if !taken.is_empty() {
                return Ok(taken);
            }
            ledger.recover(link).await?;
            self.is_unsure = false;
        }
        if self.cataloged.elapsed() >= CATALOG_INTERVAL {
            ledger.admit(link, link.source.catalog().await?).await?;
            self.cataloged = Instant::now();
        }
        let began = Instant::now();
        let mut positions = ledger.positions(link).await?;
        let bounds = if ledger.copying.is_empty() {
            ByPartition::new()
        } else {
            link.source.bounds(&ledger.copying).await?
        };
        let mut jobs = ledger.jobs_up_to::<K>(&bounds)?;
        jobs.sort_by_key(|job| job.log.served.get());
        let lag: Work = jobs.iter().map(Job::work).sum();
        if lag.offsets > 0 {
            link.meter.set_lag(lag);
        }
        let copying = Instant::now();
        transfer(link, &jobs, Some(copying + ROUND_MIN.max(self.overhead * ROUND_FACTOR))).await?;
        let copied = copying.elapsed();

        // The run that has taken over has later positions.
        let taken = taken(link, ledger).await?;
        if !taken.is_empty() {
            return Ok(taken);
        }
        ledger.limit(&mut positions);
        self.commit(link, positions).await?;
        self.overhead = began.elapsed().saturating_sub(copied).min(CATALOG_INTERVAL);
        if !jobs.iter().any(Job::is_due) {
            // Whoever waits for no lag waits for the positions, too.
            if lag.offsets == 0 {
                link.meter.set_lag(lag);
            }
            // A source with many groups is not kept busy with questions.
            sleep(IDLE_PAUSE.max(self.overhead).saturating_sub(copied)).await;
        }
        Ok(Vec::new())
    }

    async fn commit<S, K: Sink>(
        &mut self,
        link: &Link<'_, S, K>,
        positions: Vec<Position>,
    ) -> Result<(), Error> {
        let is_renewal = self.renewed.elapsed() >= RENEWAL_INTERVAL;
        // Share groups are stored only at the end.
        let is_due =
            |position: &&Position| !position.is_share && (is_renewal || !self.committed.contains(position));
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

async fn taken<S, K: Sink>(link: &Link<'_, S, K>, ledger: &Ledger) -> Result<Vec<String>, Error> {
    let mut taken = link.sink.taken().await?;
    taken.retain(|name| ledger.copying.binary_search_by(|topic| topic.name.cmp(name)).is_ok());
    Ok(taken)
}
