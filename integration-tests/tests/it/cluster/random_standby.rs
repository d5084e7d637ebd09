//! Random changes and faults on a primary and its standby. After each step, every topic is equal on both sides or named by `ottla health`,
//! and those that the step has not harmed are equal. The same holds for ACLs and users, and a running
//! consumer group skips no record. `OTTLA_SEED` repeats the steps of one seed.

mod access;
mod consumers;

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Resource, Topic};
use ottla_integration_tests::cli::{
    Mirror, TIMEOUT, rows, run, said, said_with, standby_health, standby_problems, text,
};
use ottla_integration_tests::random::Rng;
use ottla_integration_tests::{Cluster, sdk, wait_until, work_directory};
use ottla_test_support::by_tier;
use serde_json::Value;
use tempfile::TempDir;

use self::consumers::Consumers;
use super::restored::copy;

const PRIMARY: usize = 0;
const STANDBY: usize = 1;
/// These have one replica. The topic `steady` has three, and no step harms it.
const NAMES: [&str; 3] = ["plain", "compacted", "transactional"];

#[derive(Clone, Copy, Debug)]
enum Step {
    Delete(usize),
    Recreate(usize),
    Grow(usize),
    Reconfigure(usize),
    TakeOffline(usize),
    LoseTail(usize),
    ChangeAcls(usize),
    ChangeUsers(usize),
    WipePrimary,
    KillMirror,
    FailOverAndBack,
}

struct World {
    /// First, so that it ends before the clusters.
    mirror: Option<Mirror>,
    consumers: Consumers,
    sides: [Cluster; 2],
    rng: Rng,
    saved: TempDir,
    /// The topics that may differ until they are repaired.
    harmed: BTreeSet<&'static str>,
    written: usize,
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn is_online(topic: &Topic) -> bool {
    topic.partitions.iter().all(|partition| partition.leader.is_some())
}

impl World {
    fn new(seed: u64) -> Self {
        let sides = ["MkU3OEVBNTcwNTJENDM2Qg", "c3RhbmRieS1jbHVzdGVyMg"].map(|id| {
            Cluster::combined(&[
                ("ottla.cluster.id", id),
                ("offsets.topic.num.partitions", "1"),
                ("transaction.state.log.num.partitions", "1"),
                ("group.initial.rebalance.delay.ms", "0"),
                ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
                ("super.users", "User:ANONYMOUS"),
            ])
        });
        let saved = tempfile::tempdir_in(work_directory()).expect("a directory");
        let mut world = Self {
            mirror: None,
            consumers: Consumers::default(),
            sides,
            rng: Rng(seed),
            saved,
            harmed: BTreeSet::new(),
            written: 0,
        };
        world.ottla(PRIMARY, "topic create steady --partitions 2 --replicas 3");
        NAMES.iter().for_each(|name| world.create(PRIMARY, name));
        // The group gets an offset in both partitions.
        said_with(
            &world.address(PRIMARY),
            &words("produce steady --json"),
            br#"{"partition": 1, "value": "0"}"#,
        );
        world.grant_access();
        world.consumers.start(&world.sides[PRIMARY]);
        world.start_mirror(&[]);
        world
    }

    fn ottla(&self, side: usize, line: &str) {
        said(&self.address(side), &words(line));
    }

    /// Of the nodes that run.
    fn address(&self, side: usize) -> String {
        let running = self.sides[side].brokers.iter().filter(|node| node.is_started());
        running.map(|node| node.address()).collect::<Vec<_>>().join(",")
    }

    fn start_mirror(&mut self, options: &[&str]) {
        self.mirror = None;
        self.mirror = Some(Mirror::start(&self.sides[PRIMARY], &self.sides[STANDBY], options));
    }

    fn topics(&self, side: usize) -> BTreeMap<String, Topic> {
        let all = sdk::run(async { sdk::client(&self.address(side)).await.admin().list_topics().await });
        all.expect("topics")
            .into_iter()
            .filter(|it| !it.is_internal)
            .map(|it| (it.name.to_string(), it))
            .collect()
    }

    fn retention(&self, side: usize, name: &str) -> Option<String> {
        let topic = Resource::Topic(name.to_owned());
        let settings =
            sdk::run(async { sdk::client(&self.address(side)).await.admin().describe_configs(&topic).await });
        settings.ok()?.into_iter().find(|it| it.key == "retention.ms")?.value
    }

    fn records(&self, side: usize, name: &str) -> Option<BTreeSet<String>> {
        let output = run(&self.address(side), &["consume", name, "--output", "json"]);
        output.status.success().then(|| text(&output.stdout).lines().map(str::to_owned).collect())
    }

    fn create(&mut self, side: usize, name: &str) {
        let (count, policy) = (1 + self.rng.below(2), if name == "compacted" { "compact" } else { "delete" });
        self.ottla(
            side,
            &format!(
                "topic create {name} --partitions {count} --replicas 1 --config cleanup.policy={policy}"
            ),
        );
        self.write(side, name);
    }

