//! The assignor `simple`. Topics with the same subscribers form a pool. In a pool, each partition has as few members as it takes to give
//! every member one, the members' counts differ by at most one, and members keep what they have where that allows it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::wire::Str;

use super::{Partition, Topics};

/// The names that a member subscribes to, and its present target.
pub(super) type Subscriber<'a> = (&'a BTreeSet<Str>, &'a BTreeSet<Partition>);

/// The targets, in the order of the members.
pub(super) fn assign(members: &[Subscriber<'_>], topics: &Topics) -> Vec<BTreeSet<Partition>> {
    let mut pools = BTreeMap::<Vec<usize>, Vec<Partition>>::new();
    for (id, (name, indexes)) in topics {
        let subscribers: Vec<_> = (0..members.len()).filter(|at| members[*at].0.contains(name)).collect();
        if !subscribers.is_empty() && !indexes.is_empty() {
            pools.entry(subscribers).or_default().extend(indexes.iter().map(|index| (*id, *index)));
        }
    }
    let mut targets = vec![BTreeSet::new(); members.len()];
    for (subscribers, partitions) in &pools {
        assign_pool(members, subscribers, partitions, &mut targets);
    }
    targets
}

fn assign_pool(
    members: &[Subscriber<'_>],
    subscribers: &[usize],
    partitions: &[Partition],
    targets: &mut [BTreeSet<Partition>],
) {
    let sharing = subscribers.len().div_ceil(partitions.len());
    let places = sharing * partitions.len();
    let (least, mut spare) = (places / subscribers.len(), places % subscribers.len());
    let mut free: BTreeMap<Partition, usize> =
        partitions.iter().map(|partition| (*partition, sharing)).collect();
    let mut counts = vec![0; members.len()];

    // All keep their share before some keep one more.
    for quota in [least, least + 1] {
        for &at in subscribers {
            for partition in members[at].1.range(partitions[0]..=partitions[partitions.len() - 1]) {
                if counts[at] == quota || (counts[at] == least && spare == 0) {
                    break;
                }
                if let Some(left) = free.get_mut(partition).filter(|left| **left > 0)
                    && targets[at].insert(*partition)
                {
                    *left -= 1;
                    spare -= usize::from(counts[at] == least);
                    counts[at] += 1;
                }
            }
        }
    }

    // Among equals in this pool, the member with the least in all pools comes first.
    let mut by_load: BTreeSet<_> =
        subscribers.iter().map(|&at| (counts[at], targets[at].len(), at)).collect();
    for (partition, left) in free {
        for _ in 0..left {
            let next = by_load.iter().find(|(_, _, at)| !targets[*at].contains(&partition));
            let Some(&(count, total, at)) = next.filter(|(count, ..)| *count <= least) else { break };
            by_load.remove(&(count, total, at));
            by_load.insert((count + 1, total + 1, at));
            targets[at].insert(partition);
        }
    }
}
