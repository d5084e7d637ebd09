//! Turns the topics of an old primary into closed copies of the new one's. An ordinary migration goes on from there. Each step can be
//! repeated:
//!
//! 1. `relations` tells from the copies' origins which topics have to give way.
//! 2. They are sealed, and their open transactions are ended, so that the logs stand still.
//! 3. `safekeeping` saves the committed offsets, and backs up the topics that will be replaced.
//! 4. A topic that ends at its fork is reclaimed, and keeps its records.
//! 5. Of any other, `saving` hands over what the new primary lacks. Once that is durable, the controller replaces the topic.
//!
//! A second standby of the old primary takes the same steps. Its copies are claimed instead of sealed, and
//! their open transactions stay open, since the new primary has the markers.

mod baseline;
pub(in crate::cluster) mod conflicts;
mod relations;
mod safekeeping;
pub(in crate::cluster) mod saving;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::internals::Attempts;
use ottla_client_sdk::{Client, ErrorCode, TopicPartition};
use ottla_protocol::generated::alter_copies::WantedCopy;
use tokio::time::{Instant, sleep};

pub(crate) use self::relations::refuse_old_primary;
use self::relations::{Pair, Relations};
pub use self::safekeeping::Safekeeping;
pub use self::saving::{Archive, SavedRecord};
use super::opening::{Fork, Opening};
use super::standing;
use crate::cluster::access::review::{AclPolicy, exposure, review};
use crate::cluster::brokers::{Brokers, KnownTopic, Side};
use crate::cluster::copies::Action;
use crate::cluster::target::{SETTLING_MAX, Target};
use crate::cluster::{catalog, durability, settings};
use crate::engine::tombstones::deletions_remain_since_ms;
use crate::error::Error;
use crate::model::{Bounds, Topic};
use crate::options::Selection;
use crate::report::Note;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const UNNAMED_WAIT: Duration = Duration::from_secs(10);
const NAMED_MAX: usize = 10;

/// What a failback has done to the old primary, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failback {
    /// Those that are not copies already.
    pub topics: Vec<ReturnedTopic>,
    /// Topics that are closed on the new primary, so that the old one's are still the originals. The migration must leave them out.
    pub left_out: BTreeSet<String>,
    /// The location of the backup of the replaced topics, if one was made.
    pub backup: Option<String>,
    pub notes: Vec<Note>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReturnedTopic {
    pub name: String,
    /// Why it is replaced; `None` if it keeps its records.
    pub replacement: Option<Replacement>,
    /// The offsets beyond its forks.
    pub diverged_offsets: u64,
    /// How many records were saved, and where. `None` if there were none, and in a dry run.
    pub saved: Option<(u64, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// It has offsets or partitions that the new primary never had.
    Diverged,
    /// The new primary's topic of this name is no copy of it.
    Unrelated,
    /// It is compacted, and the new primary may have dropped tombstones since the fork.
    Tombstones,
    /// It has deleted records that the new primary still retains. A mirror only appends, so it could not bring them back.
    Purged,
}

/// What is to become of one topic.
struct Step<'a> {
    pair: &'a Pair,
    bounds: Vec<Bounds>,
    forks: Vec<Fork>,
    replacement: Option<Replacement>,
}