    /// The first record goes to partition 0. All keys differ, so that compaction keeps both sides equal.
    fn write(&mut self, side: usize, name: &str) {
        let mut lines = String::new();
        for index in 0..=self.rng.below(4) {
            self.written += 1;
            let partition = if index == 0 { r#""partition": 0, "# } else { "" };
            lines += &format!("{{{partition}\"key\": \"{0}\", \"value\": \"{0}\"}}\n", self.written);
        }
        let option = if name == "transactional" { " --transaction" } else { "" };
        said_with(&self.address(side), &words(&format!("produce {name} --json{option}")), lines.as_bytes());
    }

    /// Writes to every topic that takes records, and waits for the invariant.
    fn check(&mut self) {
        for (name, _) in self.topics(PRIMARY).iter().filter(|(_, topic)| is_online(topic)) {
            self.write(PRIMARY, name);
        }
        for name in NAMES.into_iter().chain(["steady"]) {
            wait_until(TIMEOUT, &format!("topic {name} to be equal or named"), || {
                let [ours, theirs] = [PRIMARY, STANDBY].map(|side| self.topics(side).remove(name));
                let is_offline = ours.iter().chain(&theirs).any(|topic| !is_online(topic));
                let is_named = || {
                    let problems = standby_problems(&self.address(STANDBY)).unwrap_or_default();
                    problems.iter().any(|(topic, kind)| {
                        topic == name && !["lagging", "unattended"].contains(&kind.as_str())
                    })
                };
                if (is_offline || self.harmed.contains(name)) && is_named() {
                    return Some(());
                }
                let [ours, theirs] = [ours, theirs].map(|it| it.map(|topic| topic.partitions.len()));
                let is_equal = !is_offline
                    && ours == theirs
                    && self.retention(PRIMARY, name) == self.retention(STANDBY, name)
                    && (ours.is_none() || self.records(PRIMARY, name)? == self.records(STANDBY, name)?);
                is_equal.then_some(())
            });
        }
        self.check_access();
        self.check_consumers();
        let mirror = self.mirror.as_mut().expect("it was started");
        assert_eq!(mirror.0.try_wait().expect("a child"), None, "the mirror has ended");
    }

    /// The index of the node that has partition 0.
    fn node_of(&self, side: usize, name: &str) -> Option<usize> {
        usize::try_from(self.topics(side).get(name)?.partitions[0].replicas[0] - 1).ok()
    }

    fn start_node(&mut self, side: usize, node: usize) {
        self.sides[side].brokers[node].start();
        self.sides[side].brokers[node].wait_in_sync();
        wait_until(TIMEOUT, "all leaders", || self.topics(side).values().all(is_online).then_some(()));
    }

    fn take(&mut self, step: Step, name: &'static str) {
        if !self.topics(PRIMARY).contains_key(name) {
            self.create(PRIMARY, name);
            self.check();
        }
        match step {
            Step::Delete(side) => {
                self.ottla(side, &format!("topic delete {name} --yes"));
                if side == PRIMARY {
                    self.harmed.insert(name)
                } else {
                    self.harmed.remove(name)
                };
            }
            Step::Recreate(side) => {
                // On the standby, the mirror would be faster.
                let is_paused = side == STANDBY || self.rng.below(2) == 0;
                self.mirror.take_if(|_| is_paused);
                self.ottla(side, &format!("topic delete {name} --yes"));
                self.create(side, name);
                self.harmed.insert(name);
                if is_paused {
                    self.start_mirror(&[]);
                }
            }
            Step::Grow(side) => {
                let count = self.topics(side)[name].partitions.len() + 1;
                let output =
                    run(&self.address(side), &words(&format!("topic alter {name} --partitions {count}")));
                assert!(
                    output.status.success() == (side == PRIMARY) || self.harmed.contains(name),
                    "{output:?}"
                );
            }
            Step::Reconfigure(side) => {
                let retention = if side == PRIMARY { "99999999" } else { "-1" };
                self.ottla(side, &format!("config set topic {name} retention.ms={retention}"));
            }
            Step::TakeOffline(side) => {
                let node = self.node_of(side, name).expect("it exists");
                self.sides[side].brokers[node].stop();
                self.await_offline(side, name);
                self.check();
                self.start_node(side, node);
            }
            Step::LoseTail(side) => self.lose_tail(side, name),
            Step::ChangeAcls(side) => self.change_acls(side),
            Step::ChangeUsers(side) => self.change_users(side),
            Step::WipePrimary => self.wipe_primary(),
            Step::KillMirror => self.start_mirror(&[]),
            Step::FailOverAndBack => self.fail_over_and_back(name),
        }
    }

    fn await_offline(&self, side: usize, name: &str) {
        wait_until(TIMEOUT, "a partition without a leader", || {
            (!is_online(&self.topics(side)[name])).then_some(())
        });
    }

    /// Restores a node from a copy that lacks records which both sides had.
    fn lose_tail(&mut self, side: usize, name: &str) {
        let node = self.node_of(side, name).expect("it exists");
        let old = tempfile::tempdir_in(work_directory()).expect("a directory");
        self.sides[side].brokers[node].stop();
        copy(self.sides[side].brokers[node].directory(), old.path());
        self.start_node(side, node);
        self.check();
        self.sides[side].brokers[node].stop();
        copy(old.path(), self.sides[side].brokers[node].directory());
        self.start_node(side, node);
        if side == PRIMARY {
            let topics = self.topics(side);
            let is_there = |topic: &Topic| topic.partitions.iter().any(|it| it.replicas == [node as i32 + 1]);
            self.harmed.extend(NAMES.iter().filter(|name| topics.get(**name).is_some_and(is_there)));
        }
    }

    /// A node of the standby is down, so that the first promotion leaves out its topics.
    fn fail_over_and_back(&mut self, name: &str) {
        self.repair();
        self.mirror = None;
        self.write(PRIMARY, "steady");
        let node = self.node_of(STANDBY, name).expect("it is mirrored");
        self.sides[STANDBY].brokers[node].stop();
        self.await_offline(STANDBY, name);
        let partly = run(&self.address(STANDBY), &words("migrate --promote --yes --timeout 5s"));
        assert!(text(&partly.stderr).contains(&format!("topic {name} was not promoted")), "{partly:?}");
        assert_eq!(partly.status.code(), Some(1));
        self.write(STANDBY, "steady");
        self.start_node(STANDBY, node);
        self.ottla(STANDBY, "migrate --promote --yes");
        self.sides.swap(PRIMARY, STANDBY);
        self.consumers.start(&self.sides[PRIMARY]);
        let directory = self.saved.path().join("failback");
        self.start_mirror(&["--failback", directory.to_str().expect("text"), "--yes"]);
    }

    /// Does what `ottla health` advises, after which all topics have to become equal, and no problem may be left.
    fn repair(&mut self) {
        self.repair_access();
        for name in std::mem::take(&mut self.harmed) {
            let Some(copy) =
                rows(&self.address(STANDBY), &["topic", "list"]).into_iter().find(|it| it["topic"] == name)
            else {
                continue;
            };
            if copy["is_closed"] == true && self.topics(PRIMARY).contains_key(name) {
                self.resync(name);
            } else {
                self.ottla(STANDBY, &format!("topic delete {name} --yes"));
            }
        }
        self.check();
        self.await_equal_offsets();
        wait_until(TIMEOUT, "a complete copy without problems", || {
            let health = standby_health(&self.address(STANDBY));
            (health["incomplete"] == 0 && health["problems"].as_array()?.is_empty()).then_some(())
        });
    }

    fn resync(&self, name: &str) {
        let [original, copy] = [PRIMARY, STANDBY].map(|side| self.records(side, name).expect("records"));
        let line = format!(
            "migrate --from {} --resync {name} --yes --save-to {}",
            self.address(PRIMARY),
            self.saved.path().display()
        );
        let done = rows(&self.address(STANDBY), &words(&line));
        let saved = done[0]["file"].as_str().map(|file| std::fs::read_to_string(file).expect("text"));
        let value = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["value"].to_string();
        let saved: BTreeSet<String> = saved.unwrap_or_default().lines().map(value).collect();
        let lost = Vec::from_iter(copy.difference(&original).filter(|line| !saved.contains(&value(line))));
        assert!(lost.is_empty(), "only the copy had {lost:?}");
    }
}

/// Each seed takes every kind of step once, in its own order. An odd seed takes them on the other side than the seed before it.
#[test]
fn every_topic_is_equal_or_named_after_each_step() {
    let chosen = std::env::var("OTTLA_SEED").ok().map(|text| text.parse().expect("a number"));
    let seeds = chosen.map_or(0..by_tier(2, 10), |seed: u64| seed..seed + 1);
    for seed in seeds {
        let mut world = World::new(seed);
        let sided = [
            Step::Delete,
            Step::Recreate,
            Step::Grow,
            Step::Reconfigure,
            Step::TakeOffline,
            Step::LoseTail,
            Step::ChangeAcls,
            Step::ChangeUsers,
        ];
        let mut sides = Rng(seed / 2);
        let mut steps = Vec::from(sided.map(|step| step(sides.below(2) ^ (seed % 2) as usize)));
        steps.extend([Step::KillMirror, Step::WipePrimary, Step::FailOverAndBack]);
        world.check();
        while !steps.is_empty() {
            let (step, name) =
                (steps.swap_remove(world.rng.below(steps.len())), NAMES[world.rng.below(NAMES.len())]);
            eprintln!("OTTLA_SEED={seed}: {step:?} {name}");
            world.take(step, name);
            world.check();
            if !world.harmed.is_empty() && world.rng.below(2) == 0 {
                world.repair();
            }
        }
        world.repair();
    }
}
