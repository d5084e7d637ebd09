//! Finds the groups that read nothing although their consumers are not at fault: an open transaction blocks them, or none is running.
//! It examines many groups at once, for lists. `ottla group why` has the details of one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{Overdue, counted};
use ottla_client_sdk::{
    Admin, Error, FoundOffset, GroupListing, Isolation, Operation, Position, TopicPartition,
};

use crate::dead_letters::REPLAY_GROUP_PREFIX;
use crate::lag::{self, ConsumedPartition, Lag};
use crate::lookups::{Lookups, PATIENCE};
use crate::omissions;
use crate::times::now_ms;
use crate::units::count_text;

const GROUPS_MAX: usize = 1000;
/// The lag of a group without members counts as growing if one of its unread records is younger than this.
const GROWTH_MS: i64 = 300_000;
/// A transaction that the user cannot examine counts as overdue once its first record is this old.
const HIDDEN_TRANSACTION_MS: i64 = 60_000;

/// Each has the reason, as in `by an open transaction in orders-0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    Blocked(String),
    Stopped(String),
}

/// By group id.
///
/// # Errors
/// Errors that keep brokers from listing transactions.
pub fn of_groups<'a>(
    admin: &'a Admin,
    groups: &'a [GroupListing],
) -> BoxFuture<'a, Result<BTreeMap<String, Halt>, Error>> {
    Box::pin(async move {
        let mut groups: Vec<_> = groups.iter().filter(|it| !it.id.starts_with(REPLAY_GROUP_PREFIX)).collect();
        if groups.len() > GROUPS_MAX {
            omissions::report(format!(
                "only {} of {} groups were checked for being blocked or stopped, beginning with those that have members",
                count_text(GROUPS_MAX as i64),
                count_text(groups.len() as i64)
            ));
            groups.sort_by_key(|it| it.state.as_deref() == Some("Empty"));
            groups.truncate(GROUPS_MAX);
        }
        let mut lookups = Lookups::partial(admin, PATIENCE);
        let listed = lag::of_groups(&mut lookups, &groups).await?;
        let (mut held, mut unread) = (BTreeMap::new(), BTreeSet::new());
        for group in listed.values() {
            for partition in &group.partitions {
                if group.members == 0 && has_unread(partition) {
                    unread.insert(partition.place.clone());
                } else if group.members > 0 && waits_for_transaction(partition) {
                    held.extend(partition.end.map(|stable| (partition.place.clone(), stable)));
                }
            }
        }
        let blocked = overdue(admin, &mut lookups, &held).await?;
        let recent = first_younger_than(&mut lookups, &unread, GROWTH_MS).await?;
        let mut halts = BTreeMap::new();
        for (id, group) in &listed {
            let halt = match group.members {
                0 => stopped(&group.partitions, &recent),
                _ => blocked_in(&group.partitions, &blocked),
            };
            halts.extend(halt.map(|halt| (id.clone(), halt)));
        }
        Ok(halts)
    })
}

fn has_unread(partition: &ConsumedPartition) -> bool {
    partition.unread() > Some(0)
}

/// A group that has committed an offset after the last stable one reads uncommitted records.
fn waits_for_transaction(partition: &ConsumedPartition) -> bool {
    partition.held_back() > Some(0) && partition.is_caught_up() && partition.committed <= partition.end
}

fn stopped(partitions: &[ConsumedPartition], recent: &BTreeMap<TopicPartition, FoundOffset>) -> Option<Halt> {
    let is_growing = |it: &ConsumedPartition| {
        has_unread(it) && recent.get(&it.place).is_some_and(|first| Some(first.offset) < it.log_end)
    };
    let count = Lag::unread(partitions).least().filter(|_| partitions.iter().any(is_growing))?;
    let unread = counted(count_text(count), "unread record");
    Some(Halt::Stopped(format!("with {unread}, and new ones in the last {} min", GROWTH_MS / 60_000)))
}

fn blocked_in(partitions: &[ConsumedPartition], blocked: &BTreeSet<TopicPartition>) -> Option<Halt> {
    let mut waiting = partitions.iter().filter(|it| waits_for_transaction(it) && blocked.contains(&it.place));
    let first = &waiting.next()?.place;
    Some(Halt::Blocked(match waiting.count() {
        0 => format!("by an open transaction in {first}"),
        more => format!("by open transactions in {first} and {more} more"),
    }))
}

/// The partitions among `held` in which a transaction has been open for unusually long. Each comes with its last stable offset.
async fn overdue(
    admin: &Admin,
    lookups: &mut Lookups<'_>,
    held: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeSet<TopicPartition>, Error> {
    if held.is_empty() {
        return Ok(BTreeSet::new());
    }
    // Asking for a partition's producers without the Read permission would be recorded as a denial.
    let topics: BTreeSet<&str> = held.keys().map(|place| place.topic.as_str()).collect();
    let asked = topics.into_iter().map(|topic| readable(admin, topic)).collect();
    let readable: BTreeSet<&str> = lookups.all("topics", asked).await?.into_iter().flatten().collect();
    let (visible, hidden): (Vec<_>, Vec<_>) =
        held.keys().cloned().partition(|place| readable.contains(place.topic.as_str()));

    let mut overdue = BTreeSet::new();
    if !visible.is_empty() {
        let (open, described) =
            tokio::try_join!(admin.open_transactions(&visible), admin.list_transactions(&["Ongoing"]))?;
        for one in &open {
            let known = described.iter().find(|it| it.producer_id == one.producer.id);
            if Overdue::judge(one.producer.id, known, &open, now_ms()).is_some_and(|it| !it.is_hint) {
                overdue.insert(one.place.clone());
            }
        }
    }
    let young = first_younger_than(lookups, &BTreeSet::from_iter(hidden), HIDDEN_TRANSACTION_MS).await?;
    overdue.extend(young.into_iter().filter(|(place, first)| first.offset > held[place]).map(|it| it.0));
    Ok(overdue)
}

async fn readable<'a>(admin: &Admin, topic: &'a str) -> Result<Option<&'a str>, Error> {
    Ok(admin.topic_authorized_operations(topic).await?.contains(&Operation::Read).then_some(topic))
}

/// It is the end of a partition that has no such record.
async fn first_younger_than(
    lookups: &mut Lookups<'_>,
    places: &BTreeSet<TopicPartition>,
    age_ms: i64,
) -> Result<BTreeMap<TopicPartition, FoundOffset>, Error> {
    let leaders = lookups.leaders(places).await?;
    lookups.offsets(&leaders, Position::Timestamp(now_ms() - age_ms), Isolation::Uncommitted).await
}
