//! Reads a backup for a restore.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_protocol::records::{BatchHeader, Batches};

use super::chunk::{self, Chunk};
use super::history::{History, time};
use super::manifest::{Manifest, StoredAcl, StoredQuota, StoredTopic};
use super::place::Place;
use super::sink::within;
use super::verify::read_all;
use super::{PARALLEL_MAX, now_ms, setting_ms};
use crate::cut::Planner;
use crate::ends::Source;
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Setting, Topic};
use crate::options::{Mode, Restore, Selection};
use crate::report::{Note, Observer};
use crate::transactions;

/// Of the partitions that a note names.
const NAMED_MAX: usize = 10;

/// The selected topics of one backup, under the names that they get.
pub(crate) struct BackupSource {
    place: Place,
    catalog: Catalog,
    cuts: ByPartition<Cut>,
    positions: Vec<Position>,
    /// With their names in the backup.
    stored: BTreeMap<String, StoredTopic>,
    /// Chunks that were read in part, the oldest first.
    begun: RefCell<VecDeque<(Chunk, Bytes)>>,
}

impl BackupSource {
    /// Reads and checks all that the restore needs.
    pub(crate) async fn open(
        place: &Place,
        restore: &Restore,
        selection: &Selection,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        let history = History::read_some(place).await?;
        let number = match (restore.backup, restore.until_ms) {
            (None, Some(until_ms)) => history.choose(first_after(&history, until_ms).await?)?,
            (asked, _) => history.choose(asked)?,
        };
        let mut manifest = history.manifest(number).await?;
        let count = manifest.topics.len();
        manifest.topics.retain(|stored| selection.has_topic(&stored.topic.name));
        if manifest.topics.is_empty() && selection.topics.is_some() {
            return Err(Error::NotFound(format!(
                "backup {number} has no such topic; `ottla backup --list` shows the others, and --backup chooses one"
            )));
        }
        let names = new_names(&manifest, &restore.renames)?;
        let is_whole = manifest.topics.len() == count && names.iter().all(|(old, new)| old == new);
        let mut catalog = catalog_without_topics(&manifest, selection, is_whole);
        if restore.backup.is_none() && history.finished().next_back() == Some(number) {
            catalog.notes.extend(history.unfinished_note(number));
        }
        let Findings { cuts, oldest, firsts, has_transactions } =
            examine(place, &manifest.topics, restore.until_ms, observer).await?;
        if has_transactions {
            catalog.notes.extend(transactions::notes(Mode::Once));
        }

        // A restore of another backup, or up to another time, must not be taken for this one, nor go on from it.
        let until = restore.until_ms.map(|ms| format!(" until {}", time(ms))).unwrap_or_default();
        for StoredTopic { topic: old, .. } in &manifest.topics {
            let origin = format!("{} from backup {number}{until}", old.origin);
            let mut topic = Topic { name: names[&old.name].clone(), origin, ..old.clone() };
            for (key, value) in &restore.settings {
                topic.settings.insert(key.clone(), Setting { value: value.clone(), is_own: true });
            }
            catalog
                .notes
                .extend(oldest.get(&old.name).and_then(|oldest_ms| retention_note(&topic, *oldest_ms)));
            if restore.until_ms.is_some() {
                catalog.notes.extend(
                    firsts.get(&old.name).and_then(|firsts| emptied_note(&topic, firsts, &cuts[&old.name])),
                );
            }
            catalog.topics.push(topic);
        }
        catalog.topics.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(until_ms) = restore.until_ms {
            catalog.notes.extend(time_notes(&manifest, &catalog.topics, until_ms));
        }
        let positions =
            manifest.positions.into_iter().filter(|position| selection.has_group(&position.group));
        let positions = positions.filter_map(|position| within(position, &cuts));
        let positions =
            positions.map(|position| Position { topic: names[&position.topic].clone(), ..position });
        Ok(Self {
            place: place.clone(),
            catalog,
            positions: positions.collect(),
            cuts: cuts.into_iter().map(|(old, cuts)| (names[&old].clone(), cuts)).collect(),
            stored: manifest
                .topics
                .into_iter()
                .map(|stored| (names[&stored.topic.name].clone(), stored))
                .collect(),
            begun: RefCell::default(),
        })
    }

    pub(crate) fn topics(&self) -> &[Topic] {
        &self.catalog.topics
    }

    fn chunks(&self, partition: Partition<'_>) -> &[Chunk] {
        &self.stored[&partition.topic.name].logs[partition.index as usize].chunks
    }
}

impl Source for BackupSource {
    async fn catalog(&self) -> Result<Catalog, Error> {
        Ok(self.catalog.clone())
    }

