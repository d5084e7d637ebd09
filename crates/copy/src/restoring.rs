//! What restores from backups and from tiered storage share: they read all batches first, and make of them and of the user's wishes the
//! topics and their cuts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::records::{BatchHeader, Batches, TimestampType};
use ottla_protocol::text::counted;
use ottla_tier::Aborted;

use crate::backup::time;
use crate::cut::Planner;
use crate::decisions::RESTORED_FROM;
use crate::error::Error;
use crate::late_records::{self, LateRecords, Sieve};
use crate::model::{ByPartition, Catalog, Cut, Partition, Setting, Topic};
use crate::options::{Restore, Selection};
use crate::report::{Lack, Missing, Note, Observer, Progress, Stage};
use crate::salvage::Salvage;

/// Of the partitions that a note names.
const NAMED_MAX: usize = 10;
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// For each topic of `owner`, the name that it gets.
pub(crate) fn new_names<'a>(
    topics: impl Iterator<Item = &'a Topic>,
    renames: &[(String, String)],
    owner: &str,
) -> Result<BTreeMap<String, String>, Error> {
    let old_names = topics.map(|topic| &topic.name);
    let mut names: BTreeMap<String, String> = old_names.map(|name| (name.clone(), name.clone())).collect();
    let mut seen = BTreeSet::new();
    for (old, new) in renames {
        let Some(name) = names.get_mut(old) else {
            return Err(Error::NotFound(format!(
                "topic {old} is to be renamed, but is not selected or not in {owner}"
            )));
        };
        if !seen.insert(old) {
            return Err(Error::Refused(format!("topic {old} is renamed twice")));
        }
        // A target that lacks one of its own topics so far would create it, with the wrong partitions and cleanup.
        if new != old && ottla_admin::internal_topics::is_internal_name(new) {
            return Err(Error::Refused(format!(
                "topic {old} cannot be renamed to {new}: that name is reserved for an internal topic"
            )));
        }
        name.clone_from(new);
    }
    let mut taken = BTreeSet::new();
    if let Some(name) = names.values().find(|name| !taken.insert(*name)) {
        return Err(Error::Refused(format!(
            "two topics would be restored as {name}: rename the other, or exclude it"
        )));
    }
    Ok(names)
}

/// The former names of the renamed topics among [`new_names`], unless ACLs are excluded.
pub(crate) fn old_names(
    new_names: &BTreeMap<String, String>,
    selection: &Selection,
) -> BTreeMap<String, String> {
    let renamed = new_names.iter().filter(|(old, new)| old != new && !selection.skips_acls);
    renamed.map(|(old, new)| (new.clone(), old.clone())).collect()
}

/// Where the records of a restore come from.
#[derive(Clone, Copy)]
pub(crate) enum SourceKind {
    Backup,
    Bucket,
}

/// What the batches tell. Topics have their stored names here.
pub(crate) struct RestoreSurvey<'a> {
    restore: &'a Restore,
    kind: SourceKind,
    cuts: ByPartition<Cut>,
    planner: Option<Planner>,
    salvages: ByPartition<Salvage>,
    late: ByPartition<LateRecords>,
    /// Of each topic, the time of its oldest batch.
    oldest: BTreeMap<String, i64>,
    /// Of each partition with records, the first batch of them.
    firsts: BTreeMap<String, BTreeMap<i32, BatchHeader>>,
    pub has_transactions: bool,
}

impl<'a> RestoreSurvey<'a> {
    /// `cuts` are those of all that is stored.
    pub(crate) fn new(cuts: ByPartition<Cut>, restore: &'a Restore, kind: SourceKind) -> Self {
        let planner = restore.until_ms.map(|until_ms| Planner::until(&cuts, until_ms));
        let (oldest, firsts) = (BTreeMap::new(), BTreeMap::new());
        let fresh = |cuts: &[Cut]| cuts.iter().map(|_| Salvage::default()).collect();
        let salvages = cuts.iter().map(|(name, cuts)| (name.clone(), fresh(cuts))).collect_map();
        let none_late = |cuts: &[Cut]| cuts.iter().map(|_| LateRecords::default()).collect();
        let late = cuts.iter().map(|(name, cuts)| (name.clone(), none_late(cuts))).collect_map();
        Self { restore, kind, cuts, planner, salvages, late, oldest, firsts, has_transactions: false }
    }

