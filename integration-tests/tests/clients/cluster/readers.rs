//! Groups of third-party clients that read while machines fail. Checks that they get every record, that no partition
//! has two members at the same time, and that committed offsets never decrease.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_integration_tests::{wait::let_pass, wait_until};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Offset, TopicPartitionList};

use crate::cluster::history::PARTITIONS;
use crate::groups::group::Group;
use crate::groups::member::{Client, Member};
use crate::rd;

const WAIT: Duration = Duration::from_secs(90);
/// Time limit for an answer; after that the request is repeated.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How often the committed offsets are checked.
const LOOK: Duration = Duration::from_millis(100);
/// Longer than any fault, so that no member can time out.
const SESSION_MS: u32 = 45_000;
/// The members of the first group.
const MIXED: &[Client] = &[Client::Librdkafka, Client::Confluent, Client::KafkaPython];
/// The members of all other groups: threads of this process, which need few resources.
const ALIKE: &[Client] = &[Client::Librdkafka, Client::Librdkafka];

/// The committed offsets by partition; -1 for none.
type Committed = Arc<Mutex<Vec<i64>>>;

/// Groups that each read a whole topic.
pub struct Readers {
    bootstrap: String,
    topic: String,
    groups: Vec<WatchedGroup>,
    stop: Arc<AtomicBool>,
}

/// A group, with the thread that checks its committed offsets.
struct WatchedGroup {
    group: Group,
    committed: Committed,
    watch: JoinHandle<()>,
}

impl WatchedGroup {
    fn join(
        bootstrap: &str,
        topic: &str,
        name: &str,
        clients: &[Client],
        stop: &Arc<AtomicBool>,
    ) -> WatchedGroup {
        let mut group = Group::new(name, topic, PARTITIONS, "range");
        for client in clients {
            let settings = group.settings(*client).session_ms(SESSION_MS);
            group.join_at(bootstrap, settings);
        }
        let committed = Committed::default();
        let (told, stopping) = (committed.clone(), stop.clone());
        let (servers, name, topic) = (bootstrap.to_owned(), name.to_owned(), topic.to_owned());
        let watch = std::thread::spawn(move || watch(&servers, &name, &topic, &told, &stopping));
        WatchedGroup { group, committed, watch }
    }

    fn committed(&self) -> Vec<i64> {
        assert!(!self.watch.is_finished(), "a committed offset went back");
        self.group.assert_none_failed();
        self.committed.lock().expect("no panic while held").clone()
    }

    /// Whether the committed offset of every partition is higher than `before`.
    fn is_beyond(&self, before: &[i64]) -> bool {
        let now = self.committed();
        !now.is_empty() && now.iter().enumerate().all(|(i, now)| now > before.get(i).unwrap_or(&-1))
    }
}

impl Readers {
    /// Makes groups with these names join. The first has two members with librdkafka and one with kafka-python, the
    /// others have two with librdkafka.
    pub fn join(bootstrap: &str, topic: &str, names: &[String]) -> Readers {
        let stop = Arc::<AtomicBool>::default();
        let join = |(index, name): (usize, &String)| {
            let clients = if index == 0 { MIXED } else { ALIKE };
            WatchedGroup::join(bootstrap, topic, name, clients, &stop)
        };
        let groups: Vec<WatchedGroup> = names.iter().enumerate().map(join).collect();
        // A member that is still looking for the group would not find it while its first broker is paused.
        wait_until(WAIT, "all to have joined", || {
            let mut members = groups.iter().flat_map(|watched| &watched.group.members);
            members.all(|member| !member.owned().is_empty()).then_some(())
        });
        let readers = Readers { bootstrap: bootstrap.to_owned(), topic: topic.to_owned(), groups, stop };
        readers.wait_for_progress();
        readers
    }

    /// Waits until each group has committed new offsets for every partition.
    pub fn wait_for_progress(&self) {
        let before: Vec<_> = self.groups.iter().map(WatchedGroup::committed).collect();
        wait_until(WAIT, "the groups to commit something new of every partition", || {
            let mut groups = self.groups.iter().zip(&before);
            groups.all(|(watched, before)| watched.is_beyond(before)).then_some(())
        });
    }

    /// In each group, replaces the oldest member with librdkafka, so that partitions are reassigned. The member with
    /// kafka-python stays, since a new one gives up if the first broker that it asks is paused.
    #[cfg_attr(not(feature = "containers"), expect(dead_code, reason = "for the faults of containers"))]
    pub fn replace_one_member_each(&mut self) {
        let is_of_librdkafka = |member: &Member| member.settings.client != Client::KafkaPython;
        for WatchedGroup { group, .. } in &mut self.groups {
            let oldest = group.members.iter().position(is_of_librdkafka).expect("two of each group are");
            let settings = group.members[oldest].settings.clone();
            group.close(oldest);
            group.join_at(&self.bootstrap, settings);
        }
        self.wait_for_progress();
    }

    /// Waits until everything has been read and committed, makes the members leave, and checks the results.
    pub fn end(self) {
        let consumer = asking(&self.bootstrap, &self.topic);
        let end = |partition| {
            let asked = || consumer.fetch_watermarks(&self.topic, partition, ANSWER_MAX).ok();
            wait_until(WAIT, "the end of a partition", asked).1
        };
        let ends: Vec<i64> = (0..PARTITIONS).map(end).collect();
        wait_until(WAIT, &format!("the groups to commit {ends:?}"), || {
            self.groups.iter().all(|watched| watched.committed() == ends).then_some(())
        });
        self.groups.iter().for_each(|watched| watched.group.have_all(&ends));
        self.stop.store(true, Ordering::Relaxed);
        for WatchedGroup { mut group, watch, .. } in self.groups {
            watch.join().expect("committed offsets only grow");
            group.close_all();
            group.assert_owners_in_turn();
            group.assert_not_forgotten();
        }
    }
}

/// A client that requests the group's offsets without being a member.
fn asking(bootstrap: &str, group: &str) -> BaseConsumer {
    rd::config_at(bootstrap, &[("group.id", group), ("reconnect.backoff.max.ms", "500")])
        .create()
        .expect("settings that librdkafka knows")
}

/// Repeatedly requests the committed offsets, which must never decrease, whichever broker coordinates the group.
fn watch(bootstrap: &str, group: &str, topic: &str, told: &Committed, stop: &AtomicBool) {
    let mut consumer = asking(bootstrap, group);
    while !stop.load(Ordering::Relaxed) {
        let mut asked = TopicPartitionList::new();
        asked.add_partition_range(topic, 0, PARTITIONS - 1);
        if let Ok(known) = consumer.committed_offsets(asked, ANSWER_MAX) {
            let now: Vec<i64> = known
                .elements()
                .iter()
                .map(|element| match element.offset() {
                    Offset::Offset(offset) => offset,
                    _ => -1,
                })
                .collect();
            let mut before = told.lock().expect("no panic while held");
            let kept = before.iter().zip(&now).all(|(before, now)| now >= before);
            assert!(kept, "{group}: {before:?} was committed, now it is {now:?}");
            *before = now;
        } else {
            // Otherwise it would keep asking a coordinator that is paused.
            consumer = asking(bootstrap, group);
        }
        let_pass(LOOK);
    }
}