    async fn positions(&self, topics: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error> {
        let names: BTreeSet<&String> = topics.iter().map(|topic| &topic.name).collect();
        Ok((
            self.positions.iter().filter(|position| names.contains(&position.topic)).cloned().collect(),
            Vec::new(),
        ))
    }

    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error> {
        Ok(by_partition(topics, |partition| {
            let cut = partition.of(&self.cuts);
            Bounds { start: cut.start, stable: cut.tail_end(), end: cut.tail_end() }
        }))
    }

    fn cuts(&self) -> Option<ByPartition<Cut>> {
        Some(self.cuts.clone())
    }

    async fn sizes(&self, topics: &[Topic]) -> ByPartition<u64> {
        by_partition(topics, |partition| {
            let end = partition.of(&self.cuts).tail_end();
            self.chunks(partition).iter().filter(|chunk| chunk.from < end).map(|chunk| chunk.bytes).sum()
        })
    }

    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let log_start = partition.of(&self.cuts).start.min(until);
        let from = from.max(log_start);
        let Some(chunk) = chunk::find(self.chunks(partition), from).filter(|_| from < until) else {
            return Ok(Run { batches: Bytes::new(), next: until, log_start });
        };
        let at = self.begun.borrow().iter().position(|(begun, _)| *begun == chunk);
        let begun = at.and_then(|at| self.begun.borrow_mut().remove(at));
        let batches = match begun {
            Some((_, batches)) => batches,
            None => {
                let stored = Partition { topic: &self.stored[&partition.topic.name].topic, ..partition };
                chunk.load(&self.place, stored).await?.map_err(|line| Error::Damaged(vec![line]))?
            }
        };
        let run = chunk.run(&batches, from, until, log_start);
        if run.next < chunk.next.min(until) {
            let mut begun = self.begun.borrow_mut();
            if begun.len() == PARALLEL_MAX {
                begun.pop_front();
            }
            begun.push_back((chunk, batches));
        }
        Ok(run)
    }
}

