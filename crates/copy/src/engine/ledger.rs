//! What a run knows of the sink: which topics it works on, and how far each partition has come. A topic gets in only after all that
//! could refuse it was looked at.

use std::cell::Cell;
use std::collections::BTreeSet;

use tokio::time::Instant;

use super::Link;
use super::comparison::{Stretch, check_markers_remain, check_not_ahead, compare, missing_start};
use super::meter::Work;
use super::tombstones::note_old_end;
use super::transfer::Job;
use crate::ends::{Held, Promoted, Sink};
use crate::error::Error;
use crate::model::{
    Bounds, ByPartition, Catalog, Cut, Partition, Position, SourceFacts, Tenure, Topic, now_ms,
};
use crate::options::Mode;
use crate::report::{Lack, Note, Summary, TopicSummary};

/// One partition of the sink.
#[derive(Default)]
pub(super) struct Log {
    pub start: Cell<i64>,
    pub end: Cell<i64>,
    /// What lies below was copied by earlier runs, and is not compared yet.
    pub inherited_end: Cell<i64>,
    /// The last time at which it is known to have had all of a running source, or nothing.
    pub complete_ms: Cell<Option<i64>>,
    /// Only what a mirror reads in this tenure is known to continue the log.
    pub tenure: Cell<Option<Tenure>>,
    /// When it last got something.
    pub served: Cell<Option<Instant>>,
    pub copied_offsets: Cell<u64>,
    pub copied_bytes: Cell<u64>,
    /// An estimate, if the source tells sizes.
    bytes_per_offset: Cell<Option<f64>>,
}

impl Log {
    fn of(bounds: &Bounds) -> Self {
        let log = Self::default();
        log.reset(bounds);
        log.inherited_end.set(bounds.end);
        log
    }

    pub(super) fn reset(&self, bounds: &Bounds) {
        self.start.set(bounds.start);
        self.end.set(bounds.end);
    }

    pub(super) fn work(&self, from: i64, until: i64) -> Work {
        let offsets = u64::try_from(until.saturating_sub(from)).unwrap_or(0);
        Work { offsets, bytes: offsets as f64 * self.bytes_per_offset.get().unwrap_or(1.0) }
    }

    /// Takes the size of the source's log.
    pub(super) fn weigh(&self, bounds: &Bounds, size: u64) {
        if size > 0 && bounds.start < bounds.end {
            self.bytes_per_offset.set(Some(size as f64 / (bounds.end - bounds.start) as f64));
        }
    }

    pub(super) fn has_size(&self) -> bool {
        self.bytes_per_offset.get().is_some()
    }
}

pub(super) struct Ledger {
    pub mode: Mode,
    is_dry_run: bool,
    /// As the sink has last got it.
    catalog: Option<Catalog>,
    /// The topics whose cuts are not chosen yet.
    pub copying: Vec<Topic>,
    /// Those whose cuts an earlier run has chosen, and the cuts.
    pub cut: Vec<Topic>,
    pub kept_cuts: ByPartition<Cut>,
    /// Those that an earlier run has opened.
    pub finished: BTreeSet<String>,
    /// Those that were deleted on the source during a backup.
    left: BTreeSet<String>,
    /// Of all these.
    pub logs: ByPartition<Log>,
}

/// What the sink has of a catalog.
struct Examined {
    held: Vec<Held>,
    notes: Vec<Note>,
    /// The topics that are not in the ledger yet, and their bounds on the source.
    new_topics: Vec<Topic>,
    bounds: ByPartition<Bounds>,
}

impl Ledger {
    pub(super) fn new(mode: Mode, is_dry_run: bool) -> Self {
        Self {
            mode,
            is_dry_run,
            catalog: None,
            copying: Vec::new(),
            cut: Vec::new(),
            kept_cuts: ByPartition::new(),
            finished: BTreeSet::new(),
            left: BTreeSet::new(),
            logs: ByPartition::new(),
        }
    }

