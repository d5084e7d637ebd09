//! Opens closed topics without their source. Each step can be repeated:
//!
//! 1. A claim fences the mirror, and the logs settle.
//! 2. The forks become the topics' notes. From here on no mirror takes a topic again, and a repeated run finds the same forks.
//! 3. Behind each fork comes an abort marker for each open transaction, and in `_schemas` a batch that skips ids. Their offsets follow from
//!    the note, and a leader skips what it has.
//! 4. The quotas are applied, and the topics are opened.
//!
//! Topics that are unavailable are retried for a while after the others were opened, and are then left as they are.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Client, Quota};
use ottla_protocol::copies::{Problem, ProblemKind};
use ottla_protocol::generated::alter_copies::WantedCopy;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Builder, Compression};
use ottla_registry::Registry;
use ottla_tier::Crossing;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::opening::{Fork, Opening};
use super::standing;
use crate::cluster::brokers::Log;
use crate::cluster::copies::{Action, cuts_of, is_opened};
use crate::cluster::target::{Described, SETTLING_MAX, Target};
use crate::cluster::{access, durability, fetch, schemas};
use crate::error::Error;
use crate::model::{Bounds, Run, Topic, now_ms};
use crate::options::Selection;
use crate::outcomes::{Begun, Outcomes};
use crate::report::Note;
use crate::{SCHEMAS_TOPIC, salvage};

/// The source may have given schema ids that were never copied, and producers may still use those. So many are skipped in each context.
pub const SKIPPED_SCHEMA_IDS: i32 = 100_000;
/// Of one partition. A round is usually complete within a second, so that there are far fewer.
const LISTED_MAX: usize = 10_000;
/// How long an unavailable topic is retried: enough for a broker that has just failed to lose its leaderships.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What a promotion has done, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Promotion {
    pub topics: Vec<PromotedTopic>,
    /// Topics that an unfinished failback had closed, and that take writes again.
    pub released: Vec<String>,
    /// Selected topics that could not be opened or have no copy, each with the reason.
    pub left: Vec<(String, String)>,
    /// Where the mirror has last found the standby to differ from its source.
    pub problems: Vec<Problem>,
    pub transactions: Vec<Transaction>,
    /// The quotas of the source.
    pub quotas: usize,
    pub skips_schema_ids: bool,
    /// Whether an earlier run has done all of it.
    pub was_done: bool,
    pub notes: Vec<Note>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromotedTopic {
    pub name: String,
    /// Where the copy of each partition ends.
    pub forks: Vec<i64>,
    /// It has all that its source had at this time. `None` if no mirror has completed a round.
    pub complete_ms: Option<i64>,
}

/// The part of a transaction in one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Transaction {
    /// When it was committed, which is after the last complete round, so that other partitions may lack their parts. `None` if it was open,
    /// and is aborted.
    pub committed_ms: Option<i64>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub topic: String,
    pub partition: i32,
    /// Of its commit marker, or else of its first record.
    pub offset: i64,
}

/// One topic, with what was found in its logs.
struct Forked {
    topic: Described,
    opening: Opening,
    bounds: Vec<Bounds>,
    /// Where the logs end after step 3.
    ends: Vec<i64>,
}

impl Forked {
    fn forks(&self) -> impl Iterator<Item = (Log<'_>, Fork)> {
        let logs = self.topic.known().logs().zip(&self.bounds);
        logs.map(|(log, bounds)| (log, self.opening.fork(log.index, bounds.end)))
    }
}

