//! Reads tiered topics for a restore.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::Batches;
use ottla_protocol::text::{counted, printable};
use ottla_tier::{Footer, ObjectEntry, Store, TierError, TopicDescription, TopicPath};

use super::PARALLEL_MAX;
use super::checking::read_all;
use super::log::Log;
use super::shelf::Shelf;
use crate::SCHEMAS_TOPIC;
use crate::backup::time;
use crate::cluster::schemas::{self, Handling, StoredSchemas};
use crate::ends::Source;
use crate::engine::PARTITIONS_AT_ONCE;
use crate::error::Error;
use crate::model::{
    Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Setting, Topic, by_partition,
};
use crate::options::{Restore, Selection};
use crate::report::{Note, Observer};
use crate::restoring::{RestoreSurvey, SourceKind, new_names, old_names};
use crate::salvage::Salvage;

const RUN_BYTES_MAX: usize = 4 << 20;
const OWNER: &str = "tiered storage";

/// The selected topics of one cluster, under the names that they get.
pub(crate) struct TieredSource<S> {
    shelf: Shelf<S>,
    catalog: Catalog,
    cuts: ByPartition<Cut>,
    salvages: ByPartition<Salvage>,
    pub schemas: Option<StoredSchemas>,
    stored: BTreeMap<String, Stored>,
    /// Of objects that were read in part, the oldest first.
    begun: RefCell<VecDeque<(ObjectEntry, Footer)>>,
}

/// A topic as the bucket has it.
pub(super) struct Stored {
    pub path: TopicPath,
    pub topic: Topic,
    pub logs: Vec<Log>,
}

impl<S: Store> TieredSource<S> {
    /// Reads and checks all that the restore needs.
    pub(crate) async fn open(
        mut shelf: Shelf<S>,
        restore: &Restore,
        selection: &Selection,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        if restore.backup.is_some() {
            return Err(Error::Refused(
                "this location has tiered topics, and no backups: omit --backup".to_owned(),
            ));
        }
        if let Some(claim) = restore.before_claim {
            shelf.rewind(claim).await?;
        }
        let (mut catalog, mut damage) = (Catalog::default(), Vec::new());
        for error in &shelf.unnamed {
            let flaw = shelf.flaw(error.clone())?;
            // A missing one is also what a late upload to a deleted topic leaves.
            let is_damage = selection.topics.is_none() && matches!(error, TierError::Damaged { .. });
            catalog.has_damage |= is_damage;
            if is_damage && !selection.skips_damage {
                damage.push(format!("{flaw}; --topic restores the other topics"));
            } else {
                let advice = "unless the topic was deleted, recover that file and restore again";
                catalog.notes.push(Note::new(
                    "a topic of unknown name",
                    format!("it is skipped: {flaw}"),
                    advice,
                ));
            }
        }
        let mut stored = Vec::new();
        for (name, candidates) in shelf.topics.iter().filter(|(name, _)| selection.has_topic(name)) {
            let [(path, description)] = &candidates[..] else {
                return Err(ambiguity(&shelf, name, candidates).await?);
            };
            stored.push(Stored::read(&shelf, path, description, selection.skips_damage, &mut damage).await?);
        }
        let mut schemas = read_schemas(&shelf, selection, &mut catalog.notes, &mut damage).await?;
        let wants_schemas = schemas.is_some() && selection.has_topic(SCHEMAS_TOPIC);
        if stored.is_empty() && damage.is_empty() && !wants_schemas {
            let unnamed =
                catalog.notes.first().map(|note| format!("; of one, {}", note.problem)).unwrap_or_default();
            return Err(Error::NotFound(format!("there is no such topic in {OWNER}{unnamed}")));
        }
        let topics = || stored.iter().map(|stored| &stored.topic);
        let names = new_names(topics(), &restore.renames, OWNER)?;
        if let Some(schemas) = schemas.as_mut().filter(|_| names.values().any(|name| name == SCHEMAS_TOPIC)) {
            schemas.handling = Handling::Copied;
        }
        let cuts_of = |stored: &Stored| stored.logs.iter().map(|log| log.cut.clone()).collect();
        let cuts = stored.iter().map(|stored| (stored.topic.name.clone(), cuts_of(stored))).collect_map();
        let mut survey = RestoreSurvey::new(cuts, restore, SourceKind::Bucket);
        read_all(&shelf, &stored, observer, &mut survey, &mut damage).await?;
        catalog.has_damage |= !damage.is_empty();
        if !damage.is_empty() && !selection.skips_damage {
            return Err(Error::DamagedTiers(damage));
        }
        for (partition, log) in stored.iter().flat_map(|it| it.topic.each_partition().zip(&it.logs)) {
            for error in &log.flaws {
                catalog.has_damage = true;
                catalog.notes.push(Note::new(
                    format!("partition {}-{}", names[&partition.topic.name], partition.index),
                    format!("{}; the objects that are left have offsets from {} and below {}", shelf.flaw(error.clone())?, log.cut.start, log.cut.end),
                    "without a manifest, check the start and end offsets: deleted records may reappear, and objects missing at \
                     either end cannot be detected",
                ));
            }
        }
        catalog.notes.extend(limits(survey.has_transactions));
        catalog.notes.extend(stored.iter().flat_map(|stored| stored.notes(&names[&stored.topic.name])));
        let (cuts, salvages) = survey.finish(topics(), &names, OWNER, &mut catalog)?;
        catalog.standing.old_names = old_names(&names, selection);
        Ok(Self {
            shelf,
            catalog,
            salvages,
            schemas,
            cuts: cuts.into_iter().map(|(old, cuts)| (names[&old].clone(), cuts)).collect_map(),
            stored: stored
                .into_iter()
                .map(|stored| (names[&stored.topic.name].clone(), stored))
                .collect_map(),
            begun: RefCell::default(),
        })
    }

