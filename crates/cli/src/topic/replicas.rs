//! `ottla topic move` and `ottla topic elect`: placement of replicas, and election of leaders.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Args;
use ottla_client_sdk::{Admin, Election, Partition, Reassignment, Topic, TopicPartition};
use serde::Serialize;
use serde_json::json;

use crate::arguments::{self, Partitions};
use crate::failure::NotFound;
use crate::output::{Column, remark};
use crate::session::Session;

/// Arguments of `topic move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Topics; by default all that are being moved
    topics: Vec<String>,
    /// Brokers to move them to, for example 1,2,5 or 1-5
    #[arg(long, value_name = "BROKERS", value_parser = brokers, conflicts_with = "cancel")]
    to: Option<Partitions>,
    /// New number of replicas of each partition; unchanged by default
    #[arg(short, long, requires = "to", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// Cancels moves in progress
    #[arg(long)]
    cancel: bool,
    /// Only shows what would be moved
    #[arg(short = 'N', long, requires = "to")]
    dry_run: bool,
    /// Does not ask for confirmation
    #[arg(short, long, requires = "cancel")]
    yes: bool,
}

/// Arguments of `topic elect`.
#[derive(Debug, Args)]
pub struct ElectArgs {
    /// Topics; all by default
    topics: Vec<String>,
    /// If no replica in sync is left, elects one that is not: RECORDS THAT IT LACKS ARE LOST
    #[arg(long, requires = "topics")]
    unclean: bool,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A partition to move.
#[derive(Serialize)]
struct Move {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
}

/// Parses a list of broker ids.
///
/// # Errors
/// A text that lists the valid forms.
pub fn brokers(text: &str) -> Result<Partitions, String> {
    arguments::partitions(text)
        .map_err(|_wrong| format!("{text:?} names no brokers: say for example 1,2 or 1-3"))
}

/// Runs `topic move`.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn relocate(args: MoveArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let moves = match &args.to {
        Some(Partitions(brokers)) => {
            if args.topics.is_empty() {
                bail!("say which topics go to brokers {}", Partitions(brokers.clone()));
            }
            let moves = plan_moves(&admin, &args, brokers).await?;
            if !args.dry_run && !moves.is_empty() {
                let places = moves.iter().map(|one| (place(&one.topic, one.partition), one.to.clone()));
                admin.reassign_partitions(&places.collect::<Vec<_>>()).await?;
            }
            moves
        }
        None => {
            let moving = admin.list_reassignments().await?;
            let is_meant = |one: &Reassignment| {
                args.topics.is_empty() || args.topics.iter().any(|topic| **topic == *one.place.topic)
            };
            let moving: Vec<Reassignment> = moving.into_iter().filter(is_meant).collect();
            if args.cancel && !moving.is_empty() {
                if args.topics.is_empty() {
                    session.confirm("cancel all moves in the cluster?", args.yes)?;
                }
                let places: Vec<_> = moving.iter().map(|one| one.place.clone()).collect();
                admin.cancel_reassignments(&places).await?;
                if admin.list_reassignments().await?.iter().any(is_meant) {
                    remark(
                        "some partitions move back first, since too few of their old replicas have all records: `ottla topic move` shows them",
                    );
                }
            }
            moving.iter().map(|one| ongoing_move(one, args.cancel)).collect()
        }
    };
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("from", "FROM"),
        Column::new("to", "TO"),
    ];
    session.out.rows(&columns, &moves, "nothing moves")?;
    if args.to.is_some() && !args.dry_run && !moves.is_empty() {
        session.out.flush()?;
        remark("the partitions move in the background: `ottla topic move` shows the remaining moves");
    }
    Ok(())
}

fn place(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, partition)
}

fn ongoing_move(one: &Reassignment, is_cancelled: bool) -> Move {
    let without =
        |gone: &[i32]| one.replicas.iter().filter(|id| !gone.contains(id)).copied().collect::<Vec<_>>();
    let (from, to) = (without(&one.adding), without(&one.removing));
    let (from, to) = if is_cancelled { (to, from) } else { (from, to) };
    Move { topic: one.place.topic.to_string(), partition: one.place.partition, from, to }
}

