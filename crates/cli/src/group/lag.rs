//! The lag of whole groups. What is unknown is never counted as 0.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_client_sdk::{Admin, DescribedGroup, Error, GroupListing, Isolation, TopicPartition};
use tokio::time::timeout;

use super::{Committed, ConsumedPartition, committed, places, with_ends};
use crate::ends::{End, ends};
use crate::output::remark;

const LOOKUPS_AT_ONCE_MAX: usize = 32;
const PARTITIONS_PER_LOOKUP_MAX: usize = 1000;
/// When no lookup has ended for this long, the rest is given up: a list is also wanted from a cluster that is in trouble.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The sum of the lags of a group's partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lag {
    #[default]
    Unknown,
    /// Some partitions are behind by this much, and the lag of others is unknown.
    AtLeast(i64),
    Exactly(i64),
}

impl Lag {
    pub(super) fn of(partitions: &[ConsumedPartition]) -> Lag {
        let sum = partitions.iter().filter_map(ConsumedPartition::lag).reduce(i64::saturating_add);
        // Many clients commit nothing for a partition that never had a record.
        let is_unused =
            |partition: &ConsumedPartition| partition.committed.is_none() && partition.log_end == Some(0);
        let is_complete =
            partitions.iter().all(|partition| partition.lag().is_some() || is_unused(partition));
        match sum {
            Some(sum) if is_complete => Lag::Exactly(sum),
            Some(sum @ 1..) => Lag::AtLeast(sum),
            _ => Lag::Unknown,
        }
    }

    pub(super) fn exact(self) -> Option<i64> {
        match self {
            Lag::Exactly(lag) => Some(lag),
            Lag::Unknown | Lag::AtLeast(_) => None,
        }
    }

    pub(super) fn least(self) -> Option<i64> {
        match self {
            Lag::Exactly(lag) | Lag::AtLeast(lag) => Some(lag),
            Lag::Unknown => None,
        }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lag::Unknown => f.write_str("unknown"),
            Lag::AtLeast(lag) => write!(f, "at least {lag}"),
            Lag::Exactly(lag) => write!(f, "{lag}"),
        }
    }
}

/// The lags of groups, by id. The end of a partition is looked up once, however many groups read it.
pub(super) async fn of_groups(admin: &Admin, groups: &[&GroupListing]) -> BTreeMap<String, Lag> {
    let groups = gather("groups", groups.iter().map(|group| progress(admin, group)).collect()).await;
    let wanted = groups.iter().flat_map(|(group, committed)| places(group, committed)).collect();
    let ends = all_ends(admin, &wanted).await;
    let lags = groups
        .iter()
        .map(|(group, committed)| (group.id.clone(), Lag::of(&with_ends(group, committed, &ends))));
    lags.collect()
}

async fn progress(admin: &Admin, listed: &GroupListing) -> Result<(DescribedGroup, Committed), Error> {
    let mut group = DescribedGroup::default();
    (group.id, group.group_type) = (listed.id.clone(), listed.group_type);
    // Members may have partitions for which nothing is committed.
    if listed.state.as_deref() != Some("Empty") {
        group = admin.describe_group(&listed.id).await?;
    }
    let committed = committed(admin, &group).await?;
    Ok((group, committed))
}

async fn all_ends(admin: &Admin, wanted: &BTreeSet<&TopicPartition>) -> BTreeMap<TopicPartition, End> {
    if wanted.is_empty() {
        return BTreeMap::new();
    }
    // By leader, so that one that does not answer hides only its own partitions.
    let mut by_leader: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
    for topic in gather("topics", vec![admin.list_topics()]).await.iter().flatten() {
        for partition in &topic.partitions {
            let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
            if let Some(leader) = partition.leader.filter(|_| wanted.contains(&place)) {
                by_leader.entry(leader).or_default().push(place);
            }
        }
    }
    let chunks = by_leader.values().flat_map(|places| places.chunks(PARTITIONS_PER_LOOKUP_MAX));
    let lookups = chunks.map(|places| ends(admin, places, Isolation::Committed));
    gather("partitions", lookups.collect()).await.into_iter().flatten().collect()
}

/// The results of those lookups that succeed. Remarks on the others once.
async fn gather<T>(what: &str, lookups: Vec<impl Future<Output = Result<T, Error>>>) -> Vec<T> {
    let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_AT_ONCE_MAX);
    let (mut found, mut failure) = (Vec::new(), None);
    loop {
        match timeout(SILENCE_MAX, lookups.next()).await {
            Ok(Some(Ok(one))) => found.push(one),
            Ok(Some(Err(error))) => {
                failure = Some(error.to_string());
                // Thousands of groups could each take as long.
                if matches!(error, Error::TimedOut { .. }) {
                    break;
                }
            }
            Ok(None) => break,
            Err(_late) => {
                failure = Some(format!("no answer for {SILENCE_MAX:?}"));
                break;
            }
        }
    }
    if let Some(why) = failure {
        remark(&format!("ottla: the lag of some {what} is unknown: {why}"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition has a committed offset, and an end for readers with the end of its log.
    fn lag(partitions: &[(Option<i64>, Option<[i64; 2]>)]) -> String {
        let partitions = partitions.iter().map(|&(committed, ends)| ConsumedPartition {
            place: TopicPartition::new("t", 0),
            committed,
            share_lag: None,
            end: ends.map(|[end, _]| end),
            log_end: ends.map(|[_, log_end]| log_end),
            is_held_back: ends.is_some_and(|[end, log_end]| end < log_end),
            member: None,
        });
        Lag::of(&partitions.collect::<Vec<_>>()).to_string()
    }

    #[test]
    fn an_unknown_lag_is_never_0() {
        let (done, behind) = ((Some(5), Some([5, 5])), (Some(2), Some([5, 5])));
        let (no_commit, no_end) = ((None, Some([5, 5])), (Some(5), None));
        for unknown in
            [no_commit, no_end, (Some(6), Some([5, 5])), (Some(9), Some([5, 8])), (Some(1), Some([0, 0]))]
        {
            let lags = [lag(&[unknown]), lag(&[done, unknown]), lag(&[behind, unknown])];
            assert_eq!(lags, ["unknown", "unknown", "at least 3"], "{unknown:?}");
        }
        assert_eq!([lag(&[]), lag(&[done]), lag(&[behind, behind])], ["unknown", "0", "6"]);
        assert_eq!(lag(&[done, (None, Some([0, 0]))]), "0", "there is nothing to read");
        assert_eq!(lag(&[(Some(7), Some([5, 8]))]), "0", "it reads open transactions");
    }
}
