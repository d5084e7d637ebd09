//! How far groups are behind. What is unknown is never counted as 0.

mod readable;
mod time;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{CollectMap as _, is_own_changelog};
use ottla_client_sdk::{Admin, DescribedGroup, Error, GroupListing, GroupMember, GroupType, TopicPartition};

pub use self::readable::Readable;
pub(crate) use self::readable::first_record;
pub use self::time::{TIMED_PARTITIONS_MAX, measure_time};
use crate::lookups::{End, Leaders, Lookups};
use crate::omissions;

/// The lag of all partitions of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lag {
    #[default]
    Unknown,
    /// Some partitions are behind by this much, and the lag of others is unknown.
    AtLeast(i64),
    Exactly(i64),
}

impl Lag {
    /// The sum of the lags of the partitions that are assigned or committed, for the JSON field `lag`.
    pub fn in_records(partitions: &[ConsumedPartition]) -> Lag {
        let own = partitions.iter().filter(|it| it.committed.is_some() || it.member.is_some());
        Lag::of(&Vec::from_iter(own.cloned()), ConsumedPartition::lag, i64::saturating_add)
    }

    /// The sum of [`ConsumedPartition::unread`].
    pub fn unread(partitions: &[ConsumedPartition]) -> Lag {
        Lag::of(partitions, ConsumedPartition::unread, i64::saturating_add)
    }

    /// The age of the oldest unread record, in milliseconds.
    pub fn in_time(partitions: &[ConsumedPartition]) -> Lag {
        Lag::of(partitions, |partition| partition.lag_ms, i64::max)
    }

    fn of(
        partitions: &[ConsumedPartition],
        lag: fn(&ConsumedPartition) -> Option<i64>,
        combine: fn(i64, i64) -> i64,
    ) -> Lag {
        let sum = partitions.iter().filter_map(lag).reduce(combine);
        // Many clients commit nothing for a partition in which there is nothing to read.
        let is_unused = |partition: &ConsumedPartition| partition.committed.is_none() && partition.is_empty();
        let is_complete = partitions.iter().all(|partition| lag(partition).is_some() || is_unused(partition));
        match sum {
            Some(sum) if is_complete => Lag::Exactly(sum),
            Some(sum @ 1..) => Lag::AtLeast(sum),
            _ => Lag::Unknown,
        }
    }

    pub fn exact(self) -> Option<i64> {
        match self {
            Lag::Exactly(lag) => Some(lag),
            Lag::Unknown | Lag::AtLeast(_) => None,
        }
    }

    pub fn least(self) -> Option<i64> {
        match self {
            Lag::Exactly(lag) | Lag::AtLeast(lag) => Some(lag),
            Lag::Unknown => None,
        }
    }

    /// For a sentence; `write` writes the number.
    pub fn text(self, write: fn(i64) -> String) -> String {
        match self {
            Lag::Unknown => "unknown".to_owned(),
            Lag::AtLeast(lag) => format!("at least {}", write(lag)),
            Lag::Exactly(lag) => write(lag),
        }
    }
}

/// A partition of a group.
#[derive(Clone, Debug)]
pub struct ConsumedPartition {
    pub place: TopicPartition,
    /// In a share group the start offset.
    pub committed: Option<i64>,
    /// In a share group the lag, which leaves out records after the start offset that are done with.
    pub share_lag: Option<i64>,
    /// `None` if the topic does not exist any more or may not be described, or the partition has no leader.
    pub end: Option<i64>,
    /// The end including open transactions.
    pub log_end: Option<i64>,
    /// In a share group one of those that have it.
    pub member: Option<Arc<GroupMember>>,
    /// The age of the first unread record, once [`measure_time`] has found it.
    pub lag_ms: Option<i64>,
    pub readable: Readable,
}

impl ConsumedPartition {
    /// Whether the offset is one that the log has not reached. Nobody can tell what the group has read of such a log.
    pub fn is_beyond_end(&self) -> bool {
        self.committed.zip(self.log_end).is_some_and(|(committed, end)| committed > end)
    }

    /// The first offset of the log that the group has not committed.
    pub fn next(&self) -> i64 {
        self.committed.unwrap_or(0).max(self.readable.start)
    }

    /// Whether it is known that no record is left to read, at least until an open transaction ends.
    pub fn is_caught_up(&self) -> bool {
        self.share_lag == Some(0)
            || self.readable.none_from.or(self.end).is_some_and(|end| self.next() >= end)
    }

    fn is_empty(&self) -> bool {
        self.is_caught_up() && self.held_back() == Some(0)
    }

    /// The lag that people are shown. It leaves out deleted records, and is 0 if only markers and aborted records are left.
    pub fn unread(&self) -> Option<i64> {
        let lag = self.lag()?;
        Some(if self.is_caught_up() { 0 } else { self.end.map_or(lag, |end| lag.min(end - self.next())) })
    }

    /// The offsets from the committed one to the end; `None` if that is unknown.
    pub fn lag(&self) -> Option<i64> {
        let lag = self.share_lag.or_else(|| Some((self.end? - self.committed?).max(0)));
        lag.filter(|_| !self.is_beyond_end())
    }