fn by_partition<T>(topics: &[Topic], value: impl Fn(Partition<'_>) -> T) -> ByPartition<T> {
    topics.iter().map(|topic| (topic.name.clone(), topic.each_partition().map(&value).collect())).collect()
}

/// The first finished backup that was begun at this time or later, or an unreadable one that may be that.
async fn first_after(history: &History, until_ms: i64) -> Result<Option<u64>, Error> {
    let numbers: Vec<u64> = history.finished().collect();
    let (mut low, mut high) = (0, numbers.len());
    while low < high {
        let middle = low.midpoint(high);
        // A damaged one counts as early only if a later one is.
        let mut early = None;
        for (at, number) in numbers.iter().enumerate().take(high).skip(middle) {
            match history.manifest(*number).await {
                Err(Error::Damaged(_) | Error::Archived(_)) => {}
                read => {
                    early = (read?.time_ms < until_ms).then_some(at);
                    break;
                }
            }
        }
        (low, high) = early.map_or((low, middle), |at| (at + 1, high));
    }
    Ok(numbers.get(low).copied())
}

/// For each topic of the manifest, the name that it gets.
fn new_names(manifest: &Manifest, renames: &[(String, String)]) -> Result<BTreeMap<String, String>, Error> {
    let old_names = manifest.topics.iter().map(|stored| &stored.topic.name);
    let mut names: BTreeMap<String, String> = old_names.map(|name| (name.clone(), name.clone())).collect();
    let mut seen = BTreeSet::new();
    for (old, new) in renames {
        let Some(name) = names.get_mut(old) else {
            let number = manifest.number;
            return Err(Error::NotFound(format!(
                "topic {old} is to be renamed, but is not selected or not in backup {number}"
            )));
        };
        if !seen.insert(old) {
            return Err(Error::Refused(format!("topic {old} is renamed twice")));
        }
        // A target that lacks one of its own topics so far would create it, with the wrong partitions and cleanup.
        if new != old && new.starts_with("__") {
            return Err(Error::Refused(format!(
                "topic {old} cannot be renamed to {new}: choose a name that does not begin with __, as the brokers' own do"
            )));
        }
        name.clone_from(new);
    }
    let mut taken = BTreeSet::new();
    if let Some(name) = names.values().find(|name| !taken.insert(*name)) {
        return Err(Error::Refused(format!(
            "two topics would be restored as {name}: rename the other, or leave it out"
        )));
    }
    Ok(names)
}

/// Rights and quotas belong to the cluster as it was: only a restore that `is_whole` brings them back.
fn catalog_without_topics(manifest: &Manifest, selection: &Selection, is_whole: bool) -> Catalog {
    let mut catalog = Catalog {
        cluster_id: manifest.cluster_id.clone(),
        topics: Vec::new(),
        acls: manifest.acls.iter().filter(|_| !selection.skips_acls).filter_map(StoredAcl::read).collect(),
        quotas: manifest
            .quotas
            .iter()
            .filter(|_| !selection.skips_quotas)
            .filter_map(StoredQuota::read)
            .collect(),
        notes: manifest.notes.clone(),
    };
    let has_some = !catalog.acls.is_empty() || !catalog.quotas.is_empty();
    if has_some && !is_whole {
        catalog.acls.clear();
        catalog.quotas.clear();
        catalog.notes.push(Note::new(
            "rights and quotas",
            "a restore of some topics, or under other names, leaves out those of the backup",
            "see with `ottla acl list` whether the restored topics have the rights that they need",
        ));
    }
    catalog
}

struct Findings {
    cuts: ByPartition<Cut>,
    /// Of each topic, the time of its oldest batch.
    oldest: BTreeMap<String, i64>,
    /// Of each partition with records, the first batch of them in the backup.
    firsts: BTreeMap<String, BTreeMap<i32, BatchHeader>>,
    has_transactions: bool,
}

/// Checks all chunks.
async fn examine(
    place: &Place,
    topics: &[StoredTopic],
    until_ms: Option<i64>,
    observer: &dyn Observer,
) -> Result<Findings, Error> {
    let cuts_of = |stored: &StoredTopic| stored.logs.iter().map(|log| log.cut.clone()).collect();
    let cuts: ByPartition<Cut> =
        topics.iter().map(|stored| (stored.topic.name.clone(), cuts_of(stored))).collect();
    let mut planner = until_ms.map(|until_ms| Planner::until(&cuts, until_ms));
    let mut oldest = BTreeMap::<String, i64>::new();
    let (mut firsts, mut has_transactions) = (BTreeMap::<String, BTreeMap<i32, BatchHeader>>::new(), false);
    read_all(place, topics, observer, |partition, batches| {
        if let Some(planner) = &mut planner {
            planner.feed(&partition.topic.name, partition.index, batches);
        }
        let start = partition.of(&cuts).start;
        let kept = || {
            let headers = Batches::new(batches).flatten().map(|batch| batch.header().clone());
            headers.filter(|header| header.next_offset().0 > start)
        };
        has_transactions = has_transactions || kept().any(|header| header.attributes.is_transactional());
        let has_records = |header: &BatchHeader| header.records_count > 0 && !header.attributes.is_control();
        if let Some(first) = kept().find(has_records).filter(|first| partition.of(&cuts).has(first)) {
            firsts.entry(partition.topic.name.clone()).or_default().entry(partition.index).or_insert(first);
        }
        let times = kept().map(|header| header.max_timestamp);
        if let Some(ms) = times.filter(|ms| (0..=until_ms.unwrap_or(i64::MAX)).contains(ms)).min() {
            oldest
                .entry(partition.topic.name.clone())
                .and_modify(|oldest| *oldest = ms.min(*oldest))
                .or_insert(ms);
        }
    })
    .await?;
    Ok(Findings { cuts: planner.map_or(Ok(cuts), Planner::finish)?, oldest, firsts, has_transactions })
}

/// Names the partitions that have records in the backup, and none up to their cuts.
fn emptied_note(topic: &Topic, firsts: &BTreeMap<i32, BatchHeader>, cuts: &[Cut]) -> Option<Note> {
    let emptied = || {
        firsts.iter().filter(|(index, first)| {
            let cut = &cuts[**index as usize];
            cut.tail_end() <= cut.start || !cut.has(first)
        })
    };
    let earliest_ms = emptied().map(|(_, first)| first.max_timestamp).min()?;
    let count = emptied().count();
    let named: Vec<String> = emptied().take(NAMED_MAX).map(|(index, _)| index.to_string()).collect();
    let (named, more) = (named.join(", "), if count > NAMED_MAX { ", ..." } else { "" });
    Some(Note::new(
        format!("topic {}", topic.name),
        format!(
            "--until leaves {count} of its {} partitions empty ({named}{more}): their records in the backup begin at {}",
            topic.partitions,
            time(earliest_ms)
        ),
        "if that is not meant, delete the topic, and restore it up to a later time, or from an earlier --backup",
    ))
}

fn retention_note(topic: &Topic, oldest_ms: i64) -> Option<Note> {
    let deletes = topic.settings.get("cleanup.policy").is_none_or(|policy| policy.value.contains("delete"));
    let retention_ms = setting_ms(topic, "retention.ms")?;
    (deletes && now_ms() - oldest_ms > retention_ms).then(|| {
        Note::new(
            format!("topic {}", topic.name),
            format!(
                "its records begin at {}, and those older than retention.ms={retention_ms} are deleted once it is open",
                time(oldest_ms)
            ),
            "to keep them, restore with --config retention.ms=-1",
        )
    })
}

/// Where a restore up to a time is not the state of that time.
fn time_notes(manifest: &Manifest, topics: &[Topic], until_ms: i64) -> Vec<Note> {
    let (number, begun) = (manifest.number, time(manifest.time_ms));
    if manifest.time_ms < until_ms {
        let problem = format!("it was begun at {begun}, before the time that was asked for");
        return vec![Note::new(
            format!("backup {number}"),
            problem,
            "what was written after it is not restored",
        )];
    }
    let note = |topic: &Topic| {
        Note::new(
            format!("topic {}", topic.name),
            format!("it is compacted, and may lack values that were replaced between that time and {begun}"),
            "an earlier backup may have them; choose it with --backup",
        )
    };
    topics.iter().filter(|topic| topic.is_compacted()).map(note).collect()
}
