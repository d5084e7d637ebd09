//! An Ottla as the target of a mirror.

use std::collections::BTreeSet;

use async_trait::async_trait;
use ottla_client_sdk::internals::{self, CollectMap as _};
use ottla_client_sdk::{Client, Uuid};
use ottla_protocol::copies::Problem;
use ottla_protocol::generated::alter_copies::{DescribedCopy, WantedCopy};

use super::{ClusterSink, Found};
use crate::cluster::access::review::AclPolicy;
use crate::cluster::brokers::{KnownTopic, Log};
use crate::cluster::copies::{Action, is_opened};
use crate::cluster::held::held;
use crate::cluster::offsets::positions::PositionReader;
use crate::cluster::offsets::waiting::Waiting;
use crate::cluster::standby::opening::Opening;
use crate::cluster::standby::standing;
use crate::cluster::target::{Claim, Described};
use crate::cluster::{access, settings};
use crate::decisions::Decisions;
use crate::ends::Sink as _;
use crate::engine::mirror::ends::{Copies, Sight, Stage, Standby, Stored, Watched};
use crate::error::Error;
use crate::model::{Bounds, Catalog, Partition, Position, Topic};
use crate::options::Selection;
use crate::report::Note;

impl ClusterSink {
    /// Fails if the cluster takes no copies, or not from this user.
    pub(crate) async fn for_mirror(
        source: &Client,
        client: &Client,
        selection: &Selection,
    ) -> Result<Self, Error> {
        let mut sink = Self::for_migration(source, client, selection).continuing();
        sink.inspect(&Catalog::default()).await?;
        sink.refuse_exposed_standby(source, selection).await?;
        sink.target.holder = sink.target.holder.abs();
        sink.target.brokers.give_up_soon();
        Ok(sink)
    }

    /// Once a mirror has started, wider access is a problem that it reports.
    pub(crate) fn continuing(self) -> Self {
        Self { refuses_wider_access: false, ..self }
    }

    fn log<'a>(&self, partition: Partition<'a>) -> Log<'a> {
        let name = &partition.topic.name;
        let id = self.ids.borrow().get(name).copied().unwrap_or(Uuid::ZERO);
        KnownTopic { name, id, partitions: partition.index + 1 }.log(partition.index)
    }

    async fn describe_one(&self, name: &str, topic_id: Uuid) -> Result<DescribedCopy, Error> {
        let wanted = vec![(name, WantedCopy { topic_id, ..WantedCopy::default() })];
        Ok(self.target.alter(Action::Describe, wanted).await?.remove(0))
    }

    fn own_claim(&self, name: &str) -> Result<Claim, Error> {
        self.target.claim_of(name).ok_or_else(|| Error::TakenOver(name.to_owned()))
    }

    fn stored(&self, described: &Described) -> Stored {
        let Described { name, partitions, copy } = described;
        let stage = match Opening::of(copy) {
            _ if copy.sealed => Stage::Sealed,
            Some(opening) if opening.is_promotion => Stage::Promoted,
            _ if is_opened(copy) => Stage::Opened,
            _ if !copy.closed => Stage::Plain,
            _ if copy.note.is_empty() => Stage::Copying,
            _ => Stage::Cut,
        };
        let is_claimed =
            self.target.claim_of(name).is_some_and(|it| it.id == copy.topic_id && !it.is_lost(copy));
        Stored {
            id: copy.topic_id,
            partitions: *partitions,
            stage,
            cluster_id: described.source().unwrap_or_default().to_owned(),
            origin: copy.origin.to_string(),
            epoch: copy.copy_epoch,
            is_ours: is_claimed && stage == Stage::Copying,
            holder: copy.holder,
            seen_ms: copy.seen_ms,
            round_ms: (copy.round_time_ms >= 0).then_some(copy.round_time_ms),
            may_lack_tombstones: copy.may_lack_tombstones,
            problems: copy.problems.iter().map(Problem::from).collect(),
        }
    }
}

#[async_trait(?Send)]
impl Watched for ClusterSink {
    fn leader(&self, partition: Partition<'_>) -> Option<i32> {
        self.target.brokers.leader_of(self.log(partition)).map(|(leader, _)| leader)
    }

    async fn look(&self, leader: i32, partitions: &[Partition<'_>]) -> Vec<Result<Sight, String>> {
        self.target.brokers.look(leader, &partitions.iter().map(|it| self.log(*it)).collect::<Vec<_>>()).await
    }
}

#[async_trait(?Send)]
impl Standby for ClusterSink {
    fn holder(&self) -> i64 {
        self.target.holder
    }

    async fn copies(&self) -> Result<Copies, Error> {
        let earlier = self.target.claims.borrow().clone();
        let described = self.target.describe(|_| true).await?;
        let copies: Copies = described.iter().map(|it| (it.name.clone(), self.stored(it))).collect_map();
        self.ids.replace(copies.iter().map(|(name, copy)| (name.clone(), copy.id)).collect_map());
        // The answer may not show a claim that was made meanwhile.
        self.target.claims.borrow_mut().retain(|name, claim| {
            earlier.get(name) != Some(claim) || copies.get(name).is_some_and(|copy| copy.is_ours)
        });
        Ok(copies)
    }

