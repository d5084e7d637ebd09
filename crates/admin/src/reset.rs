//! Resets committed offsets, or the start offsets of a share group. Planning changes nothing, so that what is set can be shown first.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{
    Admin, DescribedGroup, Error, ErrorCode, FoundOffset, GroupType, Isolation, Operation, Position,
    TopicPartition,
};
use ottla_protocol::text::counted;

use crate::error::PlanError;
use crate::lag::{self, Committed};
use crate::lookups::{Lookups, PATIENCE, briefly};
use crate::offset_spec::OffsetSpec;
use crate::omissions;

type Offsets = BTreeMap<TopicPartition, FoundOffset>;

/// Where the offsets should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    To(OffsetSpec),
    /// So many records after the committed offset, or before it.
    Shift(i64),
}

/// What becomes of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Set {
        offset: i64,
        lag: i64,
    },
    /// It stays as it is, since it has records but no committed offset.
    NothingToShift,
    /// It stays as it is, since partial lookups have left it out.
    Unanswered,
}

#[derive(Debug)]
pub struct Plan {
    /// In order, each with its committed offset.
    pub partitions: Vec<(TopicPartition, Option<i64>, Outcome)>,
    /// What turns out otherwise than it was asked for.
    pub remarks: Vec<String>,
}

impl Plan {
    /// The offsets to [`apply`].
    pub fn offsets(&self) -> Vec<(TopicPartition, i64)> {
        let set = self.partitions.iter().filter_map(|(place, _, outcome)| match outcome {
            Outcome::Set { offset, .. } => Some((place.clone(), *offset)),
            Outcome::NothingToShift | Outcome::Unanswered => None,
        });
        set.collect()
    }
}

/// # Errors
/// When the group has members: these would continue from their own positions, and overwrite the new offsets.
pub fn refuse_members(group: &DescribedGroup) -> Result<(), PlanError> {
    let clients: Vec<&str> = group.members.iter().map(|member| member.client_id.as_str()).collect();
    if clients.is_empty() {
        return Ok(());
    }
    Err(PlanError::Invalid(format!(
        "group {} has members ({}): stop them first",
        group.id,
        clients.join(", ")
    )))
}

/// The offsets from which a reset starts. Waits for commits that transactions have pending.
///
/// # Errors
/// Errors that keep the coordinator from answering.
pub fn committed<'a>(admin: &'a Admin, group: &'a DescribedGroup) -> BoxFuture<'a, Result<Committed, Error>> {
    Box::pin(async move {
        if group.group_type == GroupType::Share {
            return lag::committed(admin, group).await;
        }
        let offsets = admin.committed_offsets(&group.id).await?.into_iter();
        Ok(offsets.map(|(place, offset)| (place, (offset, None))).collect_map())
    })
}

/// All partitions of the topics of `known`. A partition without a committed offset would otherwise start where the consumer's
/// `auto.offset.reset` says, instead of at the target.
///
/// # Errors
/// Errors of complete lookups.
pub fn whole_topics<'a>(
    lookups: &'a mut Lookups<'_>,
    mut known: BTreeSet<TopicPartition>,
) -> BoxFuture<'a, Result<BTreeSet<TopicPartition>, Error>> {
    Box::pin(async move {
        for topic in lookups.topics(&known).await? {
            known.extend((0..topic.partitions_count()).map(|index| TopicPartition::new(&topic.name, index)));
        }
        Ok(known)
    })
}

/// Works out the new offsets. They are kept within the log, with a remark, as by Kafka's tool.
///
/// # Errors
/// An offset beyond every end, or a time far in the future, which would skip all records; errors of complete lookups.
pub fn plan<'a>(
    lookups: &'a mut Lookups<'_>,
    places: &'a BTreeSet<TopicPartition>,
    committed: &'a Committed,
    target: Target,
) -> BoxFuture<'a, Result<Plan, PlanError>> {
    Box::pin(async move {
        let leaders = lookups.leaders_of_all(places).await?;
        let beginnings = lookups.offsets(&leaders, Position::Beginning, Isolation::Committed).await?;
        let ends = lookups.offsets(&leaders, Position::End, Isolation::Committed).await?;
        let found = match target {
            Target::To(to) => lookups.offsets(&leaders, to.position(), Isolation::Committed).await?,
            Target::Shift(_) => Offsets::new(),
        };
        decide(places, committed, target, [&beginnings, &ends, &found])
    })
}

