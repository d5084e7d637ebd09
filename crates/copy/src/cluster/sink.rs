//! An Ottla as the target of a copy.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::{self, Attempts};
use ottla_client_sdk::{Client, Error as ClientError, ErrorCode, Quota, Uuid};
use ottla_protocol::generated::alter_copies::{DescribedCopy, WantedCopy};
use tokio::sync::mpsc;

use super::append::Appender;
use super::brokers::{Brokers, KnownTopic, Log, Side};
use super::copies::{self, Action, is_opened};
use super::held::{has_other_records, held, refusal};
use super::{access, fetch, positions, settings, source};
use crate::ends::{Held, Sink};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Topic};
use crate::report::Note;

/// Partitions whose leaders are asked for their state at a time.
const SETTLING_MAX: usize = 16;

pub(crate) struct ClusterSink {
    brokers: Brokers,
    is_migration: bool,
    /// The ids of all topics, as they were last listed.
    ids: RefCell<BTreeMap<String, Uuid>>,
    claims: RefCell<BTreeMap<String, Claim>>,
    /// Those of the last catalog. They are set with the last positions, since a default one would throttle the copy itself.
    quotas: RefCell<Vec<Quota>>,
}

/// This run's hold on a topic.
#[derive(Clone, Copy)]
struct Claim {
    id: Uuid,
    epoch: i32,
}

impl Claim {
    fn wanted(self) -> WantedCopy {
        WantedCopy { topic_id: self.id, copy_epoch: self.epoch, ..WantedCopy::default() }
    }

    fn is_lost(self, copy: &DescribedCopy) -> bool {
        !copy.closed || copy.copy_epoch != self.epoch
    }
}

/// A topic of the catalog that the target has.
struct Found<'a> {
    topic: &'a Topic,
    there: KnownTopic<'a>,
    copy: DescribedCopy,
}

impl ClusterSink {
    /// For a restore, which may go to the cluster that the backup was made of.
    pub(crate) fn new(client: &Client) -> Self {
        let brokers = Brokers::new(client, Side::Target);
        Self {
            brokers,
            is_migration: false,
            ids: RefCell::default(),
            claims: RefCell::default(),
            quotas: RefCell::default(),
        }
    }

    /// For a source that is a cluster, and must be another one.
    pub(crate) fn for_migration(client: &Client) -> Self {
        Self { is_migration: true, ..Self::new(client) }
    }

    fn client(&self) -> &Client {
        &self.brokers.client
    }

    fn claim_of(&self, name: &str) -> Option<Claim> {
        self.claims.borrow().get(name).copied()
    }

    fn appender<'a>(&'a self, name: &'a str, index: i32) -> Result<Appender<'a>, Error> {
        let claim = self.claim_of(name).ok_or_else(|| self.brokers.deleted(name))?;
        let log = KnownTopic { name, id: claim.id, partitions: index + 1 }.log(index);
        Ok(Appender { brokers: &self.brokers, log, copy_epoch: claim.epoch })
    }

    /// The id and the number of partitions of each topic.
    async fn list(&self) -> Result<BTreeMap<String, (Uuid, i32)>, Error> {
        let topics = self.client().admin().list_topics().await.map_err(Error::Target)?;
        *self.ids.borrow_mut() = topics.iter().map(|it| (it.name.to_string(), it.id)).collect();
        Ok(topics.iter().map(|it| (it.name.to_string(), (it.id, it.partitions_count()))).collect())
    }

    /// Asks the controller about topics by their names, and says what a refusal means.
    async fn alter(
        &self,
        action: Action,
        topics: Vec<(&str, WantedCopy)>,
    ) -> Result<Vec<DescribedCopy>, Error> {
        if topics.is_empty() && action != Action::Describe {
            return Ok(Vec::new());
        }
        let (names, wanted): (Vec<_>, Vec<_>) = topics.into_iter().unzip();
        let error = match copies::alter(self.client(), action, &wanted).await {
            Ok(described) => return Ok(described),
            Err(error) => error,
        };
        if error.code() == Some(ErrorCode::ProducerFenced) {
            let now = copies::alter(self.client(), Action::Describe, &wanted).await.map_err(Error::Target)?;
            let lost = wanted.iter().zip(&now).position(|(wanted, now)| match action {
                Action::Claim => is_opened(now),
                _ => now.copy_epoch != wanted.copy_epoch || (is_opened(now) && action != Action::Open),
            });
            return Err(Error::TakenOver(names[lost.unwrap_or(0)].to_owned()));
        }
        Err(copies::explain(self.client(), error).await)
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
        if self.is_migration && there.iter().filter(|(_, it)| !it.id.is_zero()).any(is_itself) {
            let text = "source and target are the same cluster: check both addresses";
            return Err(Error::Refused(text.to_owned()));
        }
        let wanted = |it: &KnownTopic<'_>| WantedCopy { topic_id: it.id, ..WantedCopy::default() };
        let wanted = there.iter().map(|(_, it)| (it.name, wanted(it))).collect();
        let copies = self.alter(Action::Describe, wanted).await?;
        Ok(there.into_iter().zip(copies).map(|((topic, there), copy)| Found { topic, there, copy }).collect())
    }

