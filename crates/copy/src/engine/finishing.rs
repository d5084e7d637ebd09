//! The steps of a copy that ends: up to a cut, the comparison, the positions, the tails, and the opening.
//!
//! Until the sink keeps the cuts, the next run may choose later ones. From then on it only has to write the tails and to open, so that
//! everything else comes before.

use std::time::Duration;

use ottla_client_sdk::internals::CollectMap as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::Link;
use super::comparison::{Stretch, compare, differs, missing_start};
use super::ledger::{Ledger, count_groups};
use super::transfer::{Job, transfer};
use crate::cut;
use crate::ends::{Held, Sink};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Cut, Position, Topic};
use crate::options::{Mode, Options};
use crate::report::{Lack, Note, Stage};

/// How often a cut is chosen, while the source gets new partitions or, for `Finish`, new records.
const CUTS_MAX: usize = 4;
/// For so long nothing may be written to a source that counts as no longer written.
const QUIET_MIN: Duration = Duration::from_secs(1);
const NAMED_MAX: usize = 10;

/// Counts what would be copied as if it had been. Returns the number of groups.
pub(super) async fn rehearse(link: &Link<'_>, ledger: &Ledger) -> Result<usize, Error> {
    let positions = ledger.positions(link).await?;
    let bounds = match link.source.cuts() {
        Some(cuts) => bounds_of(&cuts, Cut::tail_end),
        None => ledger.bounds(link).await?,
    };
    for job in ledger.jobs_up_to(link.sink, &bounds)?.iter().chain(&tails(
        link.sink,
        ledger,
        &ledger.cut,
        &ledger.kept_cuts,
    )) {
        let work = job.work();
        job.log.copied_offsets.set(work.offsets);
        job.log.copied_bytes.set(if job.log.has_size() { work.bytes.round() as u64 } else { 0 });
    }
    Ok(count_groups(&positions))
}

/// Fails if the topics that are still to be copied are written on the source. It takes over nothing, so that a run that follows them
/// goes on.
pub(super) async fn check_quiet(link: &Link<'_>, mode: Mode) -> Result<(), Error> {
    let catalog = link.source.catalog().await?;
    let (held, _) = link.sink.inspect(&catalog).await?;
    let uncut = catalog.topics.into_iter().zip(held).filter(|(_, held)| matches!(held, Held::Part(_)));
    let topics: Vec<Topic> = uncut.map(|(topic, _)| topic).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let mut bounds = link.source.bounds(&topics).await?;
    let mut moved = Vec::new();
    for _ in 0..CUTS_MAX {
        sleep(QUIET_MIN).await;
        let later = link.source.bounds(&topics).await?;
        moved = written(&topics, &bounds, &later);
        if moved.is_empty() {
            return Ok(());
        }
        bounds = later;
    }
    let outcome = if mode == Mode::Finish {
        "nothing was changed, and a running --follow continues: stop the producers and run the command again"
    } else {
        "nothing was changed: stop the producers first, or copy with --follow, stop them, and end with --finish"
    };
    Err(still_written(moved, outcome))
}

/// Returns the number of groups.
pub(super) async fn finish(
    link: &Link<'_>,
    ledger: &mut Ledger,
    mode: Mode,
    options: &Options,
) -> Result<usize, Error> {
    let (mut positions, mut cuts) = match link.source.cuts() {
        Some(mut cuts) => {
            cuts.retain(|name, _| ledger.is_copying(name));
            let positions = ledger.positions(link).await?;
            copy_and_compare(link, ledger, &cuts, options).await?;
            (positions, cuts)
        }
        None => reach_cut(link, ledger, mode, options).await?,
    };
    for position in &mut positions {
        let cut = cuts.get(&position.topic).and_then(|cuts| cuts.get(position.partition as usize));
        position.offset = cut.map_or(position.offset, |cut| position.offset.min(cut.end));
    }
    ledger.limit(&mut positions);
    link.notes.tell(link.sink.commit(&positions, true).await?);

    if cuts.values().flatten().any(|cut| !cut.tail.is_empty()) {
        link.sink.keep_cuts(&cuts).await?;
    }
    cuts.extend(ledger.kept_cuts.clone());
    let topics = [&ledger.copying[..], &ledger.cut[..]].concat();
    copy(link, &tails(link.sink, ledger, &topics, &cuts)).await?;
    let mut notes = Vec::new();
    if !link.sink.is_continued() && link.source.cuts().is_none() && !topics.is_empty() {
        let bounds = link.source.bounds(&topics).await?;
        notes.extend(topics.iter().filter_map(|topic| note_of_more(topic, &cuts, &bounds)));
    }
    link.sink.keep_omissions(link.notes.all().into_iter().filter(|note| note.lack.is_some()).collect());
    link.sink.finish(&cuts).await?;
    link.notes.tell(notes);
    Ok(count_groups(&positions))
}

