//! An Ottla as the target of a copy.

mod permissions;
mod standby;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use async_trait::async_trait;
use futures_util::future::LocalBoxFuture;
use ottla_client_sdk::internals::{self, Attempts, CollectMap as _};
use ottla_client_sdk::{Client, Error as ClientError, ErrorCode, Quota, Uuid};
use ottla_protocol::generated::alter_copies::{DescribedCopy, WantedCopy};
use tokio::sync::mpsc;

use super::access::review::{AclPolicy, exposure};
use super::brokers::{KnownTopic, Log};
use super::copies::{self, Action, is_opened};
use super::durability::{self, ReplicaWatch};
use super::held::{has_other_records, held, is_outdated, refusal};
use super::offsets::pending::PendingOffsets;
use super::offsets::positions::PositionWriter;
use super::standby::opening::{Fork, Opening};
use super::target::{Claim, Target};
use super::{access, catalog, fetch, settings, source};
use crate::ends::{Held, Promoted, Sink, Source};
use crate::engine::tombstones;
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, MirrorRound, Partition, Position, Run, Topic, now_ms};
use crate::options::{Restore, Selection};
use crate::report::Note;

/// New topics are claimed in batches of this size, which leaves consumers little time to start on them.
const CREATED_AT_ONCE: usize = 50;

pub(crate) struct ClusterSink {
    target: Target,
    /// The source of a migration or a mirror.
    source: Option<Client>,
    acl_policy: AclPolicy,
    /// Whether it refuses topics that clients could read although the source denies them.
    refuses_wider_access: bool,
    /// Whether the source seemed to have lost its data when its whole catalog was last refused.
    suspects_loss: Cell<bool>,
    /// The ids of all topics, as they were last listed.
    ids: RefCell<BTreeMap<String, Uuid>>,
    /// The times of their last complete rounds, as they were last described.
    rounds_ms: RefCell<BTreeMap<String, i64>>,
    positions: PositionWriter,
    pending: PendingOffsets,
    replicas: ReplicaWatch,
    /// The topics that `prepare` has last aligned.
    aligned: RefCell<Vec<Topic>>,
    /// Those of the last catalog. They are set with the last positions, since a default one would throttle the copy itself.
    quotas: RefCell<Vec<Quota>>,
}

/// A topic of the catalog that the target has.
struct Found<'a> {
    topic: &'a Topic,
    there: KnownTopic<'a>,
    copy: DescribedCopy,
}

impl ClusterSink {
    /// For a restore, which may go to the cluster that the backup was made of.
    pub(crate) fn for_restore(client: &Client, restore: &Restore, selection: &Selection) -> Self {
        let mut sink = Self::new(client, selection);
        sink.target.is_min_insync_chosen =
            restore.settings.iter().any(|(key, _)| key == settings::MIN_INSYNC);
        sink
    }

    fn new(client: &Client, selection: &Selection) -> Self {
        Self {
            target: Target::new(client),
            source: None,
            acl_policy: AclPolicy::of(selection),
            refuses_wider_access: !selection.allows_wider_access,
            suspects_loss: Cell::new(false),
            ids: RefCell::default(),
            rounds_ms: RefCell::default(),
            positions: PositionWriter::default(),
            pending: PendingOffsets::default(),
            replicas: ReplicaWatch::default(),
            aligned: RefCell::default(),
            quotas: RefCell::default(),
        }
    }

    /// For a source that is a cluster, and must be another one.
    pub(crate) fn for_migration(source: &Client, client: &Client, selection: &Selection) -> Self {
        Self { source: Some(source.clone()), ..Self::new(client, selection) }
    }

    fn is_migration(&self) -> bool {
        self.source.is_some()
    }

    /// Makes the source's groups wait for their offsets in the topics that this run claims.
    pub(crate) async fn expect_offsets(
        &mut self,
        source: &dyn Source,
        topics: &[Topic],
        selection: &Selection,
    ) -> Result<(), Error> {
        self.pending = PendingOffsets::read(source, topics, self.client(), selection).await?;
        Ok(())
    }

    pub(crate) async fn with_heartbeats<T>(&self, work: LocalBoxFuture<'_, T>) -> T {
        self.target.with_heartbeats(work).await
    }

    fn client(&self) -> &Client {
        self.target.client()
    }