    /// The records that wait behind an open transaction, which are no part of the lag: the log's end minus its last stable offset.
    pub fn held_back(&self) -> Option<i64> {
        Some(self.log_end? - self.end?)
    }
}

/// The sum of what is held back in the partitions whose leaders have answered; `None` if none has.
pub fn held_back(partitions: &[ConsumedPartition]) -> Option<i64> {
    partitions.iter().filter_map(ConsumedPartition::held_back).reduce(i64::saturating_add)
}

/// The committed offsets of a group, or the start offsets and lags of a share group.
pub type Committed = BTreeMap<TopicPartition, (i64, Option<i64>)>;

/// # Errors
/// Errors that keep the coordinator from answering.
pub fn committed<'a>(admin: &'a Admin, group: &'a DescribedGroup) -> BoxFuture<'a, Result<Committed, Error>> {
    Box::pin(async move {
        Ok(if group.group_type == GroupType::Share {
            let offsets = admin.share_offsets(&group.id).await?.into_iter();
            offsets
                .filter_map(|(place, offset)| Some((place, (offset.start_offset?, offset.lag))))
                .collect_map()
        } else {
            let offsets = admin.describe_committed_offsets(&group.id).await?.into_iter();
            offsets.map(|(place, committed)| (place, (committed.offset, None))).collect_map()
        })
    })
}

/// The partitions of a group: those assigned to its members, and those with a committed offset. An
/// application is never behind in its own changelog, so being assigned that does not count.
fn places(group: &DescribedGroup, committed: &Committed) -> BTreeSet<TopicPartition> {
    let assigned = group.members.iter().flat_map(|member| &member.partitions);
    committed.keys().chain(assigned.filter(|it| !is_own_changelog(&group.id, &it.topic))).cloned().collect()
}

/// The partitions of a group, in order. An unknown end is reported as an omission.
///
/// # Errors
/// Errors that keep the coordinator from answering, and those of complete lookups.
pub async fn of_group(
    lookups: &mut Lookups<'_>,
    group: &DescribedGroup,
) -> Result<Vec<ConsumedPartition>, Error> {
    let committed = committed(lookups.admin, group).await?;
    Ok(partitions_of(lookups, &[(group.clone(), committed)], &|_| true).await?.concat())
}

/// A group of a list.
pub struct ListedGroup {
    pub members: usize,
    pub described: DescribedGroup,
    pub partitions: Vec<ConsumedPartition>,
}

/// Groups by id. The end of a partition is looked up once, however many groups read it.
///
/// # Errors
/// Those of complete lookups.
pub async fn of_groups(
    lookups: &mut Lookups<'_>,
    groups: &[&GroupListing],
) -> Result<BTreeMap<String, ListedGroup>, Error> {
    of_groups_in(lookups, groups, |_| true).await
}

/// Like [`of_groups`], but looks up and returns only the partitions that are wanted.
///
/// # Errors
/// Those of complete lookups.
pub async fn of_groups_in(
    lookups: &mut Lookups<'_>,
    groups: &[&GroupListing],
    is_wanted: impl Fn(&TopicPartition) -> bool + Sync,
) -> Result<BTreeMap<String, ListedGroup>, Error> {
    let asked = groups.iter().map(|group| progress(lookups.admin, group)).collect();
    let groups = lookups.all("groups", asked).await?;
    let partitions = partitions_of(lookups, &groups, &is_wanted).await?;
    let listed = groups.into_iter().zip(partitions).map(|((described, _), partitions)| {
        (described.id.clone(), ListedGroup { members: described.members.len(), described, partitions })
    });
    Ok(listed.collect())
}

/// For each group its own [`places`], and the other partitions of their topics that have records.
fn partitions_of<'a>(
    lookups: &'a mut Lookups<'_>,
    groups: &'a [(DescribedGroup, Committed)],
    is_wanted: &'a (dyn Fn(&TopicPartition) -> bool + Sync),
) -> BoxFuture<'a, Result<Vec<Vec<ConsumedPartition>>, Error>> {
    Box::pin(async move {
        let wanted =
            groups.iter().flat_map(|(group, committed)| places(group, committed)).filter(is_wanted).collect();
        let topics = lookups.topics(&wanted).await?;
        let leaders = Leaders::of(&topics);
        let ends = lookups.ends(&leaders).await?;
        let counts = topics.iter().map(|topic| (&topic.name, topic.partitions_count())).collect_map();
        let mut all = Vec::new();
        for (group, committed) in groups {
            let mut places = places(group, committed);
            for topic in BTreeSet::from_iter(places.iter().map(|place| place.topic.clone())) {
                let indexes = 0..counts.get(&topic).copied().unwrap_or(0);
                places.extend(indexes.map(|partition| TopicPartition { topic: topic.clone(), partition }));
            }
            places.retain(is_wanted);
            all.push(with_ends(group, committed, places, &ends));
        }
        if let Some(unknown) =
            all.iter().flatten().find(|it| it.end.is_none()).filter(|_| lookups.gaps.is_empty())
        {
            let place = &unknown.place;
            let why = match counts.contains_key(&place.topic) {
                true => format!("{place} has no leader"),
                false => format!("topic {} was deleted, or requires the Describe permission", place.topic),
            };
            omissions::report(format!("the lag of some partitions is unknown: {why}"));
        }
        readable::examine(lookups.admin, &leaders, all.iter_mut().flatten().collect()).await;
        for partitions in &mut all {
            partitions.retain(|it| it.committed.is_some() || it.member.is_some() || !it.is_empty());
        }
        Ok(all)
    })
}