    /// Has the sink prepared for the catalog, if that has changed. Returns the topics that are new or have more partitions.
    pub(super) async fn admit(
        &mut self,
        link: &Link<'_>,
        mut catalog: Catalog,
    ) -> Result<Vec<String>, Error> {
        link.notes.tell(catalog.notes.iter().cloned());
        if link.source.cuts().is_none()
            && let Some(promoted) = link.sink.promoted(&catalog.cluster_id).await?
        {
            link.notes.tell([self.spare_promoted(&mut catalog, &promoted)]);
        }
        catalog.topics.retain(|topic| !self.left.contains(&topic.name));
        for known in self.copying.iter().chain(&self.cut) {
            let found = catalog.topics.binary_search_by(|topic| topic.name.cmp(&known.name));
            let topic = found.ok().map(|index| &catalog.topics[index]);
            if topic.is_none_or(|topic| topic.origin != known.origin) {
                return Err(Error::Replaced(known.name.clone()));
            }
            // A broker that has not heard of new partitions yet.
            if let Ok(index) = found {
                catalog.topics[index].partitions = catalog.topics[index].partitions.max(known.partitions);
            }
        }
        let is_same = |old: &Catalog| {
            (&old.topics, &old.acls, &old.quotas) == (&catalog.topics, &catalog.acls, &catalog.quotas)
                && old.standing == catalog.standing
                && (!catalog.has_damage || old.notes == catalog.notes)
        };
        if self.catalog.as_ref().is_some_and(is_same) {
            return Ok(Vec::new());
        }
        let Examined { mut held, mut notes, new_topics, bounds } = match self.examine(link, &catalog).await {
            Err(Error::Refused(_) | Error::Differs(_)) if self.mode == Mode::Follow => {
                catalog.topics = self.without_conflicts(link, &catalog).await?;
                self.examine(link, &catalog).await?
            }
            examined => examined?,
        };
        if !self.is_dry_run {
            link.notes.tell(notes);
            (held, notes) = link.sink.prepare(&catalog).await?;
        }
        link.notes.tell(notes);
        let grown = self.enter(&catalog.topics, held)?;
        if link.source.cuts().is_none() {
            self.date_new_logs(link.sink, &grown);
        }
        self.catalog = Some(catalog);
        if !new_topics.is_empty() {
            self.weigh(&bounds, &link.source.sizes(&new_topics).await);
        }
        Ok(grown)
    }

    async fn examine(&self, link: &Link<'_>, catalog: &Catalog) -> Result<Examined, Error> {
        let (held, notes) = link.sink.inspect(catalog).await?;
        let new = catalog.topics.iter().zip(&held).filter(|(topic, _)| !self.logs.contains_key(&topic.name));
        let (new_topics, new_held): (Vec<Topic>, Vec<Held>) =
            new.map(|(topic, held)| (topic.clone(), held.clone())).unzip();
        let bounds = self.check(link, &new_topics, &new_held).await?;
        Ok(Examined { held, notes, new_topics, bounds })
    }

    /// A mirror reports the topics that it cannot copy, and so does its dry run. It finds them by bisection.
    async fn without_conflicts(&self, link: &Link<'_>, catalog: &Catalog) -> Result<Vec<Topic>, Error> {
        let (mut kept, mut pending) = (Vec::new(), vec![&catalog.topics[..]]);
        while let Some(topics) = pending.pop() {
            let part = Catalog { topics: topics.to_vec(), ..Catalog::default() };
            match (self.examine(link, &part).await, topics) {
                (Ok(_), _) => kept.extend(part.topics),
                (Err(Error::Refused(why) | Error::Differs(why)), [topic]) => {
                    let advice = "the mirror would report this topic, and copy the others";
                    let note = Note::new(format!("topic {}", topic.name), why, advice);
                    link.notes.tell([note.lacking(Lack::Topic(topic.name.clone()))]);
                }
                (Err(Error::Refused(_) | Error::Differs(_)), [_, _, ..]) => {
                    let (first, second) = topics.split_at(topics.len() / 2);
                    pending.extend([second, first]);
                }
                (Err(error), _) => return Err(error),
            }
        }
        Ok(kept)
    }

    /// Clients use the sink now, and the source may be an old primary that has returned. Takes ACLs and quotas out of the
    /// catalog, and for a mirror all topics that are not closed there.
    fn spare_promoted(&self, catalog: &mut Catalog, promoted: &Promoted) -> Note {
        let SourceFacts { security, hides_acls, .. } = std::mem::take(&mut catalog.standing);
        let omitted_acls = std::mem::take(&mut catalog.acls);
        catalog.quotas.clear();
        if self.mode != Mode::Follow {
            catalog.standing = SourceFacts { security, hides_acls, omitted_acls, ..SourceFacts::default() };
            let problem = format!(
                "they are not copied, except for denials, since topics of this source were promoted, such as {}",
                promoted.topic
            );
            return Note::new(
                "ACLs and quotas",
                problem,
                "add those that you need with `ottla acl add` and `ottla quota set`",
            );
        }
        catalog.topics.retain(|topic| promoted.closed.contains(&topic.name));
        note_of_promotion(&promoted.topic)
    }

