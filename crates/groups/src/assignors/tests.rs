use super::*;

/// A group whose targets carry over from one assignment to the next.
#[derive(Default)]
struct Group {
    members: Vec<(String, Option<String>, BTreeSet<Uuid>, TopicPartitions)>,
    partitions: BTreeMap<Uuid, i32>,
}

fn topic(number: u8) -> Uuid {
    Uuid([number; 16])
}

fn flat(target: &TopicPartitions) -> BTreeSet<(Uuid, i32)> {
    target.iter().flat_map(|(topic, all)| all.iter().map(|partition| (*topic, *partition))).collect()
}

impl Group {
    fn with_topics(counts: &[i32]) -> Self {
        Self { partitions: (0..=u8::MAX).map(topic).zip(counts.iter().copied()).collect(), ..Self::default() }
    }

    fn join(&mut self, id: &str, instance_id: Option<&str>, topics: impl IntoIterator<Item = u8>) {
        let topics = topics.into_iter().map(topic).collect();
        self.members.push((id.to_owned(), instance_id.map(str::to_owned), topics, TopicPartitions::new()));
    }

    /// Checks that each subscribed partition has one owner that subscribes to it, and returns how many were taken from a member.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let members = self.members.iter().map(|(id, instance_id, topics, target)| AssignorMember {
            id,
            instance_id: instance_id.as_deref(),
            topics,
            target,
        });
        let targets = assignor.assign(&members.collect::<Vec<_>>(), &self.partitions);
        let (mut owned, mut subscribed, mut revoked) = (Vec::new(), BTreeSet::new(), 0);
        for ((.., topics, target), new) in self.members.iter_mut().zip(targets) {
            assert!(new.iter().all(|(topic, partitions)| topics.contains(topic) && !partitions.is_empty()));
            revoked += flat(target).difference(&flat(&new)).count();
            owned.extend(flat(&new));
            subscribed.extend(topics.iter().copied());
            *target = new;
        }
        owned.sort_unstable();
        let all = self.partitions.iter().filter(|(topic, _)| subscribed.contains(topic));
        let all: Vec<_> = all.flat_map(|(topic, count)| (0..*count).map(|index| (*topic, index))).collect();
        assert_eq!(owned, all);
        revoked
    }

    fn counts(&self) -> Vec<usize> {
        self.members.iter().map(|(.., target)| flat(target).len()).collect()
    }

    fn of(&self, member: usize, number: u8) -> Vec<i32> {
        self.members[member].3.get(&topic(number)).into_iter().flatten().copied().collect()
    }
}

#[test]
fn range_co_partitions_topics() {
    let mut group = Group::with_topics(&[5, 5, 1]);
    group.join("b", None, 0..4);
    group.join("a", None, 0..4);
    group.assign(Assignor::Range);
    assert_eq!([group.of(1, 0), group.of(1, 1), group.of(1, 2)], [vec![0, 1, 2], vec![0, 1, 2], vec![0]]);
    assert_eq!([group.of(0, 0), group.of(0, 1), group.of(0, 2)], [vec![3, 4], vec![3, 4], vec![]]);
}

#[test]
fn range_keeps_the_partitions_of_a_static_member_with_a_new_id() {
    let mut group = Group::with_topics(&[7]);
    group.join("a", Some("one"), [0]);
    group.join("b", Some("two"), [0]);
    group.join("c", None, [0]);
    group.assign(Assignor::Range);
    group.members[0].0 = "z".to_owned();
    assert_eq!(group.assign(Assignor::Range), 0);
}

#[test]
fn uniform_moves_only_what_a_new_member_gets_and_nothing_when_one_leaves() {
    let mut group = Group::with_topics(&[100, 7, 1, 12]);
    for count in 1..=40 {
        group.join(&count.to_string(), None, 0..4);
        assert_eq!(group.assign(Assignor::Uniform), if count == 1 { 0 } else { 120 / count });
        assert!(group.counts().iter().all(|own| (120 / count..=120_usize.div_ceil(count)).contains(own)));
    }
    while group.members.len() > 1 {
        group.members.swap_remove(0);
        assert_eq!(group.assign(Assignor::Uniform), 0);
    }
}

#[test]
fn uniform_balances_thousands_of_members() {
    let mut group = Group::with_topics(&[1000; 20]);
    group.join("first", None, 0..20);
    group.assign(Assignor::Uniform);
    for member in 1..4000 {
        group.join(&member.to_string(), None, if member % 2 == 0 { 0..20 } else { 0..15 });
    }
    group.assign(Assignor::Uniform);
    // Only single moves are looked for, not chains of them: with two subscriptions counts may differ by two.
    assert!(group.counts().iter().all(|count| (4..=6).contains(count)));
}

#[test]
fn random_changes_leave_uniform_balanced_and_at_rest() {
    for seed in 0..200_u64 {
        let mut state = seed;
        let mut below = |bound: u8| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state.to_be_bytes()[0] % bound
        };
        let mut group = Group::with_topics(&[3, 8, 1, 20]);
        for step in 0..30 {
            match below(6) {
                0 if !group.members.is_empty() => drop(group.members.remove(0)),
                1 => drop(group.partitions.insert(topic(below(5)), below(30).into())),
                2 => drop(group.partitions.remove(&topic(below(5)))),
                3 if !group.members.is_empty() => group.members[0].2 = [topic(below(5))].into(),
                _ => group.join(&step.to_string(), None, (0..5).filter(|_| below(2) == 0)),
            }
            if below(4) == 0 {
                group.assign(Assignor::Range);
            }
            group.assign(Assignor::Uniform);
            let counts = group.counts();
            for ((.., target), more) in group.members.iter().zip(&counts) {
                for ((_, _, topics, _), fewer) in group.members.iter().zip(&counts) {
                    let could_take = target.keys().any(|topic| topics.contains(topic));
                    assert!(!could_take || fewer + 1 >= *more, "seed {seed}: {counts:?}");
                }
            }
            assert_eq!(group.assign(Assignor::Uniform), 0, "seed {seed}");
        }
    }
}