/// Opens the selected topics that are closed. If there are none, it tells again what the promotion of the others has done.
///
/// # Errors
/// See [`Error`].
pub fn promote<'a>(
    client: &'a Client,
    selection: &'a Selection,
    is_dry_run: bool,
) -> LocalBoxFuture<'a, Result<Promotion, Error>> {
    Box::pin(async move {
        let mut target = Target::new(client);
        let mut all = target.describe(|_| true).await?;
        let mut problems: Vec<Problem> =
            all.iter().flat_map(|it| &it.copy.problems).map(Problem::from).collect();
        problems.retain(|problem| problem.is_of_cluster() || selection.has_topic(&problem.topic));
        all.retain(|it| selection.has_topic(&it.name));
        let (sealed, all): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.copy.sealed);
        let was_done = sealed.is_empty() && !all.iter().any(|it| it.copy.closed);
        let was_promoted =
            |it: &Described| is_opened(&it.copy) && Opening::of(&it.copy).is_some_and(|it| it.is_promotion);
        let mut topics: Vec<_> =
            all.into_iter().filter(|it| if was_done { was_promoted(it) } else { it.copy.closed }).collect();
        if was_done && topics.is_empty() {
            return Err(Error::NotFound(
                "no selected topic is a read-only copy, so there is nothing to promote: check that the address is the standby's".to_owned(),
            ));
        }
        target.check_writable().await?;
        let mut promotion = Promotion { was_done, problems, ..Promotion::default() };
        describe_problems(&mut promotion, &topics);
        let mut quotas = Vec::new();
        for source in topics.iter().filter_map(Described::source).collect::<BTreeSet<_>>() {
            if !selection.skips_quotas {
                quotas.extend(standing::quotas(&target, source).await?);
            }
        }
        promotion.quotas = quotas.len();
        let replicas =
            standing::replicas(&target, topics.iter().filter_map(Described::source).collect()).await?;
        promotion.released = sealed.iter().map(|it| it.name.clone()).collect();

        let acts = !is_dry_run && !was_done;
        if acts {
            target.take(Action::Claim, topics.iter_mut().collect()).await?;
        }
        let patience =
            if acts { UNAVAILABLE_MAX.min(target.brokers.limits.call_max) } else { Duration::ZERO };
        target.brokers.give_up_soon();
        let attempts = async {
            let mut first_failure = None;
            loop {
                let failed = attempt(&target, topics, acts.then_some(&quotas[..]), &mut promotion).await?;
                if failed.is_empty() || first_failure.get_or_insert_with(Instant::now).elapsed() >= patience {
                    return Ok::<_, Error>(failed);
                }
                topics = failed.into_iter().map(|(topic, _)| topic).collect();
                sleep(RETRY_PAUSE).await;
            }
        };
        let failed = target.with_heartbeats(Box::pin(attempts)).await?;
        promotion.left.extend(failed.into_iter().map(|(topic, why)| (topic.name, why)));
        promotion.topics.sort_by(|a, b| a.name.cmp(&b.name));
        if acts {
            let wanted = sealed.iter().map(|it| {
                let copy = WantedCopy {
                    topic_id: it.copy.topic_id,
                    copy_epoch: it.copy.copy_epoch,
                    ..Default::default()
                };
                (it.name.as_str(), copy)
            });
            target.alter(Action::Release, wanted.collect()).await?;
        }
        let originals = promotion.topics.iter().map(|it| Topic {
            name: it.name.clone(),
            replication_factor: replicas.get(&it.name).copied().unwrap_or(1),
            ..Topic::default()
        });
        promotion.notes.extend(durability::verify(client, &Vec::from_iter(originals)).await);
        Ok(promotion)
    })
}

/// Promotes those of the topics that are available, and returns the others with the reasons. Without quotas it is a dry run.
async fn attempt(
    target: &Target,
    topics: Vec<Described>,
    quotas: Option<&[Quota]>,
    promotion: &mut Promotion,
) -> Result<Vec<(Described, String)>, Error> {
    // This finds the leaders.
    target.brokers.list().await?;
    let results = stream::iter(topics).map(async |mut topic| {
        let prepared = prepare(target, &mut topic, quotas.is_some()).await;
        prepared.map_err(|error| (topic, error))
    });
    let results: Vec<_> = results.buffer_unordered(SETTLING_MAX).collect().await;
    let (mut ready, mut committed, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok((forked, transactions)) => {
                ready.push(forked);
                committed.push(transactions);
            }
            Err((_, error @ Error::TakenOver(_))) => return Err(error),
            Err((topic, error)) => failed.push((topic, error.with_cause())),
        }
    }
    if let Some(quotas) = quotas.filter(|_| !ready.is_empty()) {
        if promotion.topics.is_empty() {
            promotion.notes.extend(access::add_quotas(target.client(), quotas).await?);
        }
        let wanted = ready.iter().map(|Forked { topic, opening, ends, .. }| {
            let wanted =
                WantedCopy { note: opening.note(), end_offsets: ends.clone(), ..target.wanted(&topic.name)? };
            Ok((topic.known(), wanted))
        });
        target.open(wanted.collect::<Result<_, Error>>()?).await?;
    }
    describe(promotion, &ready, committed);
    Ok(failed)
}

