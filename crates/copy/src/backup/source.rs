//! Reads a backup for a restore.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_registry::Registry;

use super::PARALLEL_MAX;
use super::chunk::{self, Chunk};
use super::history::{History, time};
use super::manifest::{Manifest, StoredAcl, StoredQuota, StoredTopic};
use super::place::Place;
use super::sink::within;
use super::verify::read_all;
use crate::cluster::schemas::{self, Handling, StoredSchemas};
use crate::cluster::subjects::TopicSchema;
use crate::cluster::{UNREAD_ACLS, acl_fingerprint};
use crate::ends::Source;
use crate::error::Error;
use crate::model::{
    Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Security, Topic, by_partition,
};
use crate::options::{ABSENT_NAME, Mode, Restore, Selection};
use crate::report::{Lack, Note, Observer};
use crate::restoring::{RestoreSurvey, SourceKind, new_names, old_names};
use crate::salvage::Salvage;
use crate::{SCHEMAS_TOPIC, transactions};

/// The selected topics of one backup, under the names that they get.
pub(crate) struct BackupSource {
    place: Place,
    catalog: Catalog,
    cuts: ByPartition<Cut>,
    salvages: ByPartition<Salvage>,
    pub schemas: Option<StoredSchemas>,
    /// What a backup without `_schemas` knows of the schemas of these topics.
    pub topic_schemas: Vec<TopicSchema>,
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
        let mut manifest = history.manifest(number).await.map_err(|error| match error {
            Error::Damaged(mut lines) if selection.skips_damage => {
                lines
                    .push("nothing can be restored without the manifest: choose another --backup".to_owned());
                Error::Damaged(lines)
            }
            error => error,
        })?;
        let registry = read_registry(place, &manifest).await?;
        let count = manifest.topics.len();
        manifest.topics.retain(|stored| selection.has_topic(&stored.topic.name));
        if manifest.topics.is_empty() && selection.topics.is_some() {
            return Err(Error::NotFound(format!(
                "backup {number} has no such topic; `ottla backup --list` shows the others, and --backup chooses one"
            )));
        }
        let old_topics = || manifest.topics.iter().map(|stored| &stored.topic);
        let names = new_names(old_topics(), &restore.renames, &format!("backup {number}"))?;
        let is_whole = manifest.topics.len() == count && names.iter().all(|(old, new)| old == new);
        let mut catalog = catalog_without_topics(&manifest, selection, &names, is_whole);
        if restore.backup.is_none() && history.finished().next_back() == Some(number) {
            catalog.notes.extend(history.unfinished_note(number));
        }
        let cuts_of = |stored: &StoredTopic| stored.logs.iter().map(|log| log.cut.clone()).collect();
        let cuts =
            manifest.topics.iter().map(|stored| (stored.topic.name.clone(), cuts_of(stored))).collect_map();
        let mut survey = RestoreSurvey::new(cuts, restore, SourceKind::Backup);
        read_all(place, &manifest.topics, observer, selection.skips_damage, |partition, chunk, loaded| {
            match loaded {
                Ok(batches) => survey.feed(partition, batches, None),
                Err(flaw) => survey.lose(partition, chunk.from..chunk.next, flaw),
            }
        })
        .await?;
        let is_copied = names.get(SCHEMAS_TOPIC).is_some_and(|name| name == SCHEMAS_TOPIC);
        let handling = if is_copied { Handling::Copied } else { Handling::LeftOut };
        if survey.has_transactions {
            catalog.notes.extend(transactions::notes(Mode::Once));
        }
        let (cuts, salvages) =
            survey.finish(old_topics(), &names, &format!("backup {number}"), &mut catalog)?;
        if restore.backup.is_none() && restore.until_ms.is_some_and(|until_ms| manifest.time_ms < until_ms) {
            let problem = format!(
                "it started at {}, before the requested time, so records written after it are not restored",
                time(manifest.time_ms)
            );
            let advice = format!("make a newer backup, or accept this one with --backup {number}");
            catalog.notes.push(Note::new(format!("backup {number}"), problem, advice).lacking(Lack::Other));
        }
        let positions =
            manifest.positions.into_iter().filter(|position| selection.has_group(&position.group));
        let positions = positions.filter_map(|position| within(position, &cuts));
        let positions =
            positions.map(|position| Position { topic: names[&position.topic].clone(), ..position });
        Ok(Self {
            place: place.clone(),
            catalog,
            salvages,
            schemas: registry.map(|registry| StoredSchemas { registry, handling }),
            topic_schemas: manifest
                .schemas
                .into_iter()
                .filter(|it| !selection.skips_schemas && names.contains_key(&it.topic))
                .collect(),
            positions: positions.collect(),
            cuts: cuts.into_iter().map(|(old, cuts)| (names[&old].clone(), cuts)).collect_map(),
            stored: manifest
                .topics
                .into_iter()
                .map(|stored| (names[&stored.topic.name].clone(), stored))
                .collect_map(),
            begun: RefCell::default(),
        })
    }

    fn chunks(&self, partition: Partition<'_>) -> &[Chunk] {
        &self.stored[&partition.topic.name].logs[partition.index as usize].chunks
    }
}