    /// Takes whole batches, those of a partition in order, and the aborted transactions among them if those are known.
    pub(crate) fn feed(&mut self, partition: Partition<'_>, batches: &[u8], aborted: Option<&[Aborted]>) {
        let (name, cut) = (&partition.topic.name, partition.of(&self.cuts));
        if let Some(planner) = &mut self.planner {
            planner.feed(name, partition.index, batches);
        }
        if let Some(until_ms) = self.restore.until_ms {
            let late = partition.of_mut(&mut self.late);
            for batch in Batches::new(batches).flatten() {
                if batch.header().next_offset().0 > cut.start && cut.has(batch.header()) {
                    late.feed(&batch, cut.start, until_ms);
                }
            }
        }
        let kept = || {
            let headers = Batches::new(batches).flatten().map(|batch| batch.header().clone());
            headers.filter(|header| header.next_offset().0 > cut.start)
        };
        let salvage = partition.of_mut(&mut self.salvages);
        kept().filter(|header| cut.has(header)).for_each(|header| salvage.feed(header, aborted));
        self.has_transactions =
            self.has_transactions || kept().any(|header| header.attributes.is_transactional());
        let has_records = |header: &BatchHeader| header.records_count > 0 && !header.attributes.is_control();
        if let Some(first) = kept().find(has_records).filter(|first| cut.has(first)) {
            self.firsts.entry(name.clone()).or_default().entry(partition.index).or_insert(first);
        }
        let until_ms = self.restore.until_ms.unwrap_or(i64::MAX);
        let restored =
            kept().filter(|it| has_records(it) && it.base_timestamp.min(it.max_timestamp) <= until_ms);
        if let Some(ms) =
            restored.map(|header| header.max_timestamp.min(until_ms)).filter(|ms| *ms >= 0).min()
        {
            self.oldest.entry(name.clone()).and_modify(|oldest| *oldest = ms.min(*oldest)).or_insert(ms);
        }
    }

    /// Takes offsets that cannot be read, in the place of their batches.
    pub(crate) fn lose(&mut self, partition: Partition<'_>, range: Range<i64>, reason: &str) {
        let (cut, salvage) = (partition.of(&self.cuts), partition.of_mut(&mut self.salvages));
        let (from, dropped_before) = (range.start.max(cut.start), salvage.dropped.len());
        salvage.lose(from..range.end, reason, cut);
        if let Some(planner) = &mut self.planner {
            for (_, marker) in salvage.markers.range(from..) {
                planner.feed(&partition.topic.name, partition.index, marker);
            }
            for (producer_id, _) in &salvage.dropped[dropped_before..] {
                planner.forget(&partition.topic.name, partition.index, producer_id.0);
            }
        }
    }

    /// Retention has removed all that was fed of the partition, and what follows up to `start`.
    pub(crate) fn trim(&mut self, partition: Partition<'_>, start: i64) {
        partition.of_mut(&mut self.cuts).start = start;
        *partition.of_mut(&mut self.salvages) = Salvage::default();
        if let Some(planner) = &mut self.planner {
            planner.trim(&partition.topic.name, partition.index, start);
        }
    }

    /// Adds the topics of `owner` to the catalog as they are restored, with their notes. Returns the cuts by the stored names, and the
    /// salvages by the new ones.
    pub(crate) fn finish<'t>(
        self,
        topics: impl Iterator<Item = &'t Topic>,
        names: &BTreeMap<String, String>,
        owner: &str,
        catalog: &mut Catalog,
    ) -> Result<(ByPartition<Cut>, ByPartition<Salvage>), Error> {
        let Self { restore, kind, cuts, planner, mut salvages, late, oldest, firsts, .. } = self;
        let mut cuts = planner.map_or(Ok(cuts), Planner::finish)?;
        if let Some(until_ms) = restore.until_ms {
            let partitions = cuts.values_mut().flatten().zip(late.values().flatten());
            for ((cut, late), salvage) in partitions.zip(salvages.values_mut().flatten()) {
                salvage.sieve = late.extend(cut, until_ms);
            }
        }
        // A restore of another backup, or up to another time, must not be taken for this one, nor go on from it.
        let until = restore.until_ms.map(|ms| format!(" until {}", time(ms))).unwrap_or_default();
        for old in topics {
            let of = |it: Partition<'_>| missing(&names[&old.name], it.index, it.of(&salvages), it.of(&cuts));
            let missing: Vec<Missing> = old.each_partition().flat_map(of).collect();
            // Nor must one that lacks records pass for finished once the damage is repaired.
            let count: i64 = missing.iter().map(|it| it.offsets.end - it.offsets.start).sum();
            let without = if count > 0 { format!(" without {count} damaged offsets") } else { String::new() };
            catalog.missing.extend(missing);
            let origin = format!("{}{RESTORED_FROM}{owner}{until}{without}", old.origin);
            let mut topic = Topic { name: names[&old.name].clone(), origin, ..old.clone() };
            for (key, value) in &restore.settings {
                topic.settings.insert(key.clone(), Setting { value: value.clone(), is_own: true });
            }
            catalog.oldest_ms.extend(oldest.get(&old.name).map(|ms| (topic.name.clone(), *ms)));
            if let Some((firsts, until_ms)) = firsts.get(&old.name).zip(restore.until_ms) {
                let (late, cuts) = (&late[&old.name], &cuts[&old.name]);
                let sieves = salvages[&old.name].iter().map(|it| it.sieve.as_ref());
                let planned =
                    Vec::from_iter(sieves.zip(cuts).map(|(sieve, cut)| sieve.map_or(cut, Sieve::planned)));
                catalog.notes.extend(emptied_note(&topic, firsts, cuts, kind));
                catalog.notes.extend(late_records::note(&topic.name, late, &planned, until_ms));
                // Whoever chooses a backup accepts what it has.
                if restore.backup.is_none() {
                    catalog.notes.extend(late_records::note_of_compaction(&topic, late));
                }
            }
            catalog.topics.push(topic);
        }
        catalog.topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((cuts, salvages.into_iter().map(|(old, salvages)| (names[&old].clone(), salvages)).collect()))
    }
}

