//! Which of all groups are stuck, for lists. One coarse history picks the suspects, and only those are looked at.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Admin, DescribedGroup, Error, GroupMember, GroupType};

use super::course::Course;
use super::shapes::Curve;
use crate::history::{History, Kind, Measure, Query, Subject};
use crate::lag;
use crate::lookups::{Lookups, PATIENCE};

const AGE_MAX: Duration = Duration::from_secs(300);
const STEP: Duration = Duration::from_secs(20);
/// A partition that has not advanced for this long makes its group a suspect.
const QUIET_MS: i64 = 40_000;
/// The most groups whose offsets are looked up.
const SUSPECTS_MAX: usize = 200;

/// The ids of the groups that get nowhere, each with a short reason. It is empty for a cluster without a history.
///
/// # Errors
/// Errors that keep all brokers from answering.
pub fn stuck_groups(admin: &Admin) -> BoxFuture<'_, Result<BTreeMap<String, String>, Error>> {
    Box::pin(async move {
        let kinds = [Kind::Group, Kind::GroupPartition, Kind::Partition];
        let query = Query { kinds: &kinds, age_max: AGE_MAX, step: STEP, ..Query::default() };
        let Some(history) = History::ask(admin, &query).await? else { return Ok(BTreeMap::new()) };
        let (listed, standing) = (admin.list_groups().await?, standing(&history));
        let mut suspects: Vec<_> = listed
            .iter()
            .filter_map(|group| {
                let counts = |measure| history.sum(&Subject::Group(group.id.clone()), measure, AGE_MAX).0 > 0;
                let is_tried = group.state.as_deref() != Some("Empty")
                    || counts(Measure::Joins)
                    || counts(Measure::Commits);
                // A member that hangs leaves no trace, just like one that has nothing to read.
                let stands = standing.get(group.id.as_str()).copied();
                (is_tried && stands != Some(false)).then_some((
                    stands.is_none(),
                    !counts(Measure::Joins),
                    group,
                ))
            })
            .collect();
        suspects.sort_by_key(|(is_traceless, is_settled, _)| (*is_traceless, *is_settled));
        let suspects: Vec<_> = suspects.into_iter().take(SUSPECTS_MAX).map(|(.., group)| group).collect();
        let looked_up = lag::of_groups(&mut Lookups::partial(admin, PATIENCE), &suspects).await?;
        let reasons = suspects.iter().filter_map(|listed| {
            let found = looked_up.get(&listed.id)?;
            let mut group = DescribedGroup::default();
            (group.id, group.group_type) = (listed.id.clone(), listed.group_type);
            group.protocol_type.clone_from(&listed.protocol_type);
            group.members = vec![GroupMember::default(); found.members];
            // A share group's start offset may stay while all else is acknowledged.
            let is_done =
                group.group_type == GroupType::Share && found.partitions.iter().all(|it| it.lag() == Some(0));
            let reason = Course::new(&group, &found.partitions, &history, &history).stuck_reason();
            Some((group.id, reason.filter(|_| !is_done)?))
        });
        Ok(reasons.collect_map())
    })
}

/// For each group that has committed lately, whether it is behind and does not advance in some partition of its topics.
fn standing(history: &History) -> BTreeMap<&str, bool> {
    let mut ends: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    let mut read = Vec::new();
    for subject in history.series.keys() {
        match subject {
            Subject::Partition(place) => {
                let end = Curve::of(history, subject, Measure::LogEnd).around(history.now_ms() - QUIET_MS);
                ends.entry(place.topic.as_str()).or_default().push((place, end));
            }
            Subject::GroupPartition(group, place) => read.push((group.as_str(), place, subject)),
            Subject::Topic(_) | Subject::Group(_) | Subject::Client(_) => {}
        }
    }
    let mut standing = BTreeMap::new();
    for of_topic in read.chunk_by(|a, b| a.0 == b.0 && a.1.topic == b.1.topic) {
        let (group, place, _) = of_topic[0];
        let stands = ends.get(place.topic.as_str()).into_iter().flatten().any(|(place, end)| {
            let Ok(index) = of_topic.binary_search_by(|it| it.1.cmp(place)) else { return *end > Some(0) };
            let step = Curve::of(history, of_topic[index].2, Measure::Committed).standstill();
            step.is_some_and(|it| Some(it.value) < *end && history.now_ms() - it.end_ms >= QUIET_MS)
        });
        // Of an idle partition the end is unknown here.
        let is_unknown = !ends.contains_key(place.topic.as_str());
        if stands || !is_unknown {
            *standing.entry(group).or_default() |= stands;
        }
    }
    standing
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::TopicPartition;

    use super::*;
    use crate::why::shapes::tests::{draw, history};

    #[test]
    fn a_group_that_advances_everywhere_is_no_suspect() {
        let mut history = history(120);
        for index in 0..2 {
            let place = TopicPartition::new("t", index);
            draw(&mut history, &Subject::Partition(place.clone()), Measure::LogEnd, |s| s);
            for (group, last) in [("well", 999), ("stuck", 5), ("half", 999)] {
                let subject = Subject::GroupPartition(group.to_owned(), place.clone());
                if group != "half" || index == 0 {
                    draw(&mut history, &subject, Measure::Committed, |s| s.min(last));
                }
            }
        }
        assert_eq!(standing(&history), [("half", true), ("stuck", true), ("well", false)].into());
    }
}
