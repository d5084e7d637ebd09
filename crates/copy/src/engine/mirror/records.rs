//! Copies the records, in short turns for each partition. Partitions wait in separate queues, so that those which keep up are never behind
//! those which fail or have a backlog.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_protocol::copies::ProblemKind;
use ottla_protocol::text::counted;
use tokio::time::{Instant, sleep};

use super::ends::Sight;
use super::lane::Lane;
use super::seam::{self, Seam};
use super::{Mirror, POLL_INTERVAL};
use crate::engine::PARTITIONS_AT_ONCE;
use crate::engine::comparison::{Stretch, check_markers_remain, missing_start};
use crate::engine::meter::Work;
use crate::engine::tombstones::note_old_end;
use crate::engine::transfer::{Job, transfer};
use crate::error::Error;
use crate::model::{Bounds, Partition, now_ms};

/// After this time, a turn begins no further read.
const TURN: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long a new leader may take to raise its high watermark to that of the old one.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Further missed records of a partition are not reported anew within this time.
const MISSED_INTERVAL_MS: i64 = 3_600_000;
/// A turn that takes longer than this makes room for another one, up to a limit on all turns of its queue.
const OVERDUE: Duration = Duration::from_millis(500);
const FRESH_AT_ONCE_MAX: usize = 8 * PARTITIONS_AT_ONCE;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Fresh,
    Backlog,
    /// It has no new records, and only has to be verified or trimmed.
    Idle,
    Failing,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Rc<Lane>>,
    /// When each turn that is under way has begun, in that order.
    turns: Vec<Instant>,
}

impl Queue {
    fn next(&mut self, class: Class) -> Option<Rc<Lane>> {
        let overdue =
            if class == Class::Fresh { self.turns.partition_point(|it| it.elapsed() > OVERDUE) } else { 0 };
        let has_room = self.turns.len() < (PARTITIONS_AT_ONCE + overdue).min(FRESH_AT_ONCE_MAX);
        if has_room { self.waiting.pop_front() } else { None }
    }
}

pub(super) async fn keep_copying(mirror: &Mirror<'_>) -> Infallible {
    let (mut queues, mut turns) = (<[Queue; 4]>::default(), FuturesUnordered::new());
    loop {
        // Both are cancel-safe.
        let lanes = tokio::select! {
            Some((class, began, lane)) = turns.next() => {
                end_turn(&mut queues, class, began);
                vec![lane]
            }
            () = mirror.lanes_changed.notified() => {
                let lag = lag(mirror);
                // A lag of 0 is left to the rounds: whoever waits for it waits for the offsets, too.
                if lag.offsets > 0 {
                    mirror.link.meter.set_lag(lag);
                }
                mirror.lanes()
            }
        };
        for lane in lanes {
            if let Some(class) = class_of(&lane) {
                lane.is_busy.set(true);
                queues[class as usize].waiting.push_back(lane);
            }
        }
        for class in [Class::Fresh, Class::Backlog, Class::Idle, Class::Failing] {
            let queue = &mut queues[class as usize];
            while let Some(lane) = queue.next(class) {
                let began = Instant::now();
                queue.turns.push(began);
                turns.push(async move {
                    serve(mirror, &lane).await;
                    lane.is_busy.set(false);
                    (class, began, lane)
                });
            }
        }
    }
}

pub(super) fn lag(mirror: &Mirror<'_>) -> Work {
    mirror.lanes().iter().map(|lane| lane.lag()).sum()
}

fn end_turn(queues: &mut [Queue], class: Class, began: Instant) {
    let turns = &mut queues[class as usize].turns;
    turns.remove(turns.partition_point(|it| *it < began));
}

/// `None` if it needs no turn now.
fn class_of(lane: &Lane) -> Option<Class> {
    let [source, _] =
        lane.sights().filter(|_| !lane.is_busy.get() && lane.retry_at.get() <= Instant::now())?;
    if lane.is_verified()
        && !job(Partition { topic: &lane.topic(), index: lane.index }, lane, &source.bounds).is_due()
    {
        return None;
    }
    Some(match lane.failures.get() {
        2.. => Class::Failing,
        _ if lane.has_backlog() => Class::Backlog,
        _ if lane.lag().offsets == 0 => Class::Idle,
        _ => Class::Fresh,
    })
}

fn job<'a>(partition: Partition<'a>, lane: &'a Lane, source: &Bounds) -> Job<'a> {
    Job { partition, log: &lane.log, start: source.start, until: source.end, only: None }
}

async fn serve(mirror: &Mirror<'_>, lane: &Lane) {
    let unavailable = async {
        while lane.sights().is_some() {
            sleep(POLL_INTERVAL).await;
        }
    };
    // A turn can be dropped at any point: the next one asks the standby how far it has come.
    let outcome = tokio::select! {
        biased;
        outcome = turn(mirror, lane) => outcome,
        () = unavailable => Ok(false),
    };
    match outcome {
        Ok(true) => {
            lane.failures.set(0);
            return lane.recover();
        }
        Ok(false) => {}
        Err(Error::Differs(what)) => {
            lane.recover();
            lane.find(ProblemKind::Diverged, &what);
        }
        Err(error) => lane.fail(&format!("cannot be copied: {}", error.with_cause())),
    }
    lane.verified.set(None);
    lane.failures.update(|count| count.saturating_add(1));
    lane.retry_at
        .set(Instant::now() + POLL_INTERVAL.saturating_mul(lane.failures.get()).min(RETRY_PAUSE_MAX));
}

