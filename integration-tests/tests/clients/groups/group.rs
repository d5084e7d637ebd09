//! A group of members under test, and the checks of its history.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, wait_until};

use super::member::{Client, EventKind, Member, Revocations, Settings};

/// Time limit for a rebalance. A killed member is only removed after its session timeout.
const SETTLED_MAX: Duration = Duration::from_secs(60);
const CONSUMED_MAX: Duration = Duration::from_secs(60);
/// Time within which all members learn that their coordinator does not know them.
const FORGOTTEN_S_MAX: f64 = 10.0;

/// The members of a group that reads one topic, including former ones.
pub struct Group {
    pub name: String,
    pub topic: String,
    pub partitions: i32,
    pub strategy: String,
    pub members: Vec<Member>,
    gone: Vec<Member>,
}

impl Group {
    pub fn new(name: &str, topic: &str, partitions: i32, strategy: &str) -> Group {
        Group {
            name: name.to_owned(),
            topic: topic.to_owned(),
            partitions,
            strategy: strategy.to_owned(),
            members: Vec::new(),
            gone: Vec::new(),
        }
    }

    /// The settings for a member of this group.
    pub fn settings(&self, client: Client) -> Settings {
        Settings::new(client, &self.topic, &self.name, &self.strategy)
    }

    pub fn join(&mut self, broker: &Broker, client: Client) {
        let settings = self.settings(client);
        self.join_as(broker, settings);
    }

    pub fn join_as(&mut self, broker: &Broker, settings: Settings) {
        self.join_at(&broker.bootstrap(), settings);
    }

    pub fn join_at(&mut self, bootstrap: &str, settings: Settings) {
        self.members.push(Member::start(bootstrap, settings));
    }

    /// Makes one member leave.
    pub fn close(&mut self, index: usize) {
        self.members[index].close();
        self.gone.push(self.members.remove(index));
    }

    /// Kills one member with `kill -9`.
    pub fn kill(&mut self, index: usize) {
        self.members[index].kill();
        self.gone.push(self.members.remove(index));
    }

    /// Waits for a member to give up, removes it, and returns its reason.
    pub fn give_up(&mut self, index: usize) -> String {
        let member = &mut self.members[index];
        let text = wait_until(SETTLED_MAX, "a member that gives up", || member.failed());
        wait_until(SETTLED_MAX, "its end", || member.ended().then_some(()));
        self.gone.push(self.members.remove(index));
        text
    }

    /// Makes all members leave.
    pub fn close_all(&mut self) {
        self.members.iter_mut().for_each(Member::ask_to_close);
        while !self.members.is_empty() {
            let mut member = self.members.remove(0);
            member.close();
            self.gone.push(member);
        }
    }

    /// Waits until the broker reports the group as stable with all members, and these have the numbers of partitions in
    /// `sizes`, with one owner for each partition.
    pub fn wait_until_stable(&self, broker: &Broker, sizes: &[usize]) {
        let mut connection = Connection::open(broker.address());
        let what = format!("{} with {sizes:?} partitions", self.name);
        wait_until(SETTLED_MAX, &what, || {
            self.assert_none_failed();
            let owned: Vec<_> = self.members.iter().map(Member::owned).collect();
            let mut found: Vec<_> = owned.iter().map(BTreeSet::len).collect();
            found.sort_unstable();
            let mut all: Vec<i32> = owned.into_iter().flatten().collect();
            all.sort_unstable();
            if found != sizes || !all.into_iter().eq(0..self.partitions) {
                return None;
            }
            (connection.stable_members(&self.name)? == sizes.len()).then_some(())
        });
    }

    /// Waits until exactly these offsets are committed.
    pub fn commits(&self, broker: &Broker, ends: &[i64]) {
        let mut connection = Connection::open(broker.address());
        wait_until(CONSUMED_MAX, &format!("{} to commit {ends:?}", self.name), || {
            self.assert_none_failed();
            let committed = connection.committed(&self.name, &self.topic, self.partitions);
            (committed.as_deref() == Ok(ends)).then_some(())
        });
    }

    /// Waits until the members have received and committed every record up to these ends.
    pub fn consume(&self, broker: &Broker, ends: &[i64]) {
        self.commits(broker, ends);
        self.have_all(ends);
    }

    /// Waits until the members have reported every record up to these ends.
    pub fn have_all(&self, ends: &[i64]) {
        wait_until(CONSUMED_MAX, &format!("{}'s members to tell of all", self.name), || {
            ends.iter().zip(0..).all(|(end, partition)| self.gap(partition, *end).is_none()).then_some(())
        });
    }