/// Makes the selected topics of `old` closed copies of those of `new`. Open transactions on `old` get `grace` to end, and are then
/// aborted. Without `safekeeping` it is a dry run.
///
/// # Errors
/// See [`Error`]. `new` is the source, and `old` the target.
pub fn fail_back<'a>(
    new: &'a Client,
    old: &'a Client,
    selection: &'a Selection,
    grace: Duration,
    safekeeping: Option<Safekeeping<'a>>,
) -> LocalBoxFuture<'a, Result<Failback, Error>> {
    Box::pin(async move {
        let (source, target) = (Brokers::new(new, Side::Source), Target::new(old));
        let Relations { new_id, old_id, mut pairs, left_out, notes } =
            Relations::of(new, &target, selection).await?;
        let mut failback = Failback { topics: Vec::new(), left_out, backup: None, notes };
        if pairs.is_empty() {
            return Ok(failback);
        }
        target.check_writable().await?;
        let siblings = pairs.iter().filter(|pair| pair.is_sibling);
        let former_ids: BTreeSet<String> =
            siblings.filter_map(|pair| pair.old.source()).map(str::to_owned).collect();
        if !former_ids.is_empty() {
            let is_claimed = |name: &str| pairs.iter().any(|pair| pair.is_sibling && pair.old.name == name);
            crate::cluster::offsets::waiting::check_claim(old, is_claimed).await?;
        }
        let mut baseline =
            baseline::read(&Target::new(new), &target, &old_id, &former_ids, selection).await?;
        baseline.topics = pairs.iter().map(|pair| pair.old.name.clone()).collect();
        let mut catalog = catalog::read(new, selection, true).await?;
        catalog.topics.retain(|topic| !failback.left_out.contains(&topic.name));
        let review = review(&target, &catalog, AclPolicy::of(selection), &baseline).await?;
        if !selection.allows_wider_access {
            exposure::refuse(&review.exposed)?;
        }
        let bounds = if safekeeping.is_some() {
            close(&target, &mut pairs, grace, &mut failback.notes).await?
        } else {
            target.brokers.bounds(&pairs.iter().map(|pair| pair.old.known()).collect::<Vec<_>>()).await?
        };
        let steps = plan(&source, &target, &pairs, bounds).await?;
        failback.topics = steps.iter().map(Step::summary).collect();
        failback.notes.extend(steps.iter().filter_map(Step::note_of_early_fork));
        let Some(mut safekeeping) = safekeeping else {
            // Otherwise the migration that follows reports these.
            failback.notes.extend(review.notes.into_iter().chain(review.exposed));
            failback.notes.extend(catalog.notes.into_iter().filter(|note| note.kind.is_some()));
            failback.notes.extend(check_durability(&source, old, &pairs).await?);
            return Ok(failback);
        };

        failback.backup = safekeeping.back_up(old, &steps).await?;
        failback.notes.extend(safekeeping.save_offsets(old, &steps).await?);
        failback.notes.extend(baseline::store(baseline, &target, &new_id, &former_ids, selection).await?);
        // If the new primary once lost its data, it has been filled again and promoted since.
        standing::keep_loss(&target, &new_id, &BTreeSet::new()).await?;
        reclaim(&target, &steps).await?;
        for (step, returned) in
            steps.iter().zip(&mut failback.topics).filter(|(step, _)| step.replacement.is_some())
        {
            let Pair { old, new, new_origin, .. } = step.pair;
            returned.saved =
                saving::save(&target.brokers, old.known(), &step.bounds, &step.forks, safekeeping.archive)
                    .await?;
            let wanted = WantedCopy {
                origin: new_origin.as_str().into(),
                partitions: new.partitions,
                end_offsets: step.ends(),
                ..target.wanted(&old.name)?
            };
            let replaced = target.alter(Action::Replace, vec![(&old.name, wanted)]).await?;
            target.hold(&old.name, &replaced[0]);
        }
        await_copies(&target, &pairs).await?;
        Ok(failback)
    })
}

/// The notes on replicas that the migration after the failback would give.
async fn check_durability(source: &Brokers, old: &Client, pairs: &[Pair]) -> Result<Vec<Note>, Error> {
    let names: BTreeSet<&str> = pairs.iter().map(|pair| pair.new.name.as_str()).collect();
    let mut listed = source.list().await?;
    listed.retain(|topic| names.contains(topic.name.as_str()));
    let described = catalog::describe(&source.client, "", &listed).await?;
    durability::check(old, &Vec::from_iter(described.iter().flatten().flatten())).await
}

/// Stops all writes to the old topics, and returns their bounds.
async fn close(
    target: &Target,
    pairs: &mut [Pair],
    grace: Duration,
    notes: &mut Vec<Note>,
) -> Result<Vec<Vec<Bounds>>, Error> {
    for (action, is_sibling) in [(Action::Seal, false), (Action::Claim, true)] {
        let chosen = pairs.iter_mut().filter(|pair| pair.is_sibling == is_sibling);
        target.take(action, chosen.map(|pair| &mut pair.old).collect()).await?;
    }
    let sealed: Vec<_> = pairs.iter().filter(|pair| !pair.is_sibling).map(|pair| pair.old.known()).collect();
    end_transactions(target, &sealed, grace, notes).await?;
    target.settle_topics(&pairs.iter().map(|pair| pair.old.known()).collect::<Vec<_>>()).await
}