async fn plan_moves(admin: &Admin, args: &MoveArgs, brokers: &[i32]) -> Result<Vec<Move>> {
    let cluster = admin.describe_cluster().await?;
    if let Some(absent) = brokers.iter().find(|id| !cluster.brokers.iter().any(|broker| broker.id == **id)) {
        return Err(
            NotFound(format!("there is no broker {absent}: `ottla cluster` shows all brokers")).into()
        );
    }
    let mut now: Vec<(TopicPartition, Vec<i32>)> = Vec::new();
    for name in &args.topics {
        let topic = admin.describe_topic(name).await?;
        let held = |partition: &Partition| (place(name, partition.index), partition.replicas.clone());
        now.extend(topic.partitions.iter().map(held));
    }
    // While a partition is being moved, its replicas include those that will be removed.
    let moving = admin.list_reassignments().await?;
    for (at, held) in &mut now {
        if let Some(moving) = moving.iter().find(|moving| moving.place == *at) {
            held.retain(|id| !moving.removing.contains(id));
        }
    }
    let count = |held: &Vec<i32>| args.replicas.map_or(held.len(), usize::from);
    if let Some((at, held)) = now.iter().find(|(_, held)| count(held) > brokers.len()) {
        bail!("{at} should get {} replicas: name as many brokers, or lower --replicas", count(held));
    }
    let then = place_replicas(now.iter().map(|(_, held)| (held.as_slice(), count(held))), brokers);
    let moves = now.into_iter().zip(then).filter(|((_, from), to)| from != to);
    Ok(moves
        .map(|((at, from), to)| Move { topic: at.topic.to_string(), partition: at.partition, from, to })
        .collect())
}

/// Assigns brokers to the partitions that a topic lacks to have `count`. They get as many replicas as the existing
/// partitions; brokers get equal shares.
///
/// # Errors
/// When there are fewer brokers than replicas.
pub fn place_new_partitions(topic: &Topic, count: i32, brokers: &[i32]) -> Result<Vec<Vec<i32>>> {
    // Partitions that are being moved have more replicas for a while.
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1);
    if replicas > brokers.len() {
        bail!("a partition of {} has {replicas} replicas: name as many brokers", topic.name);
    }
    let new = (topic.partitions_count()..count).map(|_index| (&[][..], replicas));
    Ok(place_replicas(new, brokers))
}

/// Assigns brokers to partitions, the preferred leader first. Each partition is given by its current brokers and its
/// new number of replicas. Brokers get equal shares of replicas and of leaders, with a difference of at most one, and
/// replicas stay where they can.
fn place_replicas<'a>(now: impl Iterator<Item = (&'a [i32], usize)>, brokers: &[i32]) -> Vec<Vec<i32>> {
    let mut held: BTreeMap<i32, usize> = brokers.iter().map(|id| (*id, 0)).collect();
    let mut counts = Vec::new();
    let mut then: Vec<Vec<i32>> = Vec::new();
    for (replicas, count) in now {
        let stay = replicas.iter().filter(|id| brokers.contains(id)).take(count).copied();
        then.push(stay.inspect(|id| *held.get_mut(id).expect("one of them") += 1).collect());
        counts.push(count);
    }
    for (ids, count) in then.iter_mut().zip(counts) {
        while ids.len() < count {
            let free = brokers.iter().filter(|id| !ids.contains(id));
            let Some(next) = free.min_by_key(|id| held[*id]) else { break };
            *held.get_mut(next).expect("one of them") += 1;
            ids.push(*next);
        }
    }
    balance(&mut held, |from, to| {
        let partition = then.iter_mut().find(|ids| ids.contains(&from) && !ids.contains(&to));
        partition.and_then(|ids| ids.iter_mut().find(|id| **id == from)).map(|id| *id = to).is_some()
    });
    let mut led: BTreeMap<i32, usize> = brokers.iter().map(|id| (*id, 0)).collect();
    for first in then.iter().filter_map(|ids| ids.first()) {
        *led.get_mut(first).expect("one of them") += 1;
    }
    balance(&mut led, |from, to| {
        let partition = then.iter_mut().find(|ids| ids.first() == Some(&from) && ids.contains(&to));
        partition
            .map(|ids| {
                let index = ids.iter().position(|id| *id == to).expect("it is there");
                ids.swap(0, index);
            })
            .is_some()
    });
    then
}

/// Calls `shift` to move one from the broker with the most to one with at least two fewer, until that is no longer
/// possible.
fn balance(shares: &mut BTreeMap<i32, usize>, mut shift: impl FnMut(i32, i32) -> bool) {
    loop {
        let mut pairs: Vec<(i32, i32)> = Vec::new();
        for (from, most) in shares.iter() {
            pairs.extend(shares.iter().filter(|(_, few)| **few + 1 < *most).map(|(to, _)| (*from, *to)));
        }
        pairs.sort_by_key(|(from, to)| std::cmp::Reverse(shares[from] - shares[to]));
        let Some((from, to)) = pairs.into_iter().find(|(from, to)| shift(*from, *to)) else { return };
        *shares.get_mut(&from).expect("one of them") -= 1;
        *shares.get_mut(&to).expect("one of them") += 1;
    }
}

