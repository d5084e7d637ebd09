use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const MIB: i64 = 1 << 20;

/// Online brokers from 1 on, one for each letter, which is its rack; `-` is none.
fn brokers(racks: &str) -> Vec<Broker> {
    let broker =
        |(id, rack)| Broker { id, rack: (rack != '-').then(|| String::from(rack)), role: Role::Online };
    (1..).zip(racks.chars()).map(broker).collect()
}

fn partition(replicas: &[i32], bytes: i64) -> Partition {
    Partition { topic: 0, replicas: replicas.to_vec(), bytes, is_movable: true }
}

/// Empty partitions, each on the next brokers of the first `brokers`.
fn ring(partitions: i32, replicas: i32, brokers: i32) -> Vec<Partition> {
    let of = |index: i32| (0..replicas).map(|step| (index + step) % brokers + 1).collect::<Vec<_>>();
    (0..partitions).map(|index| partition(&of(index), 0)).collect()
}

/// The partitions after their plan.
fn carried_out(brokers: &[Broker], partitions: &[Partition]) -> Vec<Partition> {
    let plan = plan(brokers, partitions).expect("enough brokers");
    partitions
        .iter()
        .zip(plan.replicas)
        .map(|(one, replicas)| Partition { replicas, ..one.clone() })
        .collect()
}

fn lists(partitions: &[Partition]) -> Vec<Vec<i32>> {
    partitions.iter().map(|one| one.replicas.clone()).collect()
}

fn copies(before: &[Partition], after: &[Partition]) -> i64 {
    let new = |(before, after): (&Partition, &Partition)| {
        after.replicas.iter().filter(|id| !before.replicas.contains(id)).count() as i64
    };
    before.iter().zip(after).map(new).sum()
}

fn sums(brokers: &[Broker], partitions: &[Partition], of: impl Fn(&Partition, i32) -> i64) -> Vec<i64> {
    let online = brokers.iter().filter(|broker| broker.role == Role::Online);
    online.map(|broker| partitions.iter().map(|one| of(one, broker.id)).sum()).collect()
}

fn holds(partition: &Partition, id: i32) -> i64 {
    partition.replicas.contains(&id).into()
}

fn leads(partition: &Partition, id: i32) -> i64 {
    (partition.replicas[0] == id).into()
}

fn stores(partition: &Partition, id: i32) -> i64 {
    holds(partition, id) * partition.bytes
}

fn spread(sums: &[i64]) -> i64 {
    sums.iter().max().unwrap_or(&0) - sums.iter().min().unwrap_or(&0)
}

fn span(brokers: &[Broker], replicas: &[i32]) -> usize {
    replicas.iter().map(|id| &brokers[*id as usize - 1].rack).collect::<BTreeSet<_>>().len()
}

/// The fewest copies after which the numbers differ by at most one: what brokers have above their shares.
fn lower_bound(held: &[i64]) -> i64 {
    let (mut falling, total, count) = (held.to_vec(), held.iter().sum::<i64>(), held.len() as i64);
    falling.sort_by_key(|held| Reverse(*held));
    (0..)
        .zip(falling)
        .map(|(rank, held)| (held - total / count - i64::from(rank < total % count)).max(0))
        .sum()
}

/// Partitions anywhere on these brokers, though more often on the first.
fn partitions_on(
    brokers: usize,
    replicas: impl Strategy<Value = usize>,
    bytes: impl Strategy<Value = i64>,
    most: usize,
) -> impl Strategy<Value = Vec<Partition>> {
    let one = (0..3usize, replicas, vec(0..100usize, brokers), bytes).prop_map(
        move |(topic, count, lots, bytes)| {
            let mut ids: Vec<i32> = (1..=brokers as i32).collect();
            ids.sort_by_key(|id| lots[*id as usize - 1] * *id as usize);
            ids.truncate(count);
            Partition { topic, replicas: ids, bytes, is_movable: true }
        },
    );
    vec(one, 0..most)
}

/// Racks of any size, offline brokers, partitions of any size, and some that cannot move.
fn any_cluster() -> impl Strategy<Value = (Vec<Broker>, Vec<Partition>)> {
    let racks = (1..5usize, 1..9usize).prop_flat_map(|(racks, count)| vec((0..racks, 0..8), count));
    racks.prop_flat_map(|racks| {
        let mut all = brokers(&racks.iter().map(|(rack, _)| ['-', 'a', 'b', 'c'][*rack]).collect::<String>());
        all.iter_mut()
            .zip(&racks)
            .filter(|(_, (_, lot))| *lot == 0)
            .for_each(|(one, _)| one.role = Role::Offline);
        let bytes = prop_oneof![Just(0), 0..100 * MIB, 0..4000 * MIB];
        let partitions = prop_oneof![
            partitions_on(all.len(), 1..5usize, bytes, 60).boxed(),
            partitions_on(all.len(), 1..5usize, 90 * MIB..100 * MIB, 60).boxed(),
        ];
        let partitions = (partitions, 0..4usize).prop_map(|(mut partitions, stuck)| {
            partitions.iter_mut().take(stuck).for_each(|one| one.is_movable = false);
            partitions
        });
        (Just(all), partitions)
    })
}