/// Returns `false` if it has to be repeated with newer bounds. The text of `Differs` follows the partition's name.
async fn turn(mirror: &Mirror<'_>, lane: &Lane) -> Result<bool, Error> {
    let Some(sights @ [source, _]) = lane.sights() else { return Ok(false) };
    let (topic, log, sighted_ms) = (lane.topic(), &lane.log, lane.sighted_ms.get());
    let partition = Partition { topic: &topic, index: lane.index };
    if !lane.is_verified() {
        lane.verified.set(None);
        if !verify(mirror, lane, partition, source).await? {
            return Ok(false);
        }
        log.tenure.set(Some(source.tenure));
        lane.verified.set(Some(sights.map(|sight| sight.tenure)));
    }
    let (end, copied) = (log.end.get(), log.copied_offsets.get());
    let is_continued = end > 0 || lane.has_caught_up.get();
    if is_continued && end < source.bounds.start && note_missed(lane, source.bounds.start - end, end) {
        // First: after the write, nothing would show the gap again.
        let found = mirror.tick();
        while mirror.reported.get() < found {
            sleep(POLL_INTERVAL).await;
        }
    }
    if lane.is_stopped.get() {
        return Ok(false);
    }
    let jobs = [job(partition, lane, &source.bounds)];
    if jobs[0].is_due() {
        transfer(&mirror.link, &jobs, Some(Instant::now() + TURN)).await?;
    }
    let skipped = log.end.get() - end - (log.copied_offsets.get() - copied).cast_signed();
    if is_continued && skipped > 0 {
        note_missed(lane, skipped, end);
    }
    lane.is_unfinished.set(jobs[0].is_due());
    if !jobs[0].is_due() {
        lane.date(sighted_ms);
    }
    Ok(mirror.primary.tenure(partition) == Some(source.tenure))
}

/// Returns whether it is news.
fn note_missed(lane: &Lane, count: i64, from: i64) -> bool {
    let is_news =
        lane.found_ms(ProblemKind::Missed).is_none_or(|ms| now_ms().saturating_sub(ms) > MISSED_INTERVAL_MS);
    if is_news {
        lane.clear(ProblemKind::Missed);
        let what = format!(
            "lacks at least {} from {from} on, which the source deleted before they were copied",
            counted(count, "offset")
        );
        lane.find(ProblemKind::Missed, &what);
    }
    is_news
}

/// Finds out where the copy ends, and whether the source continues it. Returns `false` if that cannot be told yet.
async fn verify(
    mirror: &Mirror<'_>,
    lane: &Lane,
    partition: Partition<'_>,
    source: Sight,
) -> Result<bool, Error> {
    let (link, log) = (&mirror.link, &lane.log);
    let copy = mirror.standby.settle(partition).await?;
    log.reset(&copy);
    if source.bounds.end < copy.end {
        let since = lane.shorter_since.get().unwrap_or_else(Instant::now);
        lane.shorter_since.set(Some(since));
        let what = format!(
            "goes up to offset {} on the standby, but the source went back to {}",
            copy.end, source.bounds.end
        );
        return if since.elapsed() < CATCH_UP_MAX { Ok(false) } else { Err(Error::Differs(what)) };
    }
    lane.shorter_since.set(None);
    let start = copy.start.max(source.bounds.start);
    match seam::compare(link, partition, start, copy.end).await? {
        Seam::DiffersAt(offset) => {
            return Err(Error::Differs(format!("differs from the source at offset {offset}")));
        }
        // The source may just have deleted the evidence.
        Seam::Unknown if lane.found_ms(ProblemKind::Diverged).is_some() => {
            return Err(Error::Differs("has diverged earlier".to_owned()));
        }
        Seam::Unknown if seam::is_inside_batch(link, partition, &source.bounds, copy.end).await? => {
            return Err(Error::Differs(format!(
                "ends at offset {}, inside of a batch of the source",
                copy.end
            )));
        }
        Seam::Same | Seam::Unknown => {}
    }
    if let Some(what) = missing_start(link, partition, source.bounds.start, copy.start).await? {
        lane.find(ProblemKind::Missed, &format!("{what}, which `ottla migrate --resync` copies again"));
    }
    let undecided = Stretch { partition, log, from: copy.stable.max(start), until: copy.end };
    check_markers_remain(link, &undecided).await.map_err(|error| match error {
        Error::Differs(_) => Error::Differs(
            "has an open transaction whose outcome the source's cleaner may have removed".to_owned(),
        ),
        error => error,
    })?;
    if copy.start == copy.end {
        log.complete_ms.set(Some(now_ms()));
    } else if log.complete_ms.get().is_none()
        && log.served.get().is_none()
        && start < copy.end
        && copy.end < source.bounds.end
    {
        note_old_end(link, partition, copy.end).await?;
    }
    let is_current = mirror.primary.tenure(partition) == Some(source.tenure);
    if is_current {
        lane.clear(ProblemKind::Diverged);
    }
    Ok(is_current)
}