/// Tells how far the reading of all files has come.
pub(crate) struct Verifying<'a> {
    observer: &'a dyn Observer,
    progress: Progress,
    bytes_total: u64,
    began: Instant,
    told: Instant,
}

impl<'a> Verifying<'a> {
    /// Takes the bytes and the number of offsets of each file.
    pub(crate) fn begin(observer: &'a dyn Observer, files: impl Iterator<Item = (u64, u64)>) -> Self {
        let (bytes_total, offsets_left) = files.fold((0, 0), |sum: (u64, u64), file| {
            (sum.0.saturating_add(file.0), sum.1.saturating_add(file.1))
        });
        let progress =
            Progress { stage: Stage::Verifying, bytes: 0, offsets_left, time_left: None, unconfirmed: None };
        observer.progress(&progress);
        Self { observer, progress, bytes_total, began: Instant::now(), told: Instant::now() }
    }

    pub(crate) fn count(&mut self, (bytes, offsets): (u64, u64)) {
        let progress = &mut self.progress;
        progress.bytes += bytes;
        progress.offsets_left = progress.offsets_left.saturating_sub(offsets);
        if self.told.elapsed() >= PROGRESS_EVERY {
            let share_left = (self.bytes_total - progress.bytes) as f64 / progress.bytes as f64;
            progress.time_left =
                Duration::try_from_secs_f64(self.began.elapsed().as_secs_f64() * share_left).ok();
            self.observer.progress(progress);
            self.told = Instant::now();
        }
    }
}

/// What a partition lacks up to its cut.
fn missing(topic: &str, partition: i32, salvage: &Salvage, cut: &Cut) -> Vec<Missing> {
    let in_doubt = "their transaction may have lost its marker, so it counts as aborted";
    let lost = salvage.lost.iter().map(|(range, reason)| (range, None, reason.as_str()));
    let hidden = salvage.hidden.iter().map(|(id, range)| (range, Some(id.0), in_doubt));
    let all = lost.chain(hidden).map(|(range, producer_id, reason)| Missing {
        topic: topic.to_owned(),
        partition,
        offsets: range.start.max(cut.start)..range.end.min(cut.tail_end()),
        producer_id,
        reason: reason.to_owned(),
    });
    all.filter(|it| !it.offsets.is_empty()).collect()
}

/// Names the partitions that have records, and none up to their cuts. That is an omission if earlier records had been deleted.
fn emptied_note(
    topic: &Topic,
    firsts: &BTreeMap<i32, BatchHeader>,
    cuts: &[Cut],
    kind: SourceKind,
) -> Option<Note> {
    let emptied = || {
        firsts.iter().filter(|(index, first)| {
            let cut = &cuts[**index as usize];
            cut.tail_end() <= cut.start || !cut.has(first)
        })
    };
    let first_ms = |batch: &BatchHeader| match batch.attributes.timestamp_type() {
        TimestampType::LogAppendTime => batch.max_timestamp,
        // After compaction, the base timestamp may be the later time at which tombstones expire.
        TimestampType::CreateTime => batch.base_timestamp.min(batch.max_timestamp),
    };
    let earliest_ms = emptied().map(|(_, first)| first_ms(first)).min()?;
    let count = emptied().count();
    let named: Vec<String> = emptied().take(NAMED_MAX).map(|(index, _)| index.to_string()).collect();
    let (kind, otherwise) = match kind {
        SourceKind::Backup => ("backup", ", or from an earlier --backup"),
        SourceKind::Bucket => ("bucket", ""),
    };
    let (named, more) = (named.join(", "), if count > NAMED_MAX { ", ..." } else { "" });
    let is_trimmed = emptied().any(|(index, _)| cuts[*index as usize].start > 0);
    let note = Note::new(
        format!("topic {}", topic.name),
        format!(
            "--until leaves {count} of its {} empty ({named}{more}): their records in the {kind} begin at {}",
            counted(topic.partitions, "partition"),
            time(earliest_ms)
        ),
        format!("if that is not intended, delete the topic, and restore it up to a later time{otherwise}"),
    );
    Some(Note { lack: is_trimmed.then(|| Lack::Topic(topic.name.clone())), ..note })
}
