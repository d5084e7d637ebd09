//! Placement of a topic's replicas on given brokers.

use std::collections::BTreeMap;

use ottla_client_sdk::Topic;

use crate::error::PlanError;

/// Assigns brokers to the partitions that a topic lacks to have `count`. They get as many replicas as the existing
/// partitions; brokers get equal shares.
///
/// # Errors
/// When there are fewer brokers than replicas.
pub fn place_new_partitions(topic: &Topic, count: i32, brokers: &[i32]) -> Result<Vec<Vec<i32>>, PlanError> {
    // Partitions that are being moved have more replicas for a while.
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1);
    if replicas > brokers.len() {
        return Err(PlanError::Invalid(format!(
            "a partition of {} has {replicas} replicas: specify at least that many brokers",
            topic.name
        )));
    }
    let new = (topic.partitions_count()..count).map(|_index| (&[][..], replicas));
    Ok(place_replicas(new, brokers))
}

/// Assigns brokers to partitions, the preferred leader first. Each partition is given by its current brokers and its
/// new number of replicas. Brokers get equal shares of replicas and of leaders, with a difference of at most one, and
/// replicas stay where they can.
pub fn place_replicas<'a>(now: impl Iterator<Item = (&'a [i32], usize)>, brokers: &[i32]) -> Vec<Vec<i32>> {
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

#[cfg(test)]
mod tests {
    use ottla_client_sdk::Partition;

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
            place_new_partitions(&topic, 5, &[4])
                .unwrap_err()
                .to_string()
                .contains("at least that many brokers")
        );
    }

    #[test]
    fn what_is_even_stays() {
        let now = [vec![1, 2], vec![2, 3], vec![3, 1]];
        assert_eq!(place_replicas(now.iter().map(|ids| (ids.as_slice(), 2)), &[1, 2, 3]), now);
    }
}