/// Finds the forks of one topic, and takes steps 2 and 3 if it `acts`.
async fn prepare(
    target: &Target,
    topic: &mut Described,
    acts: bool,
) -> Result<(Forked, Vec<Vec<Transaction>>), Error> {
    let known = topic.known();
    if let Some(log) = known.logs().find(|log| target.brokers.leader_of(*log).is_none()) {
        return Err(Error::Refused(format!("partition {} has no leader", log.index)));
    }
    let mut bounds =
        if acts { target.settle_topics(&[known]).await? } else { target.brokers.bounds(&[known]).await? };
    let (mut forked, committed) = find_forks(target, topic.clone(), bounds.remove(0)).await?;
    if acts {
        // The next attempt must find the same forks.
        topic.copy.note = forked.opening.note();
        let wanted = WantedCopy { note: topic.copy.note.clone(), ..target.wanted(&topic.name)? };
        target.alter(Action::Note, vec![(&topic.name, wanted)]).await?;
        let ends = stream::iter(forked.forks().zip(&forked.bounds))
            .map(|((log, fork), bounds)| append(target, log, fork, bounds));
        forked.ends = ends.buffered(SETTLING_MAX).try_collect().await?;
    }
    Ok((forked, committed))
}

/// A copy is promoted whatever its problems are, since the source is lost.
fn describe_problems(promotion: &mut Promotion, topics: &[Described]) {
    for problem in &promotion.problems {
        let has_copy = topics.binary_search_by(|it| it.name.cmp(&problem.topic)).is_ok();
        let advice = match problem.kind {
            ProblemKind::Accepted => "an operator has accepted this difference",
            _ if problem.is_of_cluster() => {
                "the promotion does not change this: check it before clients switch"
            }
            ProblemKind::Conflict | ProblemKind::Uncopied if !has_copy => {
                promotion.left.push((problem.topic.clone(), problem.detail.clone()));
                continue;
            }
            ProblemKind::Group => "check its offsets with `ottla group describe` before its consumers start",
            _ if !has_copy => "clients will not find the source's records here",
            ProblemKind::Offline => "if the copy is available here, it is promoted as it is",
            _ => "the copy is promoted as it is, unless you exclude it with --exclude-topic",
        };
        promotion.notes.push(Note::new(problem.subject(), &problem.detail, advice));
    }
}

/// Also returns, for each partition, the transactions that were committed after the last complete round.
async fn find_forks(
    target: &Target,
    topic: Described,
    mut bounds: Vec<Bounds>,
) -> Result<(Forked, Vec<Vec<Transaction>>), Error> {
    let copy = &topic.copy;
    if is_opened(copy) {
        bounds.truncate(copy.end_offsets.len());
        bounds
            .iter_mut()
            .zip(&copy.end_offsets)
            .for_each(|(bounds, end)| (bounds.stable, bounds.end) = (*end, *end));
    }
    let stored = Opening::of(copy);
    // A run that was interrupted while it finished may have written a part of a tail.
    let cuts = cuts_of(&copy.note).unwrap_or_default();
    let scans = stream::iter(topic.known().logs().zip(&bounds)).map(async |(log, bounds)| {
        let stored = stored.as_ref().map(|opening| opening.fork(log.index, bounds.end));
        let end = stored.as_ref().map_or(bounds.end, |fork| fork.end);
        let round_end = copy.round_offsets.get(log.index as usize).copied().unwrap_or(0);
        let round_end = if copy.round_time_ms < 0 { end } else { round_end };
        let (open, committed) =
            scan(target, log, bounds.start.max(round_end.min(bounds.stable)), round_end, end).await?;
        let cut = cuts.get(log.index as usize).filter(|cut| cut.end < end).cloned();
        let fork =
            stored.unwrap_or_else(|| Fork { cut: cut.unwrap_or(Fork::at(end).cut), end, aborted: open });
        Ok::<_, Error>((fork, committed))
    });
    let scans: Vec<_> = scans.buffered(SETTLING_MAX).try_collect().await?;
    let (forks, transactions): (Vec<Fork>, Vec<_>) = scans.into_iter().unzip();
    let is_special = |(index, fork): &(i32, Fork)| {
        *fork != Fork::at(fork.end) || (topic.name == SCHEMAS_TOPIC && *index == 0)
    };
    let opening = stored.unwrap_or_else(|| Opening {
        time_ms: now_ms(),
        is_promotion: true,
        forks: (0..).zip(forks).filter(is_special).collect_map(),
    });
    Ok((Forked { topic, opening, bounds, ends: Vec::new() }, transactions))
}