/// What holds for every plan.
fn check(brokers: &[Broker], before: &[Partition], after: &[Partition]) {
    let role = |id: &i32| brokers[*id as usize - 1].role;
    for (before, after) in before.iter().zip(after) {
        let (from, to) = (&before.replicas, &after.replicas);
        assert_eq!((to.len(), to.iter().collect::<BTreeSet<_>>().len()), (from.len(), from.len()), "{to:?}");
        assert!(before.is_movable || from == to, "{from:?} cannot move to {to:?}");
        assert!(to.iter().all(|id| from.contains(id) || role(id) == Role::Online), "{from:?} to {to:?}");
        assert!(from.iter().all(|id| to.contains(id) || role(id) != Role::Offline), "{from:?} to {to:?}");
        assert!(from[0] == to[0] || role(&to[0]) == Role::Online, "{from:?} to {to:?}");
    }
    assert_eq!(lists(&carried_out(brokers, before)), lists(after), "the same plan every time");
    assert_eq!(lists(&carried_out(brokers, after)), lists(after), "nothing is left to do");
}

proptest! {
    #[test]
    fn a_plan_spans_all_racks_it_can_and_leaves_nothing_to_do((brokers, before) in any_cluster()) {
        let after = carried_out(&brokers, &before);
        check(&brokers, &before, &after);
        let online: Vec<i32> = brokers.iter().filter(|one| one.role == Role::Online).map(|one| one.id).collect();
        for (before, after) in before.iter().zip(&after).filter(|(before, _)| before.is_movable) {
            let kept: Vec<i32> = before.replicas.iter().copied().filter(|id| !online.contains(id)).collect();
            let free = before.replicas.len() - kept.len();
            let most = span(&brokers, &[&kept[..], &online].concat()).min(span(&brokers, &kept) + free);
            prop_assert_eq!(span(&brokers, &after.replicas), most);
        }
    }

    #[test]
    fn draining_moves_the_replicas_of_that_broker_and_no_others((mut brokers, before) in any_cluster()) {
        brokers[0].role = Role::Draining;
        let online: Vec<i32> = brokers.iter().filter(|one| one.role == Role::Online).map(|one| one.id).collect();
        let must_move = |one: &Partition| one.is_movable && one.replicas.contains(&1);
        let has_no_room = |one: &Partition| must_move(one) && online.iter().all(|id| one.replicas.contains(id));
        if let Err(TooFewBrokers(index)) = plan(&brokers, &before) {
            prop_assert!(has_no_room(&before[index]));
            return Ok(());
        }
        let after = carried_out(&brokers, &before);
        check(&brokers, &before, &after);
        prop_assert_eq!(copies(&before, &after), before.iter().filter(|one| must_move(one)).count() as i64);
        for (before, after) in before.iter().zip(&after) {
            if must_move(before) {
                let kept: Vec<i32> = before.replicas.iter().copied().filter(|id| *id != 1).collect();
                let most = span(&brokers, &[&kept[..], &online].concat()).min(span(&brokers, &kept) + 1);
                prop_assert!(!after.replicas.contains(&1));
                prop_assert_eq!(span(&brokers, &after.replicas), most);
            } else {
                prop_assert_eq!(&before.replicas, &after.replicas);
            }
        }
    }

    #[test]
    fn without_racks_all_is_even_after_the_fewest_copies(
        (before, old) in (1..7usize, 1..4usize, prop_oneof![Just(0), Just(50 * MIB)])
            .prop_flat_map(|(old, replicas, bytes)| (partitions_on(old, Just(replicas), Just(bytes), 120), Just(old))),
        new in 0..4usize,
    ) {
        let brokers = brokers(&"-".repeat(old + new));
        let after = carried_out(&brokers, &before);
        prop_assert!(spread(&sums(&brokers, &after, holds)) <= 1);
        prop_assert!(spread(&sums(&brokers, &after, leads)) <= 1);
        prop_assert_eq!(copies(&before, &after), lower_bound(&sums(&brokers, &before, holds)));
    }

    #[test]
    fn no_assignment_with_as_many_racks_is_more_even(racks in "[abc]{5}", before in partitions_on(5, 1..4usize, Just(0), 9)) {
        let brokers = brokers(&racks);
        let all: Vec<i32> = (1..=5).collect();
        let sets: Vec<Vec<i32>> =
            (0..32).map(|bits| all.iter().copied().filter(|id| bits >> (id - 1) & 1 == 1).collect()).collect();
        let mut possible = BTreeSet::from([vec![0; 5]]);
        for count in before.iter().map(|one| one.replicas.len()) {
            let fits = |set: &&Vec<i32>| set.len() == count && span(&brokers, set) == count.min(span(&brokers, &all));
            let with = |held: &Vec<i64>, set: &Vec<i32>| {
                held.iter().zip(&all).map(|(held, id)| held + i64::from(set.contains(id))).collect()
            };
            possible = sets.iter().filter(fits).flat_map(|set| possible.iter().map(|held| with(held, set))).collect();
        }
        let squares = |held: &Vec<i64>| held.iter().map(|held| held * held).sum::<i64>();
        let held = sums(&brokers, &carried_out(&brokers, &before), holds);
        prop_assert_eq!(Some(squares(&held)), possible.iter().map(squares).min());
    }
}