    /// The id and the number of partitions of each topic.
    async fn list(&self) -> Result<BTreeMap<String, (Uuid, i32)>, Error> {
        let topics = self.client().admin().list_topics().await.map_err(Error::Target)?;
        *self.ids.borrow_mut() = topics.iter().map(|it| (it.name.to_string(), it.id)).collect_map();
        Ok(topics.iter().map(|it| (it.name.to_string(), (it.id, it.partitions_count()))).collect_map())
    }

    /// Those of the catalog's topics that the target has. Fails if it takes no copies.
    async fn survey<'a>(&self, catalog: &'a Catalog) -> Result<Vec<Found<'a>>, Error> {
        let listed = self.list().await?;
        let there = catalog.topics.iter().filter_map(|topic| {
            let (id, partitions) = *listed.get(&topic.name)?;
            Some((topic, KnownTopic { name: &topic.name, id, partitions }))
        });
        let there: Vec<_> = there.collect();
        // Cluster ids would not tell: people copy them from examples.
        let is_itself = |(topic, it): &(&Topic, KnownTopic<'_>)| source::known(topic).id == it.id;
        if self.is_migration() && there.iter().filter(|(_, it)| !it.id.is_zero()).any(is_itself) {
            return Err(Error::one_cluster());
        }
        let wanted = |it: &KnownTopic<'_>| WantedCopy { topic_id: it.id, ..WantedCopy::default() };
        let wanted = there.iter().map(|(_, it)| (it.name, wanted(it))).collect();
        let copies = self.target.alter(Action::Describe, wanted).await?;
        for ((topic, _), copy) in there.iter().zip(&copies).filter(|(_, copy)| copy.round_time_ms >= 0) {
            self.rounds_ms.borrow_mut().insert(topic.name.clone(), copy.round_time_ms);
        }
        Ok(there.into_iter().zip(copies).map(|((topic, there), copy)| Found { topic, there, copy }).collect())
    }

    /// Like `survey`, but waits until the broker that is asked knows all topics, which were just created.
    async fn survey_all<'a>(&self, catalog: &'a Catalog) -> Result<Vec<Found<'a>>, Error> {
        let mut attempts = Attempts::new("waiting for new topics", self.target.brokers.limits.call_max);
        loop {
            let found = self.survey(catalog).await?;
            let Some(first) = missing(catalog, &found).first().copied() else { return Ok(found) };
            let code = ErrorCode::UnknownTopicOrPartition;
            let unknown = ClientError::Topic { topic: first.name.clone(), code, message: None };
            attempts.pause(unknown).await.map_err(Error::Target)?;
        }
    }

    /// What the target has of each topic of the catalog, as clients see it.
    async fn examine(&self, catalog: &Catalog, found: &[Found<'_>]) -> Result<Vec<Held>, Error> {
        let there: Vec<_> = found.iter().map(|found| found.there).collect();
        let bounds = self.target.brokers.bounds(&there).await?;
        judge(catalog, found, bounds, self.is_migration())
    }

    /// Claims the topics that are neither open nor this run's. Returns those that clients could write to until now.
    async fn claim<'a>(&self, found: &mut [Found<'a>]) -> Result<Vec<&'a str>, Error> {
        let mut unclaimed = Vec::new();
        for found in found.iter_mut().filter(|found| !is_opened(&found.copy)) {
            match self.target.claim_of(found.there.name).filter(|claim| claim.id == found.there.id) {
                Some(claim) if claim.is_lost(&found.copy) => {
                    return Err(Error::TakenOver(found.topic.name.clone()));
                }
                Some(_) => {}
                None => unclaimed.push(found),
            }
        }
        let wanted = unclaimed.iter().map(|found| {
            let origin = found.topic.origin.as_str().into();
            let pending_groups = self.pending.group_hashes(found.there.name, &found.copy);
            (
                found.there.name,
                WantedCopy { topic_id: found.there.id, origin, pending_groups, ..WantedCopy::default() },
            )
        });
        let claimed = self.target.alter(Action::Claim, wanted.collect()).await?;
        let (mut closed_now, mut earlier) = (Vec::new(), Vec::new());
        for (found, copy) in unclaimed.into_iter().zip(claimed) {
            // With a higher epoch, another run may have copied into it since it was looked at.
            if !found.copy.closed && copy.copy_epoch == found.copy.copy_epoch + 1 {
                closed_now.push(found.there.name);
            }
            self.target.hold(&found.topic.name, &copy);
            earlier.push((found.there.name, std::mem::replace(&mut found.copy, copy)));
        }
        self.pending.after_claim(self.client(), &earlier).await;
        Ok(closed_now)
    }

    /// Claims the topics, and undoes that if a client has written to one just before.
    async fn close(&self, catalog: &Catalog, found: &mut [Found<'_>]) -> Result<Vec<Held>, Error> {
        let closed_now = self.claim(found).await?;

        let (closed, opened): (Vec<_>, Vec<_>) =
            found.iter().map(|found| (found.there, found.copy.closed)).partition(|(_, closed)| *closed);
        let closed: Vec<_> = closed.into_iter().map(|(topic, _)| topic).collect();
        let settled = self.target.settle_topics(&closed).await?;
        let mut bounds: BTreeMap<&str, Vec<Bounds>> =
            closed.iter().map(|topic| topic.name).zip(settled).collect_map();
        let is_written = |name: &&&str| bounds.get(**name).into_iter().flatten().any(|it| it.end > 0);
        let written: Vec<_> = closed_now.iter().filter(is_written).map(|it| has_other_records(it)).collect();
        if !written.is_empty() {
            self.release(&closed_now).await?;
            return Err(refusal(written, false));
        }
        let opened: Vec<_> = opened.into_iter().map(|(topic, _)| topic).collect();
        bounds.extend(opened.iter().map(|topic| topic.name).zip(self.target.brokers.bounds(&opened).await?));
        let bounds = found.iter().map(|found| bounds.remove(found.there.name).unwrap_or_default());
        judge(catalog, found, bounds.collect(), self.is_migration())
    }

    async fn release(&self, names: &[&str]) -> Result<(), Error> {
        let claim = |name: &str| self.target.claims.borrow_mut().remove(name);
        let wanted = names.iter().filter_map(|name| Some((*name, claim(name)?.wanted()))).collect();
        self.target.alter(Action::Release, wanted).await.map(|_copies| ())
    }

    /// No claim fences topics' creation, settings and ACLs. So this comes just before them, in case a promotion has begun.
    async fn check_claims(&self) -> Result<(), Error> {
        self.taken().await?.pop().map_or(Ok(()), |name| Err(Error::TakenOver(name)))
    }

    /// The topics of these cuts, with all partitions that they have on the target.
    async fn claimed<'a>(&self, cuts: &'a ByPartition<Cut>) -> Result<Vec<(KnownTopic<'a>, Claim)>, Error> {
        let mut topics = Vec::new();
        for (name, cuts) in cuts {
            let claim = self.target.claim_of(name).ok_or_else(|| self.target.brokers.deleted(name))?;
            let partitions = i32::try_from(cuts.len()).expect("a count of the wire");
            topics.push((KnownTopic { name, id: claim.id, partitions }, claim));
        }
        self.target.brokers.look_up(&topics.iter().map(|(topic, _)| *topic).collect::<Vec<_>>()).await?;
        for (topic, _) in &mut topics {
            let cached = internals::cached_topic(self.client(), topic.name);
            topic.partitions = cached.map_or(topic.partitions, |cached| cached.partitions_count());
        }
        Ok(topics)
    }
}