/// Waits until no transaction is open in the sealed topics. One that is committed meanwhile is saved like any other.
async fn end_transactions(
    target: &Target,
    topics: &[KnownTopic<'_>],
    grace: Duration,
    notes: &mut Vec<Note>,
) -> Result<(), Error> {
    let (admin, began) = (target.client().admin(), Instant::now());
    let mut aborted = BTreeSet::new();
    loop {
        let bounds = target.settle_topics(topics).await?;
        let logs = topics.iter().flat_map(|topic| topic.logs()).zip(bounds.iter().flatten());
        let open: Vec<_> =
            logs.filter(|(_, bounds)| bounds.stable < bounds.end).map(|(log, _)| log).collect();
        let Some(first) = open.first() else {
            notes.extend(note_of_aborted(&aborted));
            return Ok(());
        };
        if began.elapsed() >= grace.saturating_add(target.brokers.limits.call_max) {
            return Err(Error::Refused(format!(
                "a transaction in {first} on the old primary does not end: start all its brokers, and run the command again; the topics stay read-only"
            )));
        }
        if began.elapsed() >= grace {
            let places: Vec<_> =
                open.iter().map(|log| TopicPartition::new(log.topic.name, log.index)).collect();
            for open in admin.open_transactions(&places).await.map_err(Error::Target)? {
                // Without an id it may be hanging, or be hidden from this user while it is being committed.
                match &open.transactional_id {
                    Some(id)
                        if admin.abort_transaction(id).await.map_err(Error::Target)?.state == "Ongoing" =>
                    {
                        aborted.insert(id.clone());
                    }
                    None if began.elapsed() >= grace.saturating_add(UNNAMED_WAIT) => {
                        return Err(Error::Refused(format!(
                            "no coordinator of the old primary reports the transaction of producer {} in {}: grant this user \
                             Describe and Write on all transactional ids, or abort it if `ottla transaction hanging` lists it, \
                             and run the command again; the topics stay read-only",
                            open.producer.id, open.place
                        )));
                    }
                    _ => {}
                }
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn note_of_aborted(aborted: &BTreeSet<String>) -> Option<Note> {
    let mut names: Vec<String> = aborted.iter().take(NAMED_MAX).cloned().collect();
    names.extend((aborted.len() > NAMED_MAX).then(|| format!("and {} more", aborted.len() - NAMED_MAX)));
    (!aborted.is_empty()).then(|| {
        Note::new(
            "transactions",
            format!("those that were still open on the old primary are aborted, and their records are not saved: {}", names.join(", ")),
            "stop their producers, or point them to the new primary",
        )
    })
}

async fn plan<'a>(
    source: &Brokers,
    target: &Target,
    pairs: &'a [Pair],
    bounds: Vec<Vec<Bounds>>,
) -> Result<Vec<Step<'a>>, Error> {
    let names: Vec<&str> = pairs.iter().map(|pair| pair.new.name.as_str()).collect();
    let settings = settings::describe(&source.client, &names).await.map_err(Error::Source)?;
    let new_bounds = source.bounds(&pairs.iter().map(|pair| pair.new.known()).collect::<Vec<_>>()).await?;
    let all = pairs.iter().zip(bounds).zip(settings.into_iter().zip(new_bounds));
    let steps = stream::iter(all).map(async |((pair, bounds), (settings, new_bounds))| {
        let settings = settings.map_err(Error::Source)?.ok_or_else(|| source.deleted(&pair.new.name))?;
        let topic = Topic { settings, ..Topic::default() };
        if !pair.is_forked {
            let forks = vec![Fork::default(); bounds.len()];
            return Ok(Step { pair, bounds, forks, replacement: Some(Replacement::Unrelated) });
        }
        let stored = Opening::forks_of(&pair.new.copy, pair.old.partitions);
        let logs = pair.old.known().logs().zip(stored).zip(&bounds).map(async |((log, fork), bounds)| {
            let Some(new_bounds) = new_bounds.get(log.index as usize) else { return Ok(fork) };
            let sides =
                [(&target.brokers, log, bounds), (source, pair.new.known().log(log.index), new_bounds)];
            let fork =
                saving::true_fork(sides, fork, Opening::of(&pair.new.copy).is_some(), topic.is_compacted())
                    .await?;
            Ok::<_, Error>(match conflicts::first_conflict(sides, fork.cut.end).await? {
                Some(offset) => Fork { aborted: fork.aborted, ..Fork::at(offset) },
                None => fork,
            })
        });
        let forks: Vec<Fork> = stream::iter(logs).buffered(SETTLING_MAX).try_collect().await?;
        let has_diverged = pair.old.partitions > pair.new.partitions
            || bounds.iter().zip(&forks).any(|(bounds, fork)| {
                bounds.end > fork.cut.end || bounds.stable < bounds.end && !pair.is_sibling
            });
        let is_behind =
            new_bounds.iter().zip(&bounds).any(|(new, old)| old.start < old.end && old.end < new.end);
        let is_old = |safe_ms| pair.complete_ms().is_none_or(|complete_ms| complete_ms < safe_ms);
        let replacement = if has_diverged {
            Some(Replacement::Diverged)
        } else if is_behind && deletions_remain_since_ms(&topic).is_some_and(is_old) {
            Some(Replacement::Tombstones)
        } else {
            let is_purged = is_purged(source, pair.new.known(), &topic, [&bounds, &new_bounds]).await?;
            is_purged.then_some(Replacement::Purged)
        };
        Ok(Step { pair, bounds, forks, replacement })
    });
    steps.buffered(SETTLING_MAX).try_collect().await
}

/// Whether the new primary has records below the start of an old log. Expired records do not count, since the two clusters delete those
/// at different times.
async fn is_purged(
    source: &Brokers,
    new_topic: KnownTopic<'_>,
    settings: &Topic,
    [old, new]: [&[Bounds]; 2],
) -> Result<bool, Error> {
    for ((log, old), new) in new_topic.logs().zip(old).zip(new) {
        let until = old.start.min(new.end);
        if new.start < until {
            let (last, _) = saving::read_headers((source, log, new), until - 1, until).await?;
            if last.first().is_none_or(|header| !settings.has_expired(header.max_timestamp)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

impl Step<'_> {
    fn ends(&self) -> Vec<i64> {
        self.bounds.iter().map(|bounds| bounds.end).collect()
    }

    /// Names the first partition that differs below the fork which the new primary has stored.
    fn note_of_early_fork(&self) -> Option<Note> {
        let Pair { old, new, is_forked, .. } = self.pair;
        let mut forks = self.forks.iter().zip(Opening::forks_of(&new.copy, old.partitions));
        let index = forks.position(|(found, stored)| *is_forked && found.cut.end < stored.cut.end)?;
        Some(Note::new(
            format!("topic {}", old.name),
            format!(
                "partition {index} differs between the clusters from offset {}, before the end of the copy; an unclean election or a restored disk can cause that",
                self.forks[index].cut.end
            ),
            "all records from that offset on are saved: check which of them the new primary has before you write them back",
        ))
    }

    fn summary(&self) -> ReturnedTopic {
        let beyond = |(bounds, fork): (&Bounds, &Fork)| {
            (bounds.end - fork.cut.end.max(bounds.start)).max(0).unsigned_abs()
        };
        ReturnedTopic {
            name: self.pair.old.name.clone(),
            replacement: self.replacement,
            diverged_offsets: self.bounds.iter().zip(&self.forks).map(beyond).sum(),
            saved: None,
        }
    }
}

/// The topics that keep their records become copies, which are complete up to the time of their forks.
async fn reclaim(target: &Target, steps: &[Step<'_>]) -> Result<(), Error> {
    let kept = || steps.iter().filter(|step| step.replacement.is_none());
    let wanted = kept().map(|step @ Step { pair, .. }| {
        let (origin, end_offsets) = (pair.new_origin.as_str().into(), step.ends());
        Ok((
            pair.old.name.as_str(),
            WantedCopy { origin, end_offsets, holder: target.holder, ..target.wanted(&pair.old.name)? },
        ))
    });
    let reclaimed = target.alter(Action::Reclaim, wanted.collect::<Result<_, Error>>()?).await?;
    kept().zip(reclaimed).for_each(|(step, copy)| target.hold(&step.pair.old.name, &copy));
    let mut rounds: BTreeMap<i64, Vec<_>> = BTreeMap::new();
    for step @ Step { pair, .. } in kept() {
        // The copy on a second standby keeps its last round.
        let Some(round_time_ms) = pair.complete_ms().filter(|_| !pair.is_sibling) else { continue };
        let wanted = WantedCopy { round_time_ms, end_offsets: step.ends(), ..target.wanted(&pair.old.name)? };
        rounds.entry(round_time_ms).or_default().push((pair.old.name.as_str(), wanted));
    }
    for topics in rounds.into_values() {
        target.alter(Action::Round, topics).await?;
    }
    Ok(())
}

/// Waits until the topics are listed with their new ids, so that the migration meets no old one.
async fn await_copies(target: &Target, pairs: &[Pair]) -> Result<(), Error> {
    let mut attempts = Attempts::new("waiting for replaced topics", target.brokers.limits.call_max);
    loop {
        let listed = target.client().admin().list_topics().await.map_err(Error::Target)?;
        let is_stale = |pair: &&Pair| {
            let found = listed.binary_search_by(|it| it.name.as_str().cmp(&pair.old.name)).ok();
            found.map(|at| listed[at].id) != target.claim_of(&pair.old.name).map(|claim| claim.id)
        };
        let Some(stale) = pairs.iter().find(is_stale) else { return Ok(()) };
        let unknown = stale.old.known().log(0).error(ErrorCode::UnknownTopicOrPartition, None);
        attempts.pause(unknown).await.map_err(Error::Target)?;
    }
}