    fn date_new_logs(&self, sink: &dyn Sink, names: &[String]) {
        for topic in self.copying.iter().filter(|topic| names.binary_search(&topic.name).is_ok()) {
            for log in self.logs[&topic.name].iter().filter(|log| log.served.get().is_none()) {
                let is_empty = log.start.get() == log.end.get();
                let complete_ms = if is_empty { Some(now_ms()) } else { sink.round_ms(topic) };
                log.complete_ms.update(|known| known.or(complete_ms));
            }
        }
    }

    /// Fails if what the sink holds cannot be continued. Changes nothing, and returns the source's bounds.
    async fn check(
        &self,
        link: &Link<'_>,
        topics: &[Topic],
        held: &[Held],
    ) -> Result<ByPartition<Bounds>, Error> {
        if topics.is_empty() {
            return Ok(ByPartition::new());
        }
        let bounds = link.source.bounds(topics).await?;
        let fixed = link.source.cuts();
        let end_of = |partition: Partition<'_>| match &fixed {
            Some(cuts) => partition.of(cuts).tail_end(),
            None => partition.of(&bounds).end,
        };
        // An earlier run was interrupted while it opened the topics.
        let is_finishing = held.iter().any(|held| matches!(held, Held::Cut(..)));
        let unmeasured = Log::default();
        let (mut seams, mut undecided) = (Vec::new(), Vec::new());
        for (topic, held) in topics.iter().zip(held) {
            let (logs, cuts) = match held {
                Held::Part(logs) => (logs, &[][..]),
                Held::Cut(logs, cuts) => {
                    self.check_cut(topic, cuts, fixed.as_ref())?;
                    (logs, &cuts[..])
                }
                Held::Opened { starts, ends, is_written } => {
                    let end_at = |index: i32| ends.get(index as usize).copied().unwrap_or(0);
                    let other = topic
                        .each_partition()
                        .find(|partition| end_of(*partition) != end_at(partition.index));
                    let other =
                        other.map(|partition| (partition, end_at(partition.index), end_of(partition)));
                    let is_strict = matches!(self.mode, Mode::Once | Mode::Whole) && !is_finishing;
                    link.notes.tell(check_opened(topic, *is_written, other, is_strict)?);
                    if self.mode != Mode::Follow {
                        link.notes.tell(note_of_deleted(link, topic, starts, ends, &bounds).await?);
                    }
                    continue;
                }
            };
            for (partition, log) in topic.each_partition().zip(logs) {
                let cut = cuts.get(partition.index as usize);
                check_not_ahead(link.sink, partition, cut.map_or(log.end, Cut::tail_end), end_of(partition))?;
                // A tail has gaps.
                let cut = cut.or(fixed.as_ref().map(|cuts| partition.of(cuts)));
                if cuts.is_empty() && !link.sink.is_continued() {
                    check_not_ahead(link.sink, partition, log.end, cut.map_or(i64::MAX, |cut| cut.end))?;
                }
                let until = cut.map_or(log.end, |cut| cut.end.min(log.end));
                let start = log.start.max(partition.of(&bounds).start);
                if start < until && !link.source.has_skipped(partition, until - 1..until) {
                    seams.push(Stretch { partition, log: &unmeasured, from: until - 1, until });
                }
                if !link.sink.is_continued() && log.stable.max(start) < log.end {
                    undecided.push(Stretch {
                        partition,
                        log: &unmeasured,
                        from: log.stable.max(start),
                        until: log.end,
                    });
                }
            }
        }
        compare(link, &seams, false).await?;
        if !link.sink.is_continued() && fixed.is_none() {
            let is_dated = |partition: Partition<'_>| {
                link.sink.round_ms(partition.topic).is_some() || self.logs.contains_key(&partition.topic.name)
            };
            for seam in
                seams.iter().filter(|seam| seam.until < end_of(seam.partition) && !is_dated(seam.partition))
            {
                note_old_end(link, seam.partition, seam.until).await?;
            }
        }
        for stretch in &undecided {
            check_markers_remain(link, stretch).await?;
        }
        Ok(bounds)
    }

    fn check_cut(&self, topic: &Topic, cuts: &[Cut], fixed: Option<&ByPartition<Cut>>) -> Result<(), Error> {
        let name = &topic.name;
        if self.mode == Mode::Follow {
            return Err(Error::Refused(format!(
                "an earlier run started finishing topic {name}, so it can no longer be mirrored: run the command without \
                 --follow to open it, or delete it on the target to copy it again"
            )));
        }
        let is_same = |(ours, theirs): (&Cut, &Cut)| (ours.end, &ours.tail) == (theirs.end, &theirs.tail);
        if fixed.is_some_and(|fixed| !fixed[name].iter().zip(cuts).all(is_same)) {
            return Err(Error::Refused(format!(
                "an earlier run started finishing topic {name} at different offsets: repeat that run, or delete the topic on the target"
            )));
        }
        Ok(())
    }

    /// Of partitions that it has already, this run knows better than `held` how far they are.
    fn enter(&mut self, topics: &[Topic], held: Vec<Held>) -> Result<Vec<String>, Error> {
        let mut grown = Vec::new();
        if let Some((topic, _)) = topics
            .iter()
            .zip(&held)
            .find(|(topic, held)| !matches!(held, Held::Part(_)) && self.is_copying(&topic.name))
        {
            return Err(Error::TakenOver(topic.name.clone()));
        }
        self.copying.clear();
        self.cut.clear();
        for (topic, held) in topics.iter().zip(held) {
            let count = topic.partitions as usize;
            let logs = self.logs.entry(topic.name.clone()).or_default();
            let bounds = match held {
                Held::Part(bounds) => {
                    grown.extend((logs.len() < count).then(|| topic.name.clone()));
                    self.copying.push(topic.clone());
                    bounds
                }
                Held::Cut(bounds, mut cuts) => {
                    // Partitions that the source has got since are beyond the cut.
                    cuts.resize(count, Cut::default());
                    self.kept_cuts.insert(topic.name.clone(), cuts);
                    self.cut.push(topic.clone());
                    bounds
                }
                Held::Opened { .. } => {
                    self.kept_cuts.remove(&topic.name);
                    self.finished.insert(topic.name.clone());
                    Vec::new()
                }
            };
            logs.extend((logs.len()..count).map(|index| bounds.get(index).map(Log::of).unwrap_or_default()));
        }
        Ok(grown)
    }

    fn weigh(&self, bounds: &ByPartition<Bounds>, sizes: &ByPartition<u64>) {
        for (name, sizes) in sizes {
            let (Some(logs), Some(bounds)) = (self.logs.get(name), bounds.get(name)) else { continue };
            for ((log, bounds), &size) in logs.iter().zip(bounds).zip(sizes) {
                log.weigh(bounds, size);
            }
        }
    }

    /// The sink's bounds of the topics that are being copied.
    pub(super) async fn inspect(&self, link: &Link<'_>) -> Result<Vec<Vec<Bounds>>, Error> {
        let cluster_id = self.catalog.as_ref().map(|catalog| catalog.cluster_id.clone()).unwrap_or_default();
        let catalog = Catalog { cluster_id, topics: self.copying.clone(), ..Catalog::default() };
        let (held, _) = link.sink.inspect(&catalog).await?;
        (self.copying.iter().zip(held))
            .map(|(topic, held)| match held {
                Held::Part(bounds) => Ok(bounds),
                Held::Cut(..) | Held::Opened { .. } => Err(Error::TakenOver(topic.name.clone())),
            })
            .collect()
    }

    pub(super) fn is_copying(&self, name: &str) -> bool {
        self.copying.binary_search_by(|topic| topic.name.as_str().cmp(name)).is_ok()
    }

    /// Goes on as if the source had never had the topic. The next `admit` tells the sink.
    pub(super) fn forget(&mut self, name: &str) {
        self.copying.retain(|topic| topic.name != name);
        self.left.insert(name.to_owned());
        self.logs.remove(name);
        self.catalog = None;
    }

    /// What is due to take the topics that are being copied up to these bounds, with the most work first.
    pub(super) fn jobs_up_to(
        &self,
        sink: &dyn Sink,
        bounds: &ByPartition<Bounds>,
    ) -> Result<Vec<Job<'_>>, Error> {
        let mut jobs = Vec::new();
        for partition in self.copying.iter().flat_map(Topic::each_partition) {
            let (log, bounds) = (partition.of(&self.logs), partition.of(bounds));
            check_not_ahead(sink, partition, log.end.get(), bounds.end)?;
            let job = Job { partition, log, start: bounds.start, until: bounds.end, only: None };
            jobs.extend(job.is_due().then_some(job));
        }
        jobs.sort_by(|a, b| b.work().bytes.total_cmp(&a.work().bytes));
        Ok(jobs)
    }

    /// The source's bounds of the topics that are being copied.
    pub(super) async fn bounds(&self, link: &Link<'_>) -> Result<ByPartition<Bounds>, Error> {
        if self.copying.is_empty() { Ok(ByPartition::new()) } else { link.source.bounds(&self.copying).await }
    }

    /// The positions in the topics that are being copied.
    pub(super) async fn positions(&self, link: &Link<'_>) -> Result<Vec<Position>, Error> {
        if self.copying.is_empty() {
            return Ok(Vec::new());
        }
        let (positions, notes) = link.source.positions(&self.copying).await?;
        link.notes.tell(notes);
        Ok(positions)
    }

    /// Takes positions back to what the sink has.
    pub(super) fn limit(&self, positions: &mut Vec<Position>) {
        positions.retain_mut(|position| {
            let log = self.logs.get(&position.topic).and_then(|logs| logs.get(position.partition as usize));
            log.inspect(|log| position.offset = position.offset.min(log.end.get())).is_some()
        });
    }

    pub(super) fn summary(&self, groups: usize, notes: Vec<Note>) -> Summary {
        let topics = self.logs.iter().map(|(name, logs)| TopicSummary {
            name: name.clone(),
            partitions: logs.len() as i32,
            offsets: logs.iter().map(|log| log.copied_offsets.get()).sum(),
            bytes: logs.iter().map(|log| log.copied_bytes.get()).sum(),
            was_finished: self.finished.contains(name),
        });
        let (acls, quotas) = self.catalog.as_ref().map_or((0, 0), |all| (all.acls.len(), all.quotas.len()));
        let missing = self.catalog.as_ref().map(|all| all.missing.clone()).unwrap_or_default();
        let has_damage = !missing.is_empty() || self.catalog.as_ref().is_some_and(|all| all.has_damage);
        Summary { topics: topics.collect(), groups, acls, quotas, notes, missing, has_damage }
    }
}