#[async_trait(?Send)]
impl Sink for ClusterSink {
    fn is_continued(&self) -> bool {
        false
    }

    async fn needless_note(&self) -> Option<Note> {
        catalog::note_of_cluster_settings(self.client()).await
    }

    async fn inspect(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let found = self.survey(catalog).await?;
        self.target.check_writable().await?;
        let held = match self.examine(catalog, &found).await {
            Ok(held) => held,
            Err(error) => return Err(self.explain_refusal(catalog, error).await),
        };
        let mut notes = settings::check(self.client(), &unfinished(catalog, &held)).await?;
        notes.extend(durability::check(self.client(), &unfinished(catalog, &held)).await?);
        let finished = Vec::from_iter(found.iter().filter(|it| is_opened(&it.copy)).map(|it| it.topic));
        notes.extend(durability::check_finished(self.client(), &finished).await?);
        notes.extend(self.pending.check_finished(self.client(), &finished).await);
        let new = missing(catalog, &found).into_iter().map(|it| (it.name.as_str(), DescribedCopy::default()));
        let copies: Vec<_> = found.iter().map(|it| (it.there.name, it.copy.clone())).chain(new).collect();
        notes.extend(self.pending.check(self.client(), &copies).await);
        notes.extend(settings::check_schemas(self.client(), &catalog.topics).await?.map(Note::unmirrored));
        notes.extend(access::check(self.client(), catalog).await?);
        let review = self.review(catalog, self.acl_policy).await?;
        if self.refuses_wider_access {
            exposure::refuse(&review.exposed)?;
        }
        notes.extend(review.notes.into_iter().chain(review.exposed));
        let doubtful = found.iter().filter(|found| found.copy.closed && found.copy.may_lack_tombstones);
        notes.extend(doubtful.map(|found| tombstones::missed(&found.topic.name)));
        Ok((held, notes))
    }