    fn log(&self, partition: Partition<'_>) -> &Log {
        &self.stored[&partition.topic.name].logs[partition.index as usize]
    }

    /// Batches from `from` on, and where to read on. None of them in a gap at the object's end.
    async fn read_object(
        &self,
        partition: Partition<'_>,
        entry: &ObjectEntry,
        from: i64,
        until: i64,
    ) -> Result<(Bytes, i64), TierError> {
        let (store, path) =
            (&self.shelf.store, self.stored[&partition.topic.name].path.partition(partition.index));
        let at = self.begun.borrow().iter().position(|(begun, _)| begun == entry);
        let begun = at.and_then(|at| self.begun.borrow_mut().remove(at));
        let footer = match begun {
            Some((_, footer)) => footer,
            None => Footer::read(store, &path, entry).await?,
        };
        // The blocks from `until` on may be damaged.
        let wanted = footer.blocks().iter().filter(|block| block.end.0 > from && block.start.0 < until);
        let bytes: usize = wanted.map(|block| (block.positions.end - block.positions.start) as usize).sum();
        let Some(run) = footer.read_run(store, &path, entry, Offset(from), bytes.min(RUN_BYTES_MAX)).await?
        else {
            return Ok((Bytes::new(), entry.end.0));
        };
        if run.next < entry.end {
            let mut begun = self.begun.borrow_mut();
            if begun.len() == PARTITIONS_AT_ONCE {
                begun.pop_front();
            }
            begun.push_back((*entry, footer));
        }
        Ok((run.batches, run.next.0))
    }
}

#[async_trait(?Send)]
impl<S: Store> Source for TieredSource<S> {
    async fn catalog(&self) -> Result<Catalog, Error> {
        Ok(self.catalog.clone())
    }