    /// Like `survey`, but waits until the broker that is asked knows all topics, which were just created.
    async fn survey_all<'a>(&self, catalog: &'a Catalog) -> Result<Vec<Found<'a>>, Error> {
        let mut attempts = Attempts::new("waiting for new topics", self.brokers.limits.call_max);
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
        let bounds = self.brokers.bounds(&there).await?;
        judge(catalog, found, bounds)
    }

    /// Claims the topics that are neither open nor this run's. Returns those that clients could write to until now.
    async fn claim<'a>(&self, found: &mut [Found<'a>]) -> Result<Vec<&'a str>, Error> {
        let mut unclaimed = Vec::new();
        for found in found.iter_mut().filter(|found| !is_opened(&found.copy)) {
            match self.claim_of(found.there.name).filter(|claim| claim.id == found.there.id) {
                Some(claim) if claim.is_lost(&found.copy) => {
                    return Err(Error::TakenOver(found.topic.name.clone()));
                }
                Some(_) => {}
                None => unclaimed.push(found),
            }
        }
        let wanted = unclaimed.iter().map(|found| {
            let origin = found.topic.origin.as_str().into();
            (found.there.name, WantedCopy { topic_id: found.there.id, origin, ..WantedCopy::default() })
        });
        let claimed = self.alter(Action::Claim, wanted.collect()).await?;
        let mut closed_now = Vec::new();
        for (found, copy) in unclaimed.into_iter().zip(claimed) {
            // With a higher epoch, another run may have copied into it since it was looked at.
            if !found.copy.closed && copy.copy_epoch == found.copy.copy_epoch + 1 {
                closed_now.push(found.there.name);
            }
            let claim = Claim { id: found.there.id, epoch: copy.copy_epoch };
            self.claims.borrow_mut().insert(found.topic.name.clone(), claim);
            found.copy = copy;
        }
        Ok(closed_now)
    }

    async fn release(&self, names: &[&str]) -> Result<(), Error> {
        let claim = |name: &str| self.claims.borrow_mut().remove(name);
        let wanted = names.iter().filter_map(|name| Some((*name, claim(name)?.wanted()))).collect();
        self.alter(Action::Release, wanted).await.map(|_copies| ())
    }

    /// The bounds of claimed logs once all of each is committed, and it starts at least at the offset beside it. Each comes with the
    /// beginning of its oldest open transaction.
    async fn settle<'a>(
        &self,
        logs: impl Iterator<Item = (Log<'a>, i64)>,
    ) -> Result<Vec<(Bounds, Option<i64>)>, Error> {
        let settled = stream::iter(logs).map(async |(log, start)| {
            let state = self.appender(log.topic.name, log.index)?.settle(start).await?;
            let (start, end) = (state.log_start_offset, state.log_end_offset);
            let open = Some(state.first_open_offset).filter(|offset| *offset >= 0);
            Ok((Bounds { start, stable: open.unwrap_or(end).max(start), end }, open))
        });
        settled.buffered(SETTLING_MAX).try_collect().await
    }

    /// The topics of these cuts, with all partitions that they have on the target.
    async fn claimed<'a>(&self, cuts: &'a ByPartition<Cut>) -> Result<Vec<(KnownTopic<'a>, Claim)>, Error> {
        let mut topics = Vec::new();
        for (name, cuts) in cuts {
            let claim = self.claim_of(name).ok_or_else(|| self.brokers.deleted(name))?;
            let partitions = i32::try_from(cuts.len()).expect("a count of the wire");
            topics.push((KnownTopic { name, id: claim.id, partitions }, claim));
        }
        self.brokers.look_up(&topics.iter().map(|(topic, _)| *topic).collect::<Vec<_>>()).await?;
        for (topic, _) in &mut topics {
            let cached = internals::cached_topic(self.client(), topic.name);
            topic.partitions = cached.map_or(topic.partitions, |cached| cached.partitions_count());
        }
        Ok(topics)
    }
}

impl Sink for ClusterSink {
    const IS_CONTINUED: bool = false;

    async fn inspect(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let found = self.survey(catalog).await?;
        let held = self.examine(catalog, &found).await?;
        let mut notes = settings::check(self.client(), &unfinished(catalog, &held)).await?;
        notes.extend(settings::check_schemas(self.client(), &catalog.topics).await?);
        notes.extend(access::check(self.client(), catalog).await?);
        Ok((held, notes))
    }

