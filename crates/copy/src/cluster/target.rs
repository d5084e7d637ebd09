//! The copies on an Ottla, and this run's claims on them: what a sink, a promotion and a failback share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::internal_topics::is_internal;
use ottla_client_sdk::internals::{Attempts, CollectMap as _};
use ottla_client_sdk::{Client, ErrorCode, Operation, Uuid};
use ottla_protocol::generated::alter_copies::{DescribedCopy, WantedCopy};
use tokio::time::sleep;

use super::append::Appender;
use super::brokers::{Brokers, KnownTopic, Log, Side};
use super::copies::{self, Action, is_opened};
use crate::decisions::CopiedTopic;
use crate::error::Error;
use crate::model::{Bounds, now_ms};

/// Partitions whose leaders are asked for their state at a time.
pub(super) const SETTLING_MAX: usize = 16;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Target {
    pub brokers: Brokers,
    pub claims: RefCell<BTreeMap<String, Claim>>,
    /// Identifies this run. It is negative, except for a mirror, and further from 0 for a later run.
    pub holder: i64,
    /// Whether the user has given `min.insync.replicas`, which may then be lower than the target's.
    pub is_min_insync_chosen: bool,
}

/// This run's hold on a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub id: Uuid,
    pub epoch: i32,
    pub is_failback: bool,
}

impl Claim {
    pub(super) fn wanted(self) -> WantedCopy {
        WantedCopy { topic_id: self.id, copy_epoch: self.epoch, ..WantedCopy::default() }
    }

    pub(super) fn is_lost(self, copy: &DescribedCopy) -> bool {
        !copy.closed || copy.copy_epoch != self.epoch
    }
}

/// A topic of a cluster, with what is known of a copy into it.
#[derive(Clone, Debug)]
pub(super) struct Described {
    pub name: String,
    pub partitions: i32,
    pub copy: DescribedCopy,
}

impl Described {
    pub(super) fn known(&self) -> KnownTopic<'_> {
        KnownTopic { name: &self.name, id: self.copy.topic_id, partitions: self.partitions }
    }

    /// `None` unless it was copied from the cluster with this id.
    pub(super) fn copied_from(&self, source: &str) -> Option<CopiedTopic<'_>> {
        let is_expected = self.copy.closed && !self.copy.sealed;
        let copied = CopiedTopic { name: &self.name, origin: &self.copy.origin, is_expected };
        (self.source() == Some(source)).then_some(copied)
    }

    /// The id of the cluster that it was copied from.
    pub(super) fn source(&self) -> Option<&str> {
        self.copy.origin.rsplit_once('/').map(|(cluster_id, _)| cluster_id)
    }
}