    async fn take_over(&self, mut copies: Vec<(&str, &mut Stored)>) -> Result<Option<Note>, Error> {
        let waiting =
            Waiting::read(self.client(), |topic| copies.iter().any(|(name, _)| *name == topic)).await?;
        copies.retain(|(name, _)| !waiting.has_consumers(name));
        // With the epoch, the claim fails if another run has been faster.
        let wanted = copies.iter().map(|(name, it)| {
            (
                *name,
                WantedCopy {
                    topic_id: it.id,
                    origin: it.origin.as_str().into(),
                    copy_epoch: it.epoch,
                    ..WantedCopy::default()
                },
            )
        });
        let claimed = self.target.alter(Action::Claim, wanted.collect()).await?;
        for ((name, stored), copy) in copies.into_iter().zip(claimed) {
            self.target.hold(name, &copy);
            *stored = self.stored(&Described { name: name.to_owned(), partitions: stored.partitions, copy });
        }
        Ok(waiting.note_of_delay())
    }

    fn resign(&self) {
        self.target.claims.borrow_mut().clear();
    }

    async fn adopt(&self, topic: &Topic) -> Result<Vec<Note>, Error> {
        let name = topic.name.as_str();
        settings::create(self.client(), &[topic]).await?;
        internals::forget_topic(self.client(), name);
        let listed = self.client().topic(name).await.map_err(Error::Target)?;
        let there = KnownTopic { name, id: listed.id, partitions: listed.partitions_count() };
        let bounds = self.target.brokers.bounds(&[there]).await?.remove(0);
        let copy = self.describe_one(name, there.id).await?;
        if copy.closed || is_opened(&copy) {
            return Err(Error::TakenOver(name.to_owned()));
        }
        held(topic, &copy, bounds).map_err(|why| Error::Refused(format!("on the standby, {why}")))?;
        let catalog = Catalog { topics: vec![topic.clone()], ..Catalog::default() };
        self.close(&catalog, &mut [Found { topic, there, copy }]).await?;
        settings::align(&self.target, &[topic]).await
    }

    async fn drifted(&self, topics: &[&Topic]) -> Result<(Vec<String>, Vec<Note>), Error> {
        let (drifted, notes) = settings::drifted(self.client(), topics).await?;
        let (growing, shortfalls) = self.replicas.poll(self.client(), topics).await?;
        Ok(([drifted, growing].concat(), [notes, shortfalls].concat()))
    }

    async fn align(&self, topic: &Topic) -> Result<Vec<Note>, Error> {
        // No claim fences the usual requests, so this comes just before them.
        let claim = self.own_claim(&topic.name)?;
        let copy = self.describe_one(&topic.name, claim.id).await?;
        if claim.is_lost(&copy) || copy.origin != topic.origin {
            return Err(Error::TakenOver(topic.name.clone()));
        }
        let notes = settings::align(&self.target, &[topic]).await?;
        match notes.iter().find(|note| note.rejected_setting.is_some() && note.lack.is_some()) {
            Some(refused) => Err(Error::Refused(refused.problem.clone())),
            None => Ok(notes),
        }
    }

    async fn discard(&self, topic: &str) -> Result<(), Error> {
        self.target.alter(Action::Discard, vec![(topic, self.own_claim(topic)?.wanted())]).await.map(drop)
    }

    async fn settle(&self, partition: Partition<'_>) -> Result<Bounds, Error> {
        Ok(self.target.settle(std::iter::once((self.log(partition), 0))).await?[0].0)
    }

    async fn report(&self, problems: &[(&str, Vec<Problem>)]) -> Result<(), Error> {
        let wanted = problems.iter().filter_map(|(name, problems)| {
            let problems = problems.iter().map(Into::into).collect();
            Some((*name, WantedCopy { problems, ..self.target.claim_of(name)?.wanted() }))
        });
        self.target.alter(Action::Report, wanted.collect()).await.map(drop)
    }

    async fn decisions(&self, source: &str) -> Result<Decisions, Error> {
        standing::decisions(&self.target, source).await
    }

    async fn keep_loss(&self, source: &str, lost: &BTreeSet<u64>) -> Result<(), Error> {
        standing::keep_loss(&self.target, source, lost).await
    }

    async fn copy_access(&self, catalog: &Catalog, is_promoted: bool) -> Result<Option<Vec<Note>>, Error> {
        let mut notes = access::check(self.client(), catalog).await?;
        let review =
            self.review(catalog, if is_promoted { AclPolicy::Keep } else { self.acl_policy }).await?;
        if is_promoted {
            notes.extend(self.compare_stored_quotas(catalog).await?);
            // Without a review, nothing restricts the changes to the remaining copies.
            if !review.suspects_loss {
                notes.extend(self.apply_review(catalog, &review).await?);
            }
        } else {
            notes.extend(self.store_access(catalog, &review).await?);
        }
        notes.extend(review.notes);
        Ok((!review.suspects_loss).then_some(notes))
    }

    async fn committed(&self, topics: &[Topic], selection: &Selection) -> Result<Vec<Position>, Error> {
        match PositionReader::default().read(self.client(), selection, topics).await {
            // A group that cannot be read counts as differing.
            Ok((positions, _notes)) => Ok(positions),
            Err(Error::Source(error)) => Err(Error::Target(error)),
            Err(error) => Err(error),
        }
    }
}