fn decide(
    places: &BTreeSet<TopicPartition>,
    committed: &Committed,
    target: Target,
    [beginnings, ends, found]: [&Offsets; 3],
) -> Result<Plan, PlanError> {
    let (mut partitions, mut outside, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
    if let Target::To(to) = target {
        let beyond = to.beyond(ends.values().map(|end| end.offset));
        let ahead = || to.ahead(found.values().map(|found| found.timestamp_ms));
        if let Some(why) = beyond.or_else(ahead) {
            return Err(PlanError::Invalid(why));
        }
        if let Some(deleted) = to.deleted(beginnings.values().map(|found| found.offset)) {
            omissions::report(deleted);
        }
    }
    for place in places {
        let committed = committed.get(place).map(|(offset, _)| *offset);
        let mut outcome = || {
            let (beginning, end) = (beginnings.get(place)?.offset, ends.get(place)?.offset);
            let wanted = match (target, committed) {
                (Target::To(to), _) => to.offset(found.get(place)?.offset, beginning),
                (Target::Shift(count), Some(committed)) => committed.saturating_add(count),
                (Target::Shift(_), None) if beginning >= end => beginning,
                (Target::Shift(_), None) => return Some(Outcome::NothingToShift),
            };
            let offset = wanted.clamp(beginning, end.max(beginning));
            let is_outside = match target {
                Target::To(to) => matches!(to, OffsetSpec::Offset(_)) && wanted > offset,
                Target::Shift(_) => wanted != offset,
            };
            if is_outside && wanted < offset && beginning > 0 {
                deleted.push(format!(
                    "the offsets of {place} before {offset} have been deleted, so the shift ends there"
                ));
            } else if is_outside {
                outside.push(format!(
                    "{place} has no offset {wanted}, so the nearest offset, {offset}, is used"
                ));
            }
            Some(Outcome::Set { offset, lag: (end - offset).max(0) })
        };
        partitions.push((place.clone(), committed, outcome().unwrap_or(Outcome::Unanswered)));
    }
    if let Some(text) = first_of(&deleted) {
        omissions::report(text);
    }
    Ok(Plan { partitions, remarks: Vec::from_iter(first_of(&outside)) })
}

/// Shortens sentences about one partition each.
fn first_of(sentences: &[String]) -> Option<String> {
    Some(match sentences.split_first()? {
        (first, []) => first.clone(),
        (first, others) => {
            format!("{first}; the same applies to {}", counted(others.len(), "more partition"))
        }
    })
}

/// Sets offsets. A group that does not exist is created, with its type.
///
/// # Errors
/// Errors that the cluster returns, with the partitions that have the new offset all the same.
pub async fn apply(
    admin: &Admin,
    group: &DescribedGroup,
    offsets: &[(TopicPartition, i64)],
) -> Result<(), PlanError> {
    let topics: BTreeSet<&str> = offsets.iter().map(|(place, _)| place.topic.as_str()).collect();
    // The coordinator would set the offsets of the other topics.
    for topic in topics.iter().filter(|_| topics.len() > 1) {
        if admin.topic_authorized_operations(topic).await.is_ok_and(|it| !it.contains(&Operation::Read)) {
            let message =
                Some("resetting offsets requires the Read permission; nothing was changed".to_owned());
            return Err(Error::Topic {
                topic: (*topic).to_owned(),
                code: ErrorCode::TopicAuthorizationFailed,
                message,
            }
            .into());
        }
    }
    let set = match group.group_type {
        GroupType::Share => admin.set_share_offsets(&group.id, offsets).await,
        _ => admin.set_committed_offsets(&group.id, offsets).await,
    };
    let Err(error) = set else { return Ok(()) };
    let is_partial = matches!(error, Error::Partition { .. } | Error::Topic { .. } | Error::TimedOut { .. });
    let now = if is_partial { briefly(PATIENCE, lag::committed(admin, group)).await } else { None };
    let is_set = |(place, offset): &&(TopicPartition, i64)| {
        now.as_ref().and_then(|now| now.get(place)).is_some_and(|(at, _)| at == offset)
    };
    let set: Vec<String> = offsets.iter().filter(is_set).map(|(place, _)| place.to_string()).collect();
    if set.is_empty() {
        return Err(error.into());
    }
    Err(PlanError::PartlyDone {
        done: format!("only these partitions have the new offset ({})", set.join(", ")),
        error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `t-0` is committed at 15, and `t-1` not at all. Their logs go from 10 to `end`. The leader of `t-2` does not answer.
    fn planned(target: Target, end: i64) -> Result<Plan, PlanError> {
        let place = |index| TopicPartition::new("t", index);
        let at = |offset| {
            let mut found = FoundOffset::default();
            found.offset = offset;
            Offsets::from([(place(0), found), (place(1), found)])
        };
        decide(
            &[0, 1, 2].map(place).into(),
            &[(place(0), (15, None))].into(),
            target,
            [&at(10), &at(end), &at(end)],
        )
    }

    #[test]
    fn new_offsets_stay_within_the_log_with_a_remark() {
        for (target, offset, remark) in [
            (Target::Shift(-3), 12, ""),
            (
                Target::Shift(i64::MAX),
                20,
                "t-0 has no offset 9223372036854775807, so the nearest offset, 20, is used",
            ),
            (Target::To(OffsetSpec::BeforeEnd(99)), 10, ""),
            (Target::To(OffsetSpec::Offset(0)), 10, ""),
        ] {
            let plan = planned(target, 20).unwrap();
            let expected = (Outcome::Set { offset, lag: 20 - offset }, remark);
            assert_eq!((plan.partitions[0].2, plan.remarks.concat().as_str()), expected, "{target:?}");
        }
    }

    #[test]
    fn partitions_without_an_offset_or_an_answer_are_not_set() {
        let plan = planned(Target::Shift(1), 20).unwrap();
        assert_eq!(
            [plan.partitions[1].2, plan.partitions[2].2],
            [Outcome::NothingToShift, Outcome::Unanswered]
        );
        assert_eq!(plan.offsets(), [(TopicPartition::new("t", 0), 16)]);
    }

    #[test]
    fn a_target_that_would_skip_all_records_is_refused() {
        for to in [OffsetSpec::Offset(21), OffsetSpec::Time(i64::MAX)] {
            assert!(matches!(planned(Target::To(to), 20), Err(PlanError::Invalid(_))), "{to:?}");
        }
    }

    #[tokio::test]
    async fn a_deleted_offset_is_an_omission() {
        let (plan, omissions) =
            omissions::collect(async { planned(Target::To(OffsetSpec::Offset(5)), 20) }).await;
        assert_eq!(plan.unwrap().partitions[0].2, Outcome::Set { offset: 10, lag: 10 });
        assert!(omissions.texts()[0].contains("offset 5 has been deleted"));
    }

    #[tokio::test]
    async fn a_shift_to_a_deleted_offset_is_an_omission() {
        let (plan, omissions) = omissions::collect(async { planned(Target::Shift(-9), 20) }).await;
        assert_eq!(plan.unwrap().partitions[0].2, Outcome::Set { offset: 10, lag: 10 });
        assert!(omissions.texts()[0].contains("t-0 before 10 have been deleted"));
    }

    #[test]
    fn a_time_is_not_taken_for_an_offset() {
        let refusal = planned(Target::To(OffsetSpec::Offset(1_769_860_800_000)), 20).unwrap_err();
        assert!(refusal.to_string().contains("for a time, use @1769860800000"), "{refusal}");
    }

    #[test]
    fn the_lag_is_0_where_an_open_transaction_begins_before_the_log() {
        let plan = planned(Target::To(OffsetSpec::End), 8).unwrap();
        assert_eq!(plan.partitions[0].2, Outcome::Set { offset: 10, lag: 0 });
    }
}
