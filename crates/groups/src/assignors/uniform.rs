//! The assignor `uniform`. Members keep what they have, free partitions go to the subscribers with the fewest, and then partitions move
//! until no member has one that a subscriber with at least two fewer could take. With equal subscriptions no balanced assignment moves
//! fewer partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use ottla_protocol::ids::Uuid;

use super::{AssignorMember, TopicPartitions, subscribers};

/// A member's partitions. Those that it has got last are at the end, and are given away first: it has not started to read them.
#[derive(Clone, Default)]
struct Share {
    partitions: BTreeMap<Uuid, Vec<i32>>,
    count: usize,
}

impl Share {
    fn push(&mut self, topic: Uuid, partition: i32) {
        self.partitions.entry(topic).or_default().push(partition);
        self.count += 1;
    }

    fn pop(&mut self, topic: Uuid) -> i32 {
        let partitions = self.partitions.get_mut(&topic).expect("the topic is one of this share's");
        let partition = partitions.pop().expect("topics without partitions are removed");
        if partitions.is_empty() {
            self.partitions.remove(&topic);
        }
        self.count -= 1;
        partition
    }
}

pub(super) fn assign(
    members: &[AssignorMember<'_>],
    partitions: &BTreeMap<Uuid, i32>,
) -> Vec<TopicPartitions> {
    let mut shares = vec![Share::default(); members.len()];
    let free = keep(members, partitions, &mut shares);
    hand_out(members, free, &mut shares);
    balance(members, &mut shares);
    let target = |share: Share| {
        share
            .partitions
            .into_iter()
            .map(|(topic, partitions)| (topic, BTreeSet::from_iter(partitions)))
            .collect()
    };
    shares.into_iter().map(target).collect()
}

/// Leaves members the partitions that they may still have, and returns for each partition whether it is free.
fn keep(
    members: &[AssignorMember<'_>],
    partitions: &BTreeMap<Uuid, i32>,
    shares: &mut [Share],
) -> BTreeMap<Uuid, Vec<bool>> {
    let mut free: BTreeMap<Uuid, Vec<bool>> =
        partitions.iter().map(|(topic, count)| (*topic, vec![true; (0..*count).len()])).collect();
    for (member, share) in members.iter().zip(shares) {
        for (topic, held) in member.target.iter().filter(|(topic, _)| member.topics.contains(topic)) {
            let Some(free) = free.get_mut(topic) else { continue };
            for &partition in held {
                let is_free = usize::try_from(partition).ok().and_then(|index| free.get_mut(index));
                if is_free.is_some_and(std::mem::take) {
                    share.push(*topic, partition);
                }
            }
        }
    }
    free
}

fn hand_out(members: &[AssignorMember<'_>], mut free: BTreeMap<Uuid, Vec<bool>>, shares: &mut [Share]) {
    free.retain(|_, free| free.contains(&true));
    if free.is_empty() {
        return;
    }
    let mut topics = Vec::from_iter(subscribers(members, 0..members.len()));
    // Topics that leave little choice come first, so that the others can even out the result.
    topics.sort_by_key(|(_, subscribers)| subscribers.len());
    for (topic, subscribers) in topics {
        let Some(free) = free.get(&topic) else { continue };
        let mut takers: BinaryHeap<_> =
            subscribers.into_iter().map(|member| Reverse((shares[member].count, member))).collect();
        for (partition, _) in (0..).zip(free).filter(|(_, is_free)| **is_free) {
            let mut fewest = takers.peek_mut().expect("the topic has a subscriber");
            let Reverse((count, member)) = &mut *fewest;
            shares[*member].push(topic, partition);
            *count += 1;
        }
    }
}

/// Ends because each move lowers the sum of the squares of the counts.
fn balance(members: &[AssignorMember<'_>], shares: &mut [Share]) {
    let mut by_count: BTreeSet<(usize, usize)> = shares.iter().map(|share| share.count).zip(0..).collect();
    let mut subscriptions = Subscriptions::of(members);
    let mut has_moved = true;
    // A member that could give nothing may be able to after others have given.
    while std::mem::take(&mut has_moved) {
        let mut givers = by_count.clone();
        while let Some((count, giver)) = givers.pop_last() {
            let takers = by_count.iter().take_while(|(fewer, _)| fewer + 1 < count).map(|(_, taker)| *taker);
            let Some((taker, topic)) = subscriptions.first_taker(&shares[giver], takers) else { continue };
            for member in [giver, taker] {
                by_count.remove(&(shares[member].count, member));
                givers.remove(&(shares[member].count, member));
            }
            let partition = shares[giver].pop(topic);
            shares[taker].push(topic, partition);
            for member in [giver, taker] {
                by_count.insert((shares[member].count, member));
                givers.insert((shares[member].count, member));
            }
            has_moved = true;
        }
    }
}

/// The distinct subscriptions. Even large groups have few, and a search looks at the topics of each only once.
struct Subscriptions<'a> {
    members: &'a [AssignorMember<'a>],
    /// For each member, the first one with the same subscription.
    first_alike: Vec<usize>,
    /// For each such member, the last search that has looked at its topics.
    seen_in: Vec<u64>,
    search: u64,
}

impl<'a> Subscriptions<'a> {
    fn of(members: &'a [AssignorMember<'a>]) -> Self {
        let mut first = BTreeMap::new();
        let first_alike =
            members.iter().enumerate().map(|(index, member)| *first.entry(member.topics).or_insert(index));
        Self { members, first_alike: first_alike.collect(), seen_in: vec![0; members.len()], search: 0 }
    }

    /// The first of `takers` that subscribes to a topic of `share`, and that topic.
    fn first_taker(&mut self, share: &Share, takers: impl Iterator<Item = usize>) -> Option<(usize, Uuid)> {
        self.search += 1;
        takers
            .filter(|taker| {
                std::mem::replace(&mut self.seen_in[self.first_alike[*taker]], self.search) != self.search
            })
            .find_map(|taker| {
                let topics = self.members[taker].topics;
                Some((taker, *share.partitions.keys().find(|topic| topics.contains(topic))?))
            })
    }
}