/// The transactions that are open at `end`, and those with a commit marker from `round_end` on.
async fn scan(
    target: &Target,
    log: Log<'_>,
    from: i64,
    round_end: i64,
    end: i64,
) -> Result<(Vec<Begun>, Vec<Transaction>), Error> {
    let (mut outcomes, mut committed) = (Outcomes::default(), Vec::new());
    fetch::each_batch(&target.brokers, log, from..end, |batch| {
        let ended = outcomes.feed(batch).filter(|it| it.is_commit && it.marker_offset >= round_end);
        if let Some(ended) = ended.filter(|_| committed.len() < LISTED_MAX) {
            let committed_ms = Some(ended.time_ms);
            committed.push(Transaction {
                committed_ms,
                offset: ended.marker_offset,
                ..transaction(log, &ended.begun)
            });
        }
        Ok(())
    })
    .await?;
    Ok((outcomes.open(), committed))
}

fn transaction(log: Log<'_>, begun: &Begun) -> Transaction {
    Transaction {
        committed_ms: None,
        producer_id: begun.producer_id,
        producer_epoch: begun.producer_epoch,
        topic: log.topic.name.to_owned(),
        partition: log.index,
        offset: begun.first_offset,
    }
}

fn describe(promotion: &mut Promotion, topics: &[Forked], committed: Vec<Vec<Vec<Transaction>>>) {
    for (forked, committed) in topics.iter().zip(committed) {
        let Described { name, copy, .. } = &forked.topic;
        let complete_ms = Some(copy.round_time_ms).filter(|ms| *ms >= 0);
        let forks = forked.forks().map(|(_, fork)| fork.end).collect();
        promotion.topics.push(PromotedTopic { name: name.clone(), forks, complete_ms });
        promotion.skips_schema_ids |= name == SCHEMAS_TOPIC;
        for (log, fork) in forked.forks() {
            promotion.transactions.extend(fork.aborted.iter().map(|begun| transaction(log, begun)));
        }
        let mut note = |problem: &str, advice: &str| {
            promotion.notes.push(Note::new(format!("topic {name}"), problem, advice))
        };
        if complete_ms.is_none() {
            note(
                "no mirror has completed a round for it: it may lack any number of records, parts of transactions, and groups' offsets",
                "check its groups' offsets with `ottla group describe`; a failback saves the records that it lacks",
            );
        }
        if copy.may_lack_tombstones {
            note(
                "its mirror was behind for longer than its delete.retention.ms: keys that were deleted on the source may still exist in it",
                "have the application delete those keys again",
            );
        }
        if committed.iter().any(|of_log| of_log.len() == LISTED_MAX) {
            note(
                &format!(
                    "only the first {LISTED_MAX} possibly partial transactions of each partition are listed"
                ),
                "treat all later transactions as possibly partial, too",
            );
        }
        promotion.transactions.extend(committed.into_iter().flatten());
    }
    promotion.transactions.sort();
}

/// Appends what belongs behind the fork, and returns the log's end.
async fn append(target: &Target, log: Log<'_>, fork: Fork, bounds: &Bounds) -> Result<i64, Error> {
    let (mut batches, mut next, time_ms) = (Vec::new(), fork.end, now_ms());
    for begun in &fork.aborted {
        let crossing = Crossing {
            producer_id: ProducerId(begun.producer_id),
            producer_epoch: begun.producer_epoch,
            coordinator_epoch: 0,
            first_offset: Offset(begun.first_offset),
            is_aborted: true,
        };
        batches.extend(salvage::marker(&crossing, next, time_ms));
        next += 1;
    }
    if log.topic.name == SCHEMAS_TOPIC && log.index == 0 && bounds.end <= next {
        let mut registry = Registry::default();
        let take = |batch: &ottla_protocol::records::Batch<'_>| {
            schemas::apply_batch(&mut registry, batch);
            Ok(())
        };
        fetch::each_batch(&target.brokers, log, bounds.start..fork.end, take).await?;
        let mut builder = Builder::new(Compression::None).base_offset(Offset(next));
        for record in registry.skip_ids(SKIPPED_SCHEMA_IDS) {
            builder.append(time_ms, Some(&record.key), record.value.as_deref(), &[]).expect("they are small");
            next += 1;
        }
        // It has no record if all ids are used up.
        batches.extend(builder.finish().unwrap_or_default());
    }
    if next <= bounds.end {
        return Ok(bounds.end);
    }
    let (sender, runs) = mpsc::channel(1);
    let run = Run { batches: Bytes::from(batches), next, log_start: 0 };
    sender.try_send(run).expect("the channel has room for one");
    drop(sender);
    let appender = target.appender(log.topic.name, log.index)?;
    appender.write(fork.end, runs).await?;
    let state = appender.settle(0).await?;
    if state.log_end_offset != next || state.first_open_offset >= 0 {
        return Err(Error::Differs(format!(
            "{log} does not end with the abort markers that were appended, so its topic was not opened"
        )));
    }
    Ok(next)
}