    async fn prepare(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let mut found = self.survey(catalog).await?;
        self.examine(catalog, &found).await?;
        let missing = missing(catalog, &found);
        if !missing.is_empty() {
            settings::create(self.client(), &missing).await?;
            found = self.survey_all(catalog).await?;
            // A client may have been faster, and have created one otherwise.
            self.examine(catalog, &found).await?;
        }
        let closed_now = self.claim(&mut found).await?;

        let (closed, opened): (Vec<_>, Vec<_>) =
            found.iter().map(|found| (found.there, found.copy.closed)).partition(|(_, closed)| *closed);
        let logs = || closed.iter().flat_map(|(topic, _)| topic.logs());
        let mut bounds: BTreeMap<&str, Vec<Bounds>> = BTreeMap::new();
        for (log, (settled, _)) in logs().zip(self.settle(logs().map(|log| (log, 0))).await?) {
            bounds.entry(log.topic.name).or_default().push(settled);
        }
        let is_written = |name: &&&str| bounds.get(**name).into_iter().flatten().any(|it| it.end > 0);
        let written: Vec<_> = closed_now.iter().filter(is_written).map(|it| has_other_records(it)).collect();
        if !written.is_empty() {
            self.release(&closed_now).await?;
            return Err(refusal(written));
        }
        let opened: Vec<_> = opened.into_iter().map(|(topic, _)| topic).collect();
        bounds.extend(opened.iter().map(|topic| topic.name).zip(self.brokers.bounds(&opened).await?));
        let bounds = found.iter().map(|found| bounds.remove(found.there.name).unwrap_or_default());
        let held = judge(catalog, &found, bounds.collect())?;

        let mut notes = settings::align(self.client(), &unfinished(catalog, &held)).await?;
        notes.extend(settings::check_schemas(self.client(), &catalog.topics).await?);
        notes.extend(access::add_acls(self.client(), &catalog.acls).await?);
        self.quotas.borrow_mut().clone_from(&catalog.quotas);
        Ok((held, notes))
    }

    async fn taken(&self) -> Result<Vec<String>, Error> {
        let claims = self.claims.borrow().clone();
        let wanted = claims.iter().map(|(name, claim)| (name.as_str(), claim.wanted())).collect();
        match self.alter(Action::Describe, wanted).await {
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
                self.claims.borrow_mut().retain(exists);
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    async fn write(
        &self,
        partition: Partition<'_>,
        from: i64,
        runs: mpsc::Receiver<Run>,
    ) -> Result<(), Error> {
        self.appender(&partition.topic.name, partition.index)?.write(from, runs).await
    }

    async fn read_back(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let name = &partition.topic.name;
        let id = self.ids.borrow().get(name).copied().ok_or_else(|| self.brokers.deleted(name))?;
        let log = KnownTopic { name, id, partitions: partition.index + 1 }.log(partition.index);
        // A copy ends with a batch, and may be tiered on the target.
        fetch::read(&self.brokers, log, from, until, true).await
    }

    async fn commit(&self, positions: &[Position], is_last: bool) -> Result<Vec<Note>, Error> {
        let claimed = positions.iter().filter(|position| self.claim_of(&position.topic).is_some());
        let mut notes = positions::store(self.client(), claimed, is_last).await?;
        if is_last {
            let quotas = self.quotas.borrow().clone();
            notes.extend(access::add_quotas(self.client(), &quotas).await?);
        }
        Ok(notes)
    }

    async fn keep_cuts(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        let wanted = self.claimed(cuts).await?.into_iter().map(|(topic, claim)| {
            (topic.name, WantedCopy { note: copies::note_of(&cuts[topic.name]), ..claim.wanted() })
        });
        self.alter(Action::Note, wanted.collect()).await.map(|_copies| ())
    }

    async fn finish(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        let topics = self.claimed(cuts).await?;
        let logs = || topics.iter().flat_map(|(topic, _)| topic.logs());
        // A partition that was added on the target has no cut, and is empty.
        let cut = |log: Log<'_>| cuts[log.topic.name].get(usize::try_from(log.index).ok()?);
        let end = |log: Log<'_>| cut(log).map_or(0, Cut::tail_end);
        let settled = self.settle(logs().map(|log| (log, cut(log).map_or(0, |cut| cut.start)))).await?;
        for (log, (bounds, open)) in logs().zip(settled) {
            let problem = match open {
                _ if bounds.end != end(log) => format!("ends at {} instead of {}", bounds.end, end(log)),
                Some(offset) => format!("has a transaction without an outcome at offset {offset}"),
                None => continue,
            };
            return Err(Error::Differs(format!(
                "{log} {problem} on the target, so no topic was opened: run the command again, or delete the topic there first"
            )));
        }
        let wanted = topics.iter().map(|(topic, claim)| {
            (topic.name, WantedCopy { end_offsets: topic.logs().map(end).collect(), ..claim.wanted() })
        });
        self.alter(Action::Open, wanted.collect()).await?;
        // Brokers apply decisions in order, so the last partition of each tells of the others.
        let last: BTreeMap<i32, Log<'_>> =
            logs().filter_map(|log| Some((self.brokers.leader_of(log)?.0, log))).collect();
        let appenders = last.into_values().filter_map(|log| self.appender(log.topic.name, log.index).ok());
        stream::iter(appenders).for_each_concurrent(SETTLING_MAX, Appender::await_opening).await;
        Ok(())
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
fn judge(catalog: &Catalog, found: &[Found<'_>], bounds: Vec<Vec<Bounds>>) -> Result<Vec<Held>, Error> {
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
    if reasons.is_empty() { Ok(all) } else { Err(refusal(reasons)) }
}