impl Target {
    pub(super) fn new(client: &Client) -> Self {
        let brokers = Brokers::new(client, Side::Target);
        let random = i64::from(RandomState::new().hash_one(0) as u16);
        Self {
            brokers,
            claims: RefCell::default(),
            holder: -((now_ms().max(1) << 16) | random),
            is_min_insync_chosen: false,
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.brokers.client
    }

    /// Shows that this run is alive until `work` ends, so that no mirror takes its topics.
    pub(super) async fn with_heartbeats<T>(&self, work: LocalBoxFuture<'_, T>) -> T {
        let heartbeats = async {
            let mut failures = 0;
            loop {
                sleep(HEARTBEAT_INTERVAL).await;
                // The topic may be gone, so the next heartbeat tries another. The work reports any other error.
                failures += usize::from(self.send_heartbeat(failures).await.is_err());
            }
        };
        // Neither is polled again after the work has ended.
        tokio::select! {
            done = work => done,
            never = heartbeats => never,
        }
    }

    async fn send_heartbeat(&self, number: usize) -> Result<(), Error> {
        let at = number % self.claims.borrow().len().max(1);
        let claim = self.claims.borrow().iter().nth(at).map(|(name, claim)| (name.clone(), claim.wanted()));
        if let Some((name, wanted)) = claim {
            self.alter(Action::Heartbeat, vec![(&name, wanted)]).await?;
        }
        Ok(())
    }

    /// Fails unless the cluster has the required feature level, and the user may change its copies. Copies are also described without
    /// that, so a dry run would otherwise pass, and a real run would create topics first.
    pub(super) async fn check_writable(&self) -> Result<(), Error> {
        if !self.claims.borrow().is_empty() {
            return Ok(());
        }
        copies::check_level(self.client()).await?;
        let allowed = self.client().admin().cluster_authorized_operations().await.map_err(Error::Target)?;
        if allowed.contains(&Operation::Alter) { Ok(()) } else { Err(copies::lack_of_alter()) }
    }

    pub(super) fn claim_of(&self, name: &str) -> Option<Claim> {
        self.claims.borrow().get(name).copied()
    }

    pub(super) fn wanted(&self, name: &str) -> Result<WantedCopy, Error> {
        self.claim_of(name).map(Claim::wanted).ok_or_else(|| self.brokers.deleted(name))
    }

    /// Takes the answer to a claim or a sealing.
    pub(super) fn hold(&self, name: &str, copy: &DescribedCopy) {
        let claim = Claim { id: copy.topic_id, epoch: copy.copy_epoch, is_failback: copy.is_failback };
        self.claims.borrow_mut().insert(name.to_owned(), claim);
    }

    pub(super) fn appender<'a>(&'a self, name: &'a str, index: i32) -> Result<Appender<'a>, Error> {
        let claim = self.claim_of(name).ok_or_else(|| self.brokers.deleted(name))?;
        let log = KnownTopic { name, id: claim.id, partitions: index + 1 }.log(index);
        Ok(Appender { brokers: &self.brokers, log, copy_epoch: claim.epoch })
    }

    /// Asks the controller about topics by their names, and says what a refusal means.
    pub(super) async fn alter(
        &self,
        action: Action,
        topics: Vec<(&str, WantedCopy)>,
    ) -> Result<Vec<DescribedCopy>, Error> {
        if topics.is_empty() && action != Action::Describe {
            return Ok(Vec::new());
        }
        let (names, mut wanted): (Vec<_>, Vec<WantedCopy>) = topics.into_iter().unzip();
        if matches!(action, Action::Claim | Action::Report | Action::Heartbeat) {
            wanted.iter_mut().for_each(|it| (it.holder, it.round_time_ms) = (self.holder, now_ms()));
        }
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

    /// Claims or seals these topics, and updates what is known of them. Partitions may have been added until then.
    pub(super) async fn take(&self, action: Action, topics: Vec<&mut Described>) -> Result<(), Error> {
        let wanted = topics.iter().map(|it| {
            let (topic_id, origin) = (it.copy.topic_id, it.copy.origin.clone());
            (it.name.as_str(), WantedCopy { topic_id, origin, ..WantedCopy::default() })
        });
        let taken = self.alter(action, wanted.collect()).await?;
        let listed = self.client().admin().list_topics().await.map_err(Error::Target)?;
        for (topic, copy) in topics.into_iter().zip(taken) {
            self.hold(&topic.name, &copy);
            topic.copy = copy;
            if let Ok(at) = listed.binary_search_by(|it| it.name.as_str().cmp(&topic.name)) {
                topic.partitions = topic.partitions.max(listed[at].partitions_count());
            }
        }
        Ok(())
    }

    /// The topics with such names, ordered by name. Fails if the cluster takes no copies.
    pub(super) async fn describe(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Described>, Error> {
        let mut attempts = Attempts::new("topics", self.brokers.limits.call_max);
        loop {
            let mut topics = self.brokers.list().await?;
            topics.retain(|it| !is_internal(it) && is_wanted(&it.name));
            let wanted = topics
                .iter()
                .map(|it| (it.name.as_str(), WantedCopy { topic_id: it.id, ..Default::default() }));
            match self.alter(Action::Describe, wanted.collect()).await {
                // One was deleted, which the broker that has listed it will hear of.
                Err(Error::Target(error)) if error.code() == Some(ErrorCode::UnknownTopicId) => {
                    attempts.pause(error).await.map_err(Error::Target)?;
                }
                copies => {
                    let described = topics.iter().zip(copies?).map(|(it, copy)| Described {
                        name: it.name.to_string(),
                        partitions: it.partitions_count(),
                        copy,
                    });
                    return Ok(described.collect());
                }
            }
        }
    }

    /// The bounds of claimed logs once all of each is committed, and it starts at least at the offset beside it. Each comes with the
    /// beginning of its oldest open transaction.
    pub(super) async fn settle<'a>(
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

    /// The bounds of each partition of each of these claimed topics, once all of it is committed.
    pub(super) async fn settle_topics(&self, topics: &[KnownTopic<'_>]) -> Result<Vec<Vec<Bounds>>, Error> {
        self.brokers.look_up(topics).await?;
        let logs = topics.iter().flat_map(|topic| topic.logs()).map(|log| (log, 0));
        let mut settled = self.settle(logs).await?.into_iter().map(|(bounds, _)| bounds);
        Ok(topics.iter().map(|topic| settled.by_ref().take(topic.logs().count()).collect()).collect())
    }

    /// Opens claimed topics, each with the ends and the note beside it, and waits a while for their leaders to learn of it.
    pub(super) async fn open(&self, topics: Vec<(KnownTopic<'_>, WantedCopy)>) -> Result<(), Error> {
        let (topics, wanted): (Vec<_>, Vec<_>) = topics.into_iter().unzip();
        self.alter(Action::Open, topics.iter().map(|topic| topic.name).zip(wanted).collect()).await?;
        // Brokers apply decisions in order, so the last partition of each tells of the others.
        let logs = topics.iter().flat_map(|topic| topic.logs());
        let last: BTreeMap<i32, Log<'_>> =
            logs.filter_map(|log| Some((self.brokers.leader_of(log)?.0, log))).collect_map();
        let appenders = last.into_values().filter_map(|log| self.appender(log.topic.name, log.index).ok());
        stream::iter(appenders).for_each_concurrent(SETTLING_MAX, Appender::await_opening).await;
        Ok(())
    }
}