#[async_trait(?Send)]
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
        Ok(by_partition(topics, |partition| partition.of(&self.cuts).bounds()))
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
        let intact = async |until| self.read_intact(partition, from, until, log_start).await;
        partition.of(&self.salvages).read(from..until, log_start, intact).await
    }
}

impl BackupSource {
    async fn read_intact(
        &self,
        partition: Partition<'_>,
        from: i64,
        until: i64,
        log_start: i64,
    ) -> Result<Run, Error> {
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

/// The backup's schemas, as far as they can be read: damage in a topic that is not selected stops no restore.
async fn read_registry(place: &Place, manifest: &Manifest) -> Result<Option<Registry>, Error> {
    let stored = manifest.topics.iter().find(|stored| stored.topic.name == SCHEMAS_TOPIC);
    let Some((partition, log)) = stored.and_then(|stored| stored.each_log().next()) else { return Ok(None) };
    let mut registry = Registry::default();
    for chunk in &log.chunks {
        match chunk.load(place, partition).await {
            Ok(Ok(batches)) => schemas::apply(&mut registry, &batches),
            Ok(Err(_)) | Err(Error::Archived(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(registry))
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

/// Rights and quotas belong to the cluster as it was: only a restore that `is_whole` brings them back.
fn catalog_without_topics(
    manifest: &Manifest,
    selection: &Selection,
    names: &BTreeMap<String, String>,
    is_whole: bool,
) -> Catalog {
    let is_relevant = |note: &&Note| match &note.lack {
        Some(Lack::Topic(name)) => selection.has_topic(name),
        Some(Lack::Topics) => selection.has_topic(ABSENT_NAME),
        Some(Lack::Group(id)) => selection.has_group(id),
        Some(Lack::Groups) => selection.has_group(ABSENT_NAME),
        Some(Lack::Acls) => is_whole && !selection.skips_acls,
        Some(Lack::Quotas) => is_whole && !selection.skips_quotas,
        Some(Lack::Other) | None => true,
    };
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
        notes: manifest.notes.iter().filter(is_relevant).cloned().collect(),
        groups: manifest
            .positions
            .iter()
            .map(|it| it.group.clone())
            .filter(|id| selection.has_group(id))
            .collect(),
        has_damage: manifest.topics.iter().flat_map(|stored| &stored.logs).any(|log| log.was_offline),
        ..Catalog::default()
    };
    // Single topics are usually restored into a live cluster, whose users and ACLs are the newer ones.
    catalog.standing.users = manifest.users.clone().filter(|_| is_whole);
    if !selection.skips_acls {
        let has_acls = !catalog.acls.is_empty();
        let hides_acls = manifest.notes.iter().any(|note| note.subject == UNREAD_ACLS);
        catalog.standing.hides_acls = hides_acls;
        let implied = (has_acls || hides_acls).then_some(Security { has_authorizer: true, settings: None });
        catalog.standing.security = manifest.security.clone().or(implied);
        catalog.standing.acls =
            (has_acls && is_whole).then(|| catalog.acls.iter().map(acl_fingerprint).collect());
    }
    catalog.standing.old_names = old_names(names, selection);
    let has_some = !catalog.acls.is_empty() || !catalog.quotas.is_empty();
    if has_some && !is_whole {
        catalog.standing.omitted_acls = std::mem::take(&mut catalog.acls);
        catalog.quotas.clear();
        catalog.notes.push(Note::new(
            "ACLs and quotas",
            "they are not restored when topics are selected or renamed, except for the denials on those topics",
            "check with `ottla acl list` that the restored topics have the ACLs that they need",
        ));
    }
    catalog
}