/// Copies a live source up to a cut. The positions are from before it.
async fn reach_cut(
    link: &Link<'_>,
    ledger: &mut Ledger,
    mode: Mode,
    options: &Options,
) -> Result<(Vec<Position>, ByPartition<Cut>), Error> {
    // The bulk comes first, so that the cut is a recent one.
    copy(link, &ledger.jobs_up_to(link.sink, &ledger.bounds(link).await?)?).await?;
    let mut moved = Vec::new();
    for attempt in 1..=CUTS_MAX {
        let mut positions = ledger.positions(link).await?;
        let mut cuts = ByPartition::new();
        if !ledger.copying.is_empty() {
            cuts = cut::of_live(link, &ledger.copying, options.wait_max).await?;
        }
        let chosen = Instant::now();
        copy_and_compare(link, ledger, &cuts, options).await?;
        if mode == Mode::Once && attempt == CUTS_MAX {
            return Ok((positions, cuts));
        }
        moved.clear();
        if mode.needs_idle_source() && !cuts.is_empty() {
            sleep_until(chosen + QUIET_MIN).await;
            positions = ledger.positions(link).await?;
            let bounds = link.source.bounds(&ledger.copying).await?;
            moved = written(&ledger.copying, &bounds_of(&cuts, |cut| cut.end), &bounds);
        }
        // A transaction may have batches in a partition that was added before the cut.
        moved.extend(ledger.admit(link, link.source.catalog().await?).await?);
        if moved.is_empty() {
            return Ok((positions, cuts));
        }
    }
    Err(still_written(moved, "the topics stay read-only: stop the producers, and run this command again"))
}

/// The partitions whose ends have moved.
fn written(topics: &[Topic], earlier: &ByPartition<Bounds>, later: &ByPartition<Bounds>) -> Vec<String> {
    let partitions = topics.iter().flat_map(Topic::each_partition);
    let moved = partitions.filter(|partition| partition.of(earlier).end != partition.of(later).end);
    moved.map(|partition| partition.to_string()).collect()
}

fn still_written(mut moved: Vec<String>, outcome: &str) -> Error {
    let more = moved.len().saturating_sub(NAMED_MAX);
    moved.truncate(NAMED_MAX);
    moved.extend((more > 0).then(|| format!("and {more} more")));
    Error::Refused(format!("the source is still being written ({}), so that {outcome}", moved.join(", ")))
}

async fn copy_and_compare(
    link: &Link<'_>,
    ledger: &Ledger,
    cuts: &ByPartition<Cut>,
    options: &Options,
) -> Result<(), Error> {
    copy(link, &ledger.jobs_up_to(link.sink, &bounds_of(cuts, |cut| cut.end))?).await?;
    if link.sink.is_continued() || ledger.copying.is_empty() {
        return Ok(());
    }
    link.meter.enter(Stage::Comparing);
    let mut stretches = Vec::new();
    for (topic, held) in ledger.copying.iter().zip(ledger.inspect(link).await?) {
        for partition in topic.each_partition() {
            let (log, cut) = (partition.of(&ledger.logs), partition.of(cuts));
            let Bounds { start, end, .. } = held.get(partition.index as usize).copied().unwrap_or_default();
            if end != cut.end || start < cut.start {
                // A later run may be at work.
                if let Some(name) = link.sink.taken().await?.pop() {
                    return Err(Error::TakenOver(name));
                }
                let what =
                    format!("has offsets {start} to {end}, but should have {} to {}", cut.start, cut.end);
                return Err(differs(link.sink, partition, &what));
            }
            if ledger.mode == Mode::Finish
                && let Some(what) = missing_start(link, partition, cut.start, start).await?
            {
                return Err(differs(link.sink, partition, &what));
            }
            // The comparison needs the outcome of every transaction. Markers beyond the cut make `Finish` choose another cut.
            let is_deferred = ledger.mode.needs_idle_source() && !cut.tail.is_empty();
            // What this run has copied, the sink has verified by checksums.
            let inherited_end = if options.is_quick || is_deferred { 0 } else { log.inherited_end.take() };
            for (from, until) in [(start, inherited_end), (inherited_end.max(start).max(end - 1), end)] {
                stretches.extend((from < until).then_some(Stretch { partition, log, from, until }));
            }
        }
    }
    link.meter.begin(Stage::Comparing, stretches.iter().map(|all| all.log.work(all.from, all.until)).sum());
    // Only a running source has a cleaner.
    compare(link, &stretches, link.source.cuts().is_none()).await
}

async fn copy(link: &Link<'_>, jobs: &[Job<'_>]) -> Result<(), Error> {
    if !jobs.is_empty() {
        link.meter.begin(Stage::Copying, jobs.iter().map(Job::work).sum());
    }
    transfer(link, jobs, None).await
}

fn tails<'a>(
    sink: &dyn Sink,
    ledger: &'a Ledger,
    topics: &'a [Topic],
    cuts: &'a ByPartition<Cut>,
) -> Vec<Job<'a>> {
    let jobs = topics.iter().flat_map(Topic::each_partition).map(|partition| {
        let (log, cut) = (partition.of(&ledger.logs), partition.of(cuts));
        Job {
            partition,
            log,
            start: cut.start,
            until: cut.tail_end(),
            only: (!sink.is_continued()).then_some(cut),
        }
    });
    jobs.filter(Job::is_due).collect()
}

fn bounds_of(cuts: &ByPartition<Cut>, end_of: fn(&Cut) -> i64) -> ByPartition<Bounds> {
    let bounds = |cut: &Cut| Bounds { start: cut.start, stable: end_of(cut), end: end_of(cut) };
    cuts.iter().map(|(name, cuts)| (name.clone(), cuts.iter().map(bounds).collect())).collect_map()
}

fn note_of_more(topic: &Topic, cuts: &ByPartition<Cut>, bounds: &ByPartition<Bounds>) -> Option<Note> {
    let partition =
        topic.each_partition().find(|partition| partition.of(bounds).end > partition.of(cuts).end)?;
    Some(Note::new(
        format!("topic {}", topic.name),
        format!(
            "the source was still being written: the copy of {partition} is complete up to offset {}, the source goes up to {}",
            partition.of(cuts).end,
            partition.of(bounds).end
        ),
        "to get all records, delete the topic on the target, copy it with --follow, stop the producers, and end with --finish",
    ).lacking(Lack::Topic(topic.name.clone())))
}