    async fn prepare(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let mut found = self.survey(catalog).await?;
        self.examine(catalog, &found).await?;
        self.check_claims().await?;
        let missing = missing(catalog, &found);
        for batch in missing.chunks(CREATED_AT_ONCE) {
            settings::create(self.client(), batch).await?;
            let part = Catalog { topics: batch.iter().copied().cloned().collect(), ..Catalog::default() };
            let mut created = self.survey_all(&part).await?;
            // A client may have been faster, and have created one otherwise.
            self.examine(&part, &created).await?;
            self.close(&part, &mut created).await?;
        }
        if !missing.is_empty() {
            found = self.survey_all(catalog).await?;
        }
        let held = self.close(catalog, &mut found).await?;

        let mut notes = settings::align(&self.target, &unfinished(catalog, &held)).await?;
        self.aligned.replace(unfinished(catalog, &held).into_iter().cloned().collect());
        notes.extend(self.pending.notes.take());
        notes.extend(self.store_access(catalog, &self.review(catalog, self.acl_policy).await?).await?);
        self.quotas.borrow_mut().clone_from(&catalog.quotas);
        Ok((held, notes))
    }

    async fn taken(&self) -> Result<Vec<String>, Error> {
        let claims = self.target.claims.borrow().clone();
        let wanted = claims.iter().map(|(name, claim)| (name.as_str(), claim.wanted())).collect();
        match self.target.alter(Action::Describe, wanted).await {
            Ok(copies) => {
                let lost = claims.into_iter().zip(copies).filter(|((_, claim), copy)| claim.is_lost(copy));
                Ok(lost.map(|((name, _), _)| name).collect())
            }
            // Somebody has deleted one. The next call asks for the others.
            Err(Error::Target(error)) if error.code() == Some(ErrorCode::UnknownTopicId) => {
                let listed = self.list().await?;
                let exists = |name: &String, claim: &mut Claim| {
                    listed.get(name).is_some_and(|(id, _)| *id == claim.id)
                };
                self.target.claims.borrow_mut().retain(exists);
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    async fn promoted(&self, cluster_id: &str) -> Result<Option<Promoted>, Error> {
        let mut copies = self.target.describe(|_| true).await?;
        copies.retain(|it| it.source() == Some(cluster_id) && !it.copy.sealed);
        let (promoted, others): (Vec<_>, Vec<_>) =
            copies.into_iter().partition(|it| Opening::of(&it.copy).is_some_and(|it| it.is_promotion));
        let closed = others.into_iter().filter(|it| it.copy.closed).map(|it| it.name).collect();
        Ok(promoted.into_iter().next().map(|first| Promoted { topic: first.name, closed }))
    }

    fn round_ms(&self, topic: &Topic) -> Option<i64> {
        self.rounds_ms.borrow().get(&topic.name).copied()
    }

    async fn keep_round(&self, round: &MirrorRound) -> Result<(), Error> {
        let wanted = round.ends.iter().filter_map(|(name, ends)| {
            let wanted = self.target.claim_of(name)?.wanted();
            Some((
                name.as_str(),
                WantedCopy { round_time_ms: round.complete_ms(name)?, end_offsets: ends.clone(), ..wanted },
            ))
        });
        match self.target.alter(Action::Round, wanted.collect()).await {
            // Somebody has deleted one, which the mirror finds out before the next round.
            Err(Error::Target(error)) if error.code() == Some(ErrorCode::UnknownTopicId) => Ok(()),
            kept => kept.map(drop),
        }
    }

    async fn keep_missed_tombstones(&self, topic: &Topic) -> Result<(), Error> {
        let wanted = WantedCopy { may_lack_tombstones: true, ..self.target.wanted(&topic.name)? };
        self.target.alter(Action::Round, vec![(&topic.name, wanted)]).await.map(drop)
    }

    async fn write(
        &self,
        partition: Partition<'_>,
        from: i64,
        runs: mpsc::Receiver<Run>,
    ) -> Result<(), Error> {
        self.target.appender(&partition.topic.name, partition.index)?.write(from, runs).await
    }

    async fn read_back(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let name = &partition.topic.name;
        let id = self.ids.borrow().get(name).copied().ok_or_else(|| self.target.brokers.deleted(name))?;
        let log = KnownTopic { name, id, partitions: partition.index + 1 }.log(partition.index);
        // A copy ends with a batch, and may be tiered on the target.
        fetch::read(&self.target.brokers, log, from, until, true).await
    }

    async fn commit(&self, positions: &[Position], is_last: bool) -> Result<Vec<Note>, Error> {
        let claimed =
            positions.iter().filter_map(|it| Some((it, self.target.claim_of(&it.topic)?.is_failback)));
        let mut notes = self.positions.store(self.client(), claimed, is_last).await?;
        if is_last {
            notes.extend(durability::verify(self.client(), &self.aligned.take()).await);
            notes.extend(self.pending.verify(self.client(), positions).await);
            let quotas = self.quotas.borrow().clone();
            notes.extend(access::add_quotas(self.client(), &quotas).await?);
        }
        Ok(notes)
    }

    async fn keep_cuts(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        let wanted = self.claimed(cuts).await?.into_iter().map(|(topic, claim)| {
            (topic.name, WantedCopy { note: copies::note_of(&cuts[topic.name]), ..claim.wanted() })
        });
        self.target.alter(Action::Note, wanted.collect()).await.map(|_copies| ())
    }

    async fn finish(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        let topics = self.claimed(cuts).await?;
        let logs = || topics.iter().flat_map(|(topic, _)| topic.logs());
        // A partition that was added on the target has no cut, and is empty.
        let cut = |log: Log<'_>| cuts[log.topic.name].get(usize::try_from(log.index).ok()?);
        let end = |log: Log<'_>| cut(log).map_or(0, Cut::tail_end);
        let settled =
            self.target.settle(logs().map(|log| (log, cut(log).map_or(0, |cut| cut.start)))).await?;
        for (log, (bounds, open)) in logs().zip(settled) {
            let problem = match open {
                _ if bounds.end != end(log) => format!("ends at {} instead of {}", bounds.end, end(log)),
                Some(offset) => format!("has an open transaction at offset {offset}"),
                None => continue,
            };
            return Err(Error::Differs(format!(
                "{log} {problem} on the target, so no topic was opened: run the command again, or delete the topic there first"
            )));
        }
        let time_ms = now_ms();
        let wanted = topics.iter().map(|(topic, claim)| {
            let with_tails = (0..).zip(&cuts[topic.name]).filter(|(_, cut)| !cut.tail.is_empty());
            let forks =
                with_tails.map(|(index, cut)| (index, Fork { cut: cut.clone(), ..Fork::at(cut.tail_end()) }));
            let note = Opening { time_ms, is_promotion: false, forks: forks.collect_map() }.note();
            (*topic, WantedCopy { end_offsets: topic.logs().map(end).collect(), note, ..claim.wanted() })
        });
        self.target.open(wanted.collect()).await
    }
}

/// The catalog's topics that were not found. Both are ordered by name.
fn missing<'a>(catalog: &'a Catalog, found: &[Found<'_>]) -> Vec<&'a Topic> {
    let mut found = found.iter().peekable();
    catalog.topics.iter().filter(|topic| found.next_if(|it| it.topic.name == topic.name).is_none()).collect()
}

fn unfinished<'a>(catalog: &'a Catalog, held: &[Held]) -> Vec<&'a Topic> {
    let topics = catalog.topics.iter().zip(held);
    topics.filter(|(_, held)| !matches!(held, Held::Opened { .. })).map(|(topic, _)| topic).collect()
}

/// What is held of each topic of the catalog, if those that were found have these bounds.
fn judge(
    catalog: &Catalog,
    found: &[Found<'_>],
    bounds: Vec<Vec<Bounds>>,
    is_migration: bool,
) -> Result<Vec<Held>, Error> {
    let advises_resync = is_migration && found.iter().any(|found| is_outdated(found.topic, &found.copy));
    let mut found = found.iter().zip(bounds).peekable();
    let (mut all, mut reasons) = (Vec::new(), Vec::new());
    for topic in &catalog.topics {
        let held = match found.next_if(|(found, _)| found.topic.name == topic.name) {
            Some((found, bounds)) => held(topic, &found.copy, bounds),
            None => held(topic, &DescribedCopy::default(), Vec::new()),
        };
        match held {
            Ok(held) => all.push(held),
            Err(reason) => reasons.push(reason),
        }
    }
    if reasons.is_empty() { Ok(all) } else { Err(refusal(reasons, advises_resync)) }
}
