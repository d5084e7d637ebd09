//! Replaces copies that a mirror cannot continue by empty ones, after saving the records that only they have. It can be repeated after a
//! crash: a copy is only replaced when its records are durable, and an empty one is left alone.

use futures_util::future::LocalBoxFuture;
use ottla_client_sdk::Client;
use ottla_protocol::copies::{Problem, ProblemKind};
use ottla_protocol::generated::alter_copies::WantedCopy;

use super::failback::{Archive, conflicts, saving};
use super::opening::Fork;
use crate::cluster::brokers::{Brokers, Side};
use crate::cluster::copies::Action;
use crate::cluster::offsets::waiting;
use crate::cluster::target::{Described, Target};
use crate::cluster::{catalog, source};
use crate::error::Error;
use crate::model::{Bounds, Topic};

/// What a resync has done to one copy, or would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResyncedTopic {
    pub name: String,
    /// Why it is replaced; `None` if a mirror can continue it.
    pub reason: Option<&'static str>,
    /// The offsets at which the source does not have the copy's records.
    pub diverged_offsets: u64,
    /// How many records were saved, and where. `None` if there were none, and in a dry run.
    pub saved: Option<(u64, String)>,
}

/// Without an archive it is a dry run.
///
/// # Errors
/// See [`Error`].
pub fn resync<'a>(
    source: &'a Client,
    standby: &'a Client,
    name: &'a str,
    archive: Option<&'a mut dyn Archive>,
) -> LocalBoxFuture<'a, Result<ResyncedTopic, Error>> {
    Box::pin(async move {
        let (source, target) = (Brokers::new(source, Side::Source), Target::new(standby));
        let (topic, mut copy) = find(&source, &target, name).await?;
        target.check_writable().await?;
        let bounds = target.brokers.bounds(&[copy.known()]).await?.remove(0);
        let (planned, _) = plan(&source, &target, &topic, &copy, &bounds).await?;
        if planned.reason.is_some() {
            waiting::check_claim(standby, |it| it == name).await?;
        }
        let Some(archive) = archive.filter(|_| planned.reason.is_some()) else { return Ok(planned) };

        target.take(Action::Claim, vec![&mut copy]).await?;
        let replacing = async {
            refuse_finished(&copy)?;
            let bounds = target.settle_topics(&[copy.known()]).await?.remove(0);
            let (done, forks) = plan(&source, &target, &topic, &copy, &bounds).await?;
            let saved = saving::save(&target.brokers, copy.known(), &bounds, &forks, archive).await?;
            let wanted = WantedCopy {
                origin: topic.origin.as_str().into(),
                partitions: topic.partitions,
                end_offsets: bounds.iter().map(|bounds| bounds.end).collect(),
                ..target.wanted(name)?
            };
            target.alter(Action::Replace, vec![(name, wanted)]).await?;
            Ok(ResyncedTopic { saved, reason: planned.reason, ..done })
        };
        target.with_heartbeats(Box::pin(replacing)).await
    })
}

async fn find(source: &Brokers, target: &Target, name: &str) -> Result<(Topic, Described), Error> {
    let copy = target.describe(|it| it == name).await?.pop().ok_or_else(|| {
        Error::NotFound(format!(
            "the target has no topic {name}: --resync takes the name of a copy, not a pattern"
        ))
    })?;
    refuse_finished(&copy)?;
    let cluster_id =
        source.client.admin().describe_cluster().await.map_err(Error::Source)?.id.unwrap_or_default();
    if copy.source() != Some(&cluster_id) {
        return Err(Error::Refused(format!(
            "topic {name} is a copy from cluster {}, but the source is cluster {cluster_id}: check --from, or delete the copy",
            copy.source().unwrap_or_default()
        )));
    }
    let mut listed = source.list().await?;
    listed.retain(|topic| topic.name.as_str() == name);
    if listed.iter().any(|topic| topic.id == copy.copy.topic_id) {
        return Err(Error::one_cluster());
    }
    let described = catalog::describe(&source.client, &cluster_id, &listed).await?.pop();
    let topic = described.transpose().map_err(Error::Source)?.flatten().ok_or_else(|| {
        Error::NotFound(format!(
            "the source has no topic {name}, or its user is not authorized to describe it, so its copy is kept"
        ))
    })?;
    Ok((topic, copy))
}

fn refuse_finished(Described { name, copy, .. }: &Described) -> Result<(), Error> {
    if copy.closed && !copy.sealed && copy.note.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "topic {name} on the target is not a read-only copy that a mirror follows: check both addresses. An old primary needs \
         --failback, and any other topic that conflicts with a copy has to be deleted"
    )))
}

/// Also returns where each partition has left the source.
async fn plan(
    source: &Brokers,
    target: &Target,
    topic: &Topic,
    copy: &Described,
    bounds: &[Bounds],
) -> Result<(ResyncedTopic, Vec<Fork>), Error> {
    let (original, is_recreated) = (source::known(topic), copy.copy.origin != topic.origin);
    // Also for a recreated topic: no copy is given up for one that cannot be read.
    let source_bounds = source.bounds(&[original]).await?.remove(0);
    let problems: Vec<Problem> =
        copy.copy.problems.iter().map(Problem::from).filter(|it| it.topic == topic.name).collect();
    let is_reported = |kind| problems.iter().any(|it| it.kind == kind);
    let mut forks = Vec::new();
    for (log, ours) in copy.known().logs().zip(bounds) {
        let Some(theirs) = source_bounds.get(log.index as usize).filter(|_| !is_recreated) else {
            forks.push(Fork::default());
            continue;
        };
        let [old, new] = [(&target.brokers, log, ours), (source, original.log(log.index), theirs)];
        let end = saving::true_fork([old, new], Fork::at(ours.end), true, topic.is_compacted()).await?.end;
        let end = conflicts::first_conflict([new, old], end).await?.unwrap_or(end);
        let has_diverged = end < ours.end
            || problems.iter().any(|it| it.kind == ProblemKind::Diverged && it.partition == Some(log.index));
        // If the source has deleted the place where the two have parted, everything is saved.
        let is_unknown = has_diverged && (end == ours.end || end <= theirs.start);
        forks.push(if is_unknown { Fork::default() } else { Fork::at(end) });
    }
    let beyond =
        |(bounds, fork): (&Bounds, &Fork)| (bounds.end - fork.end.max(bounds.start)).max(0).unsigned_abs();
    let has_diverged = bounds.iter().zip(&forks).any(|(bounds, fork)| fork.end < bounds.end);
    let reasons = [
        (is_recreated, "the source has a new topic of this name"),
        (has_diverged || copy.partitions > topic.partitions, "it has diverged"),
        (copy.copy.may_lack_tombstones, "it may lack tombstones"),
        (is_reported(ProblemKind::Missed), "it has missed records"),
    ];
    let reason = reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
    let diverged_offsets = bounds.iter().zip(&forks).map(beyond).sum();
    Ok((ResyncedTopic { name: topic.name.clone(), reason, diverged_offsets, saved: None }, forks))
}