async fn progress(admin: &Admin, listed: &GroupListing) -> Result<(DescribedGroup, Committed), Error> {
    let mut group = DescribedGroup::default();
    (group.id, group.group_type) = (listed.id.clone(), listed.group_type);
    group.protocol_type.clone_from(&listed.protocol_type);
    // Members may have partitions for which nothing is committed.
    if listed.state.as_deref() != Some("Empty") {
        group = admin.describe_group(&listed.id).await?;
    }
    let committed = committed(admin, &group).await?;
    Ok((group, committed))
}

fn with_ends(
    group: &DescribedGroup,
    committed: &Committed,
    places: BTreeSet<TopicPartition>,
    ends: &BTreeMap<TopicPartition, End>,
) -> Vec<ConsumedPartition> {
    let mut owners: BTreeMap<&TopicPartition, Arc<GroupMember>> = BTreeMap::new();
    for member in &group.members {
        let shared = Arc::new(member.clone());
        owners.extend(member.partitions.iter().map(|place| (place, Arc::clone(&shared))));
    }
    let consumed_partitions = places.into_iter().map(|place| ConsumedPartition {
        committed: committed.get(&place).map(|(offset, _)| *offset),
        share_lag: committed.get(&place).and_then(|(_, lag)| *lag),
        end: ends.get(&place).map(|end| end.offset),
        log_end: ends.get(&place).map(|end| end.log_end),
        member: owners.get(&place).cloned(),
        lag_ms: None,
        readable: Readable::default(),
        place,
    });
    consumed_partitions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition has a committed offset, and an end for readers with the end of its log.
    fn consumed(partitions: &[(Option<i64>, Option<[i64; 2]>)]) -> Vec<ConsumedPartition> {
        let partitions = partitions.iter().map(|&(committed, ends)| ConsumedPartition {
            place: TopicPartition::new("t", 0),
            committed,
            share_lag: None,
            end: ends.map(|[end, _]| end),
            log_end: ends.map(|[_, log_end]| log_end),
            member: Some(Arc::default()),
            lag_ms: None,
            readable: Readable::default(),
        });
        partitions.collect()
    }

    fn lag(partitions: &[(Option<i64>, Option<[i64; 2]>)]) -> String {
        Lag::in_records(&consumed(partitions)).text(|lag| lag.to_string())
    }

    #[test]
    fn a_group_has_no_lag_in_its_own_changelog() {
        let [own, foreign] =
            ["app-counts-changelog", "shop-counts-changelog"].map(|topic| TopicPartition::new(topic, 0));
        let (mut group, mut member) = (DescribedGroup::default(), GroupMember::default());
        member.partitions = vec![own, foreign.clone()];
        (group.id, group.members) = ("app".to_owned(), vec![member]);
        assert_eq!(places(&group, &Committed::new()), BTreeSet::from([foreign]));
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

    #[test]
    fn records_behind_an_open_transaction_stand_beside_the_lag() {
        let partitions = [(Some(5), Some([5, 5005])), (None, Some([0, 7])), (Some(5), None)];
        assert_eq!((lag(&partitions[..1]), held_back(&consumed(&partitions))), ("0".to_owned(), Some(5007)));
        assert_eq!(held_back(&consumed(&partitions[2..])), None);
    }

    #[test]
    fn a_partition_that_was_never_used_has_no_lag_and_hides_none() {
        let unused = (None, Some([0, 0]));
        assert_eq!((consumed(&[unused])[0].lag(), lag(&[unused])), (None, "unknown".to_owned()));
        let mut partitions = consumed(&[unused, (Some(2), Some([5, 5])), (Some(1), Some([5, 5]))]);
        partitions[1].lag_ms = Some(900);
        assert_eq!(Lag::in_time(&partitions), Lag::AtLeast(900));
        partitions[2].lag_ms = Some(700);
        assert_eq!(
            (Lag::in_records(&partitions), Lag::in_time(&partitions)),
            (Lag::Exactly(7), Lag::Exactly(900))
        );
    }

    #[test]
    fn a_partition_without_member_and_commit_leaves_the_json_lag_exact() {
        let mut partitions = consumed(&[(Some(2), Some([5, 5])), (None, Some([5, 5]))]);
        partitions[1].member = None;
        assert_eq!(
            (Lag::in_records(&partitions), Lag::unread(&partitions)),
            (Lag::Exactly(3), Lag::AtLeast(3))
        );
    }
}