    async fn positions(&self, _: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error> {
        Ok((Vec::new(), Vec::new()))
    }

    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error> {
        Ok(by_partition(topics, |partition| partition.of(&self.cuts).bounds()))
    }

    fn cuts(&self) -> Option<ByPartition<Cut>> {
        Some(self.cuts.clone())
    }

    async fn sizes(&self, topics: &[Topic]) -> ByPartition<u64> {
        by_partition(topics, |partition| {
            let end = partition.of(&self.cuts).tail_end();
            self.log(partition)
                .objects
                .iter()
                .filter(|entry| entry.start.0 < end)
                .map(|entry| entry.bytes)
                .sum()
        })
    }

    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let start = partition.of(&self.cuts).start.max(self.log(partition).expired_end.get());
        let log_start = start.min(until);
        let from = from.max(log_start);
        let intact = async |until| self.read_intact(partition, from, until, log_start).await;
        partition.of(&self.salvages).read(from..until, log_start, intact).await
    }
}

impl<S: Store> TieredSource<S> {
    async fn read_intact(
        &self,
        partition: Partition<'_>,
        from: i64,
        until: i64,
        log_start: i64,
    ) -> Result<Run, Error> {
        let (log, path) =
            (self.log(partition), self.stored[&partition.topic.name].path.partition(partition.index));
        let object = log.objects.get(log.objects.partition_point(|entry| entry.end.0 <= from));
        let object = object.filter(|entry| from.max(entry.start.0) < until);
        let marker = usize::try_from(from - log.cut.end).ok().and_then(|index| log.markers.get(index));
        let (mut batches, next) = match (object, marker) {
            (Some(entry), _) => match self.read_object(partition, entry, from, until).await {
                Ok(read) => read,
                Err(TierError::Missing(_)) if log.has_expired(&self.shelf.store, &path, entry).await? => {
                    let next = entry.end.0.min(until);
                    return Ok(Run { batches: Bytes::new(), next, log_start: next });
                }
                Err(error) => return Err(Error::DamagedTiers(vec![self.shelf.flaw(error)?])),
            },
            (None, Some(marker)) => (marker.clone(), from + 1),
            (None, None) => (Bytes::new(), until),
        };
        let wanted = Batches::new(&batches)
            .flatten()
            .take_while(|batch| from.max(batch.header().base_offset.0) < until);
        let bytes = wanted.map(|batch| batch.header().size_bytes()).sum();
        batches.truncate(bytes);
        Ok(Run { batches, next: next.min(until), log_start })
    }
}

impl Stored {
    /// A partition with `damage` is empty.
    async fn read(
        shelf: &Shelf<impl Store>,
        path: &TopicPath,
        description: &TopicDescription,
        skips_damage: bool,
        damage: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let indexes = shelf.partitions(path).await?;
        // The description may be older than the last partition.
        let partitions = indexes.iter().map(|index| index + 1).fold(description.partitions, i32::max);
        let mut logs: Vec<Log> = (0..partitions).map(|_| Log::default()).collect();
        let reads = stream::iter(indexes)
            .map(async |index| (index, Log::read(&shelf.store, &path.partition(index), skips_damage).await));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_MAX));
        while let Some((index, read)) = reads.next().await {
            match read {
                Ok(log) => logs[index as usize] = log,
                Err(error) => {
                    damage.push(format!("topic {}: {}", printable(&description.name), shelf.flaw(error)?))
                }
            }
        }
        let own =
            |(key, value): (&String, &String)| (key.clone(), Setting { value: value.clone(), is_own: true });
        let topic = Topic {
            name: description.name.clone(),
            // Without the cluster's id, so that it is the same by whichever path the topic is named.
            origin: format!("{}.{}", path.topic_id, path.generation),
            partitions,
            replication_factor: description.replication_factor,
            is_below_default: false,
            settings: description.settings.iter().map(own).collect(),
        };
        Ok(Self { path: path.clone(), topic, logs })
    }

    fn notes(&self, name: &str) -> Vec<Note> {
        let note = |problem: String, advice: &str| Note::new(format!("topic {name}"), problem, advice);
        let logs = || self.logs.iter().enumerate();
        let mut absent = logs().filter(|(_, log)| log.cut.end == 0);
        let absent = absent.next().map(|(first, _)| {
            let (count, all) = (absent.count() + 1, counted(self.logs.len(), "partition"));
            note(
                format!("nothing was uploaded of {count} of its {all}, such as {first}: they begin again at offset 0"),
                "their records were only on the brokers' disks",
            )
        });
        let hole = logs().find_map(|(index, log)| Some((index, log.hole()?))).map(|(index, hole)| {
            note(
                format!(
                    "the bucket lacks offsets {} to {} of partition {index}, which were never uploaded",
                    hole.start, hole.end
                ),
                "nothing to do: consumers skip such gaps",
            )
        });
        let unlisted = logs().find(|(_, log)| log.has_unlisted).map(|(index, _)| {
            note(
                format!(
                    "partition {index} has objects of a first upload, but no manifest, so they are skipped"
                ),
                "to include them, restore with --skip-damaged",
            )
        });
        absent.into_iter().chain(hole).chain(unlisted).collect()
    }
}