/// What a mirror says if this topic was promoted.
pub(super) fn note_of_promotion(topic: &str) -> Note {
    Note::new(
        "the target",
        format!(
            "topics of this source were promoted there, such as {topic}: only those that are still read-only are mirrored, with the ACLs that apply only to them, and no new topic or quota"
        ),
        "to make the source a standby, run `ottla migrate --failback` in the other direction; after a drill, delete the promoted topics on the target, and start the mirror again",
    )
}

pub(super) fn count_groups<'a>(positions: impl IntoIterator<Item = &'a Position>) -> usize {
    positions.into_iter().map(|position| &position.group).collect::<BTreeSet<_>>().len()
}

/// Nothing more is copied into a topic that was opened. `other` is a partition whose copy ended elsewhere than the source does, with
/// both ends.
fn check_opened(
    topic: &Topic,
    is_written: bool,
    other: Option<(Partition<'_>, i64, i64)>,
    is_strict: bool,
) -> Result<Option<Note>, Error> {
    let name = &topic.name;
    let advice = "exclude the topic, or delete it on the target to copy it again";
    let problem = match other {
        Some((partition, end, source_end)) => format!(
            "an earlier run has finished it, with {partition} up to offset {end}, but the source goes up to {source_end}"
        ),
        None if is_written && is_strict => {
            "an earlier run has finished it, and clients have written to it on the target since".to_owned()
        }
        None => return Ok(None),
    };
    if is_strict {
        return Err(Error::Refused(format!("topic {name}: {problem}: {advice}")));
    }
    Ok(Some(Note::new(format!("topic {name}"), problem, advice).lacking(Lack::Topic(name.clone()))))
}

/// Reports unexpired records that the source has, and that were deleted from an opened copy, which has these `starts` now.
async fn note_of_deleted(
    link: &Link<'_>,
    topic: &Topic,
    starts: &[i64],
    ends: &[i64],
    source: &ByPartition<Bounds>,
) -> Result<Option<Note>, Error> {
    for (partition, (&start, &end)) in topic.each_partition().zip(starts.iter().zip(ends)) {
        let (first, kept) = (partition.of(source).start, start.min(end));
        if first < kept && missing_start(link, partition, first, kept).await?.is_some() {
            let problem = format!(
                "an earlier run has finished it, but its records have since been deleted on the target, such as offsets {first} to {} of {partition}",
                kept - 1
            );
            let advice =
                "to copy them again, delete the topic on the target first; otherwise exclude the topic";
            let note = Note::new(format!("topic {}", topic.name), problem, advice);
            return Ok(Some(note.lacking(Lack::Topic(topic.name.clone()))));
        }
    }
    Ok(None)
}