#[test]
fn a_balanced_cluster_stays() {
    let mut even = ring(30, 3, 6);
    even.iter_mut().zip(0..).for_each(|(one, index)| one.bytes = (100 + index % 7) * MIB);
    assert_eq!(lists(&carried_out(&brokers("abcabc"), &even)), lists(&even));
}

#[test]
fn racks_of_unequal_size_are_evened_out_each_by_itself() {
    let (brokers, before) = (brokers("abcaab"), ring(60, 3, 3));
    let after = carried_out(&brokers, &before);
    assert_eq!(sums(&brokers, &after, holds), [20, 30, 60, 20, 20, 30]);
    assert_eq!(sums(&brokers, &after, leads), [10; 6]);
    assert_eq!(copies(&before, &after), 70);
    let plan = plan(&brokers, &before).unwrap();
    assert!(!plan.are_replicas_even && plan.are_leaders_even);
}

#[test]
fn a_new_rack_takes_one_replica_of_each_partition() {
    let (brokers, before) = (brokers("ababcc"), ring(24, 3, 4));
    let after = carried_out(&brokers, &before);
    assert_eq!((sums(&brokers, &after, holds), copies(&before, &after)), (vec![12; 6], 24));
}

#[test]
fn leaders_are_evened_out_by_reordering_and_only_then_by_copying() {
    let three = brokers("---");
    let before = vec![partition(&[1, 2, 3], MIB); 9];
    let after = carried_out(&three, &before);
    assert_eq!((sums(&three, &after, leads), copies(&before, &after)), (vec![3; 3], 0));
    assert_eq!(after.iter().filter(|one| one.replicas == [1, 2, 3]).count(), 3);

    let before = [vec![partition(&[1], MIB); 6], vec![partition(&[2, 3], MIB); 6]].concat();
    let after = carried_out(&three, &before);
    assert_eq!((sums(&three, &after, leads), sums(&three, &after, holds)), (vec![4; 3], vec![6; 3]));
    assert_eq!(copies(&before, &after), 4);
}

#[test]
fn large_replicas_are_swapped_for_small_ones() {
    let two = brokers("--");
    let before = [vec![partition(&[1], 1000 * MIB); 4], vec![partition(&[2], 10 * MIB); 4]].concat();
    let after = carried_out(&two, &before);
    assert_eq!((sums(&two, &after, stores), copies(&before, &after)), (vec![2020 * MIB; 2], 4));

    let lopsided = [partition(&[1], 1000 * MIB), partition(&[2], 10 * MIB)];
    let plan = plan(&two, &lopsided).unwrap();
    assert_eq!((plan.replicas, plan.are_bytes_even), (lists(&lopsided), false));
}

#[test]
fn new_brokers_get_their_share_of_bytes_and_of_each_topic_at_no_cost() {
    let five = brokers("-----");
    for sizes in [[0, 0, 0, 0], [0, 10, 300, 2000]] {
        let mut before = ring(80, 3, 3);
        for (index, one) in before.iter_mut().enumerate() {
            (one.topic, one.bytes) = (index / 20, sizes[index / 20] * MIB);
        }
        let after = carried_out(&five, &before);
        assert_eq!(copies(&before, &after), 96);
        assert!(plan(&five, &before).unwrap().are_bytes_even, "{:?}", sums(&five, &after, stores));
        for topic in after.chunks(20) {
            let (held, led) = (sums(&five, topic, holds), sums(&five, topic, leads));
            assert!(spread(&held) <= 2 && spread(&led) <= 2, "{sizes:?}: {held:?} {led:?}");
        }
    }
}

#[test]
fn draining_the_last_broker_of_a_rack_is_told() {
    let mut brokers = brokers("abca");
    brokers[2].role = Role::Draining;
    assert_eq!(plan(&brokers, &ring(6, 3, 3)).unwrap().lose_racks, 6);
    brokers[3].role = Role::Offline;
    assert_eq!(plan(&brokers, &ring(1, 3, 3)), Err(TooFewBrokers(0)));
}

#[test]
fn ten_thousand_partitions_are_planned() {
    let (brokers, mut before) = (brokers("abcabcabc"), ring(10_000, 3, 6));
    for (index, one) in before.iter_mut().enumerate() {
        (one.topic, one.bytes) =
            (index / 50, if index % 6 == 0 { 500 * MIB } else { (index % 97) as i64 * MIB });
    }
    let plan = plan(&brokers, &before).unwrap();
    assert!(plan.are_replicas_even && plan.are_leaders_even && plan.are_bytes_even);
    let mut held = BTreeMap::new();
    plan.replicas.iter().flatten().for_each(|id| *held.entry(*id).or_insert(0) += 1);
    assert!(held.len() == 9 && held.values().all(|held| (3333..=3334).contains(held)), "{held:?}");
}