    /// The records that members received, as sorted ranges of partition, first and last offset.
    pub fn got(&self) -> Vec<(i32, i64, i64)> {
        let events = self.everybody().flat_map(|member| member.event_log.read());
        let mut spans: Vec<_> = events
            .filter_map(|event| match event.kind {
                EventKind::Got(spans) => Some(spans),
                _ => None,
            })
            .flatten()
            .collect();
        spans.sort_unstable();
        spans
    }

    /// The first offset below `end` that no member received.
    fn gap(&self, partition: i32, end: i64) -> Option<i64> {
        let mut next = 0;
        for (_, first, last) in self.got().into_iter().filter(|span| span.0 == partition) {
            if first > next {
                break;
            }
            next = next.max(last + 1);
        }
        (next < end).then_some(next)
    }

    /// Number of records that were received more than once.
    pub fn doubled(&self) -> i64 {
        let spans = self.got();
        let total: i64 = spans.iter().map(|(_, first, last)| last - first + 1).sum();
        let distinct: BTreeSet<_> = spans
            .iter()
            .flat_map(|(partition, first, last)| (*first..=*last).map(move |offset| (partition, offset)))
            .collect();
        total - i64::try_from(distinct.len()).expect("a small count")
    }

    /// Checks that no partition ever had two members at the same time, which is stricter than once per generation, and
    /// that no member timed out.
    pub fn assert_single_owners(&self) {
        for member in self.everybody() {
            if let Some(partitions) = member.lost() {
                panic!("{:?} of {} lost {partitions:?}", member.settings.client, self.name);
            }
        }
        self.assert_in_turn(Revocations::InTime);
    }

    /// The same check for tests in which members may be disconnected long enough to lose their partitions.
    pub fn assert_owners_in_turn(&self) {
        self.assert_in_turn(Revocations::MaybeLate);
    }

    fn assert_in_turn(&self, revocations: Revocations) {
        let mut spans: BTreeMap<i32, Vec<(f64, f64)>> = BTreeMap::new();
        for member in self.everybody() {
            for (partition, begin, end) in member.ownerships(revocations) {
                spans.entry(partition).or_default().push((begin, end));
            }
        }
        assert!(spans.keys().copied().eq(0..self.partitions), "every partition had an owner");
        for (partition, mut owners) in spans {
            owners.retain(|(begin, end)| begin < end);
            owners.sort_by(|a, b| a.0.total_cmp(&b.0));
            for pair in owners.windows(2) {
                assert!(pair[0].1 <= pair[1].0, "{}-{partition} had two owners: {owners:?}", self.name);
            }
        }
    }

    /// Checks that no coordinator has forgotten a group that it took over: in that case all members lose their
    /// partitions at nearly the same time, although they were connected. A single member may lose them: a coordinator
    /// that was paused and has not noticed its replacement still has an older generation.
    pub fn assert_not_forgotten(&self) {
        let lost_at = |(index, member): (usize, &Member)| {
            member.lost_in_touch().into_iter().map(|at_s| (at_s, index)).collect::<Vec<_>>()
        };
        let mut lost: Vec<(f64, usize)> = self.everybody().enumerate().flat_map(lost_at).collect();
        lost.sort_by(|one, other| one.0.total_cmp(&other.0));
        for pair in lost.windows(2) {
            let is_one = pair[0].1 == pair[1].1 || pair[1].0 - pair[0].0 > FORGOTTEN_S_MAX;
            assert!(is_one, "the members of {} were forgotten: {lost:?}", self.name);
        }
    }

    fn everybody(&self) -> impl Iterator<Item = &Member> {
        self.gone.iter().chain(&self.members)
    }

    pub fn assert_none_failed(&self) {
        for member in &self.members {
            if let Some(text) = member.failed() {
                panic!("{:?} of {} failed: {text}", member.settings.client, self.name);
            }
        }
    }
}

impl Drop for Group {
    /// If the test fails, prints which members had the partition around the first missing record.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for partition in 0..self.partitions {
            let Some(missing) = self.gap(partition, i64::MAX) else { continue };
            eprintln!("--- {}-{partition}: nobody told of offset {missing}; around it: ---", self.name);
            for member in self.everybody() {
                for event in member.event_log.read() {
                    let EventKind::Got(spans) = event.kind else { continue };
                    let near = |span: &&(i32, i64, i64)| span.0 == partition && (span.1 - missing).abs() < 20;
                    for (_, first, last) in spans.iter().filter(near) {
                        eprintln!("{:.3} {:?}: {first} to {last}", event.at_s, member.settings.client);
                    }
                }
            }
        }
    }
}