async fn read_schemas(
    shelf: &Shelf<impl Store>,
    selection: &Selection,
    notes: &mut Vec<Note>,
    damage: &mut Vec<String>,
) -> Result<Option<StoredSchemas>, Error> {
    let problem = match shelf.schemas().await {
        Ok(schemas) if selection.skips_schemas => {
            return Ok(Some(StoredSchemas { handling: Handling::LeftOut, ..schemas }));
        }
        Ok(schemas) => return Ok(Some(schemas)),
        Err(_) if selection.skips_schemas => return Ok(None),
        Err(TierError::Missing(_)) => "this location has none".to_owned(),
        Err(error) => {
            let flaw = shelf.flaw(error)?;
            damage.push(flaw.clone());
            flaw
        }
    };
    let advice = "if the records have schema ids, restore --topic _schemas from the cluster's directory or from a backup, before anything registers a schema";
    notes.push(Note::new(schemas::SUBJECT, problem, advice));
    Ok(None)
}

/// The refusal to choose between topics of one name.
async fn ambiguity(
    shelf: &Shelf<impl Store>,
    name: &str,
    candidates: &[(TopicPath, TopicDescription)],
) -> Result<Error, Error> {
    let mut each = Vec::new();
    for (path, description) in candidates {
        let stored = Stored::read(shelf, path, description, false, &mut Vec::new()).await?;
        let newest_ms = stored.logs.iter().flat_map(|log| &log.objects).map(|entry| entry.newest_ms).max();
        let records =
            newest_ms.map_or_else(|| "no records".to_owned(), |ms| format!("records up to {}", time(ms)));
        each.push(format!("{} ({records})", shelf.address(&path.directory())));
    }
    Ok(Error::Refused(format!(
        "{} topics are named {}, since it was recreated or tiering was enabled again: restore it from one of {}, and the \
         others with --exclude-topic",
        each.len(),
        printable(name),
        each.join(", ")
    )))
}

/// What no bucket has.
fn limits(has_transactions: bool) -> Vec<Note> {
    let mut notes = vec![
        Note::new(
            OWNER,
            "records and topics that were not uploaded yet are missing, and new records will reuse those offsets. Recently \
             deleted records may reappear",
            "producers have to send the newest records again",
        ),
        Note::new(
            "committed offsets, ACLs and quotas",
            format!("they are not in {OWNER}"),
            "set them with `ottla group reset`, `ottla acl` and `ottla quota`; an offset that an application stores itself may \
             be beyond the end of the log",
        ),
    ];
    notes.extend(has_transactions.then(|| {
        Note::new(
            "transactions",
            "each partition ends with its last upload, so only a part of a committed transaction may be restored. Aborted ones stay hidden",
            "check the newest transactions of applications that rely on atomicity",
        )
    }));
    notes
}