/// Runs `topic elect`.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn elect(args: ElectArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let election = if args.unclean { Election::Unclean } else { Election::Preferred };
    if args.unclean {
        let what = format!("lose the records of {} that no remaining replica has?", args.topics.join(", "));
        session.confirm(&what, args.yes)?;
    }
    let mut places = Vec::new();
    for name in &args.topics {
        let topic = admin.describe_topic(name).await?;
        places.extend(topic.partitions.iter().map(|partition| place(name, partition.index)));
    }
    let chosen = (!args.topics.is_empty()).then_some(places.as_slice());
    let mut refused = None;
    let mut elected = 0;
    for (at, outcome) in admin.elect_leaders(election, chosen).await? {
        match outcome {
            Ok(true) => {
                elected += 1;
                let row = json!({"topic": at.topic.as_str(), "partition": at.partition, "result": "elected"});
                session.out.done(&row, &format!("{at}: another replica leads"))?;
            }
            Ok(false) => {}
            Err(error) => refused = refused.or(Some(error)),
        }
    }
    if let Some(error) = refused {
        return Err(error.into());
    }
    if elected == 0 && !session.out.is_json() {
        session.out.line("no election was needed")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(then: &[Vec<i32>], of: impl Fn(&[i32], i32) -> bool, brokers: &[i32]) -> Vec<usize> {
        brokers.iter().map(|id| then.iter().filter(|ids| of(ids, *id)).count()).collect()
    }

    #[test]
    fn brokers_get_equal_shares_and_little_moves() {
        let ring = |index: usize, count: usize, brokers: &[i32]| -> Vec<i32> {
            (0..count).map(|step| brokers[(index + step) % brokers.len()]).collect()
        };
        for (from, to, count) in [
            (&[1, 2, 3][..], &[1, 2, 3, 4][..], 3),
            (&[1, 2, 3, 4], &[2, 3, 4], 2),
            (&[1], &[2, 3], 1),
            (&[1, 2], &[1, 2, 3, 4, 5], 2),
        ] {
            let now: Vec<Vec<i32>> = (0..12).map(|index| ring(index, count, from)).collect();
            let then = place_replicas(now.iter().map(|ids| (ids.as_slice(), count)), to);
            let is_even = |shares: &[usize]| shares.iter().max().unwrap() - shares.iter().min().unwrap() <= 1;
            let held = shares(&then, |ids, id| ids.contains(&id), to);
            let led = shares(&then, |ids, id| ids[0] == id, to);
            assert!(is_even(&held) && is_even(&led), "{from:?} to {to:?}: {held:?} {led:?}");
            for ids in &then {
                let distinct: std::collections::BTreeSet<_> = ids.iter().collect();
                assert_eq!((ids.len(), distinct.len()), (count, count), "{ids:?}");
            }
            let moved: usize = now
                .iter()
                .zip(&then)
                .map(|(now, then)| then.iter().filter(|id| !now.contains(id)).count())
                .sum();
            let share = 12 * count / to.len();
            let gone =
                shares(&now, |ids, id| ids.contains(&id) && !to.contains(&id), from).iter().sum::<usize>();
            let new = to.iter().filter(|id| !from.contains(id)).count();
            // The last one may have to take a detour.
            assert!(moved <= gone.max(new * (share + 1)) + 1, "{from:?} to {to:?}: {moved} moved");
        }
    }

    #[test]
    fn new_partitions_have_as_many_replicas_as_the_others() {
        let mut topic = Topic::default();
        let mut partition = Partition::default();
        for replicas in [vec![1, 2], vec![1, 2, 3]] {
            partition.replicas = replicas;
            topic.partitions.push(partition.clone());
        }
        let new = place_new_partitions(&topic, 5, &[4, 5, 6]).unwrap();
        assert_eq!(new.iter().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2]);
        assert_eq!(shares(&new, |ids, id| ids.contains(&id), &[4, 5, 6]), [2, 2, 2]);
        assert!(place_new_partitions(&topic, 2, &[4, 5]).unwrap().is_empty());
        assert!(
            place_new_partitions(&topic, 5, &[4]).unwrap_err().to_string().contains("name as many brokers")
        );
    }

    #[test]
    fn what_is_even_stays() {
        let now = [vec![1, 2], vec![2, 3], vec![3, 1]];
        assert_eq!(place_replicas(now.iter().map(|ids| (ids.as_slice(), 2)), &[1, 2, 3]), now);
    }
}
