//! Random schedules of joins, leaves, slow members, lost replies, failed writes, changed topics and new coordinators.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::streams_group_heartbeat::{StreamsGroupHeartbeatResponse, TaskIds};
use ottla_test_support::script::Rng;

use super::super::StreamsHeartbeat;
use super::notation::{task_names, tasks};
use super::{Fixture, GROUP, heartbeat, join};
use crate::{Reply, Request, RequestId, StoreError};

const SEEDS: u64 = 100;
const STEPS: usize = 400;
const TOPOLOGY: &str = "0:a+log;1:b";
/// The process of each thread.
const PROCESSES: [&str; 6] = ["p", "p", "q", "q", "r", "s"];
/// A thread without a reply for so long gives up its tasks, well before its session or its rebalance timeout ends.
const PATIENCE_MS: i64 = 20_000;

/// Active and standby tasks.
type Tasks = [BTreeSet<String>; 2];

#[derive(Default)]
struct Thread {
    epoch: i32,
    /// What it was last told to run.
    told: Tasks,
    running: Tasks,
    /// What it knows the coordinator to have heard.
    reported: Option<Tasks>,
    pending: Option<(RequestId, Tasks)>,
    /// When it last had a reply with nothing left to revoke.
    in_step_ms: i64,
}

impl Thread {
    /// Closes what it has lost, and opens what it has got.
    fn catch_up(&mut self) {
        self.running = self.told.clone();
    }

    fn hear(&mut self, response: StreamsGroupHeartbeatResponse, sent: Tasks, now_ms: i64) {
        match ErrorCode::from_code(response.error_code).unwrap() {
            _ if response.error_code == 0 => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound => {
                return *self = Self::default();
            }
            ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => return self.reported = None,
            other => panic!("{other:?}: {:?}", response.error_message),
        }
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            self.told = [active, standby].map(|tasks| task_names(tasks).into_iter().collect());
        }
        if sent.iter().zip(&self.told).all(|(sent, told)| sent.is_subset(told)) {
            self.in_step_ms = now_ms;
        }
        (self.epoch, self.reported) = (response.member_epoch, Some(sent));
        // The worst case: new tasks start at once, and lost ones go on for a while, as do standby tasks that were promoted.
        let [active, standby] = &mut self.running;
        active.extend(self.told[0].difference(standby).cloned());
        standby.extend(self.told[1].clone());
    }
}

struct Run {
    fixture: Fixture,
    threads: [Thread; PROCESSES.len()],
    seed: u64,
}

impl Run {
    fn beat(&mut self, index: usize) {
        let (thread, id) = (&mut self.threads[index], format!("m{index}"));
        if thread.pending.is_some() {
            return;
        }
        let mut request = if thread.epoch == 0 {
            join(&id, PROCESSES[index], TOPOLOGY)
        } else {
            heartbeat(&id, thread.epoch)
        };
        if thread.reported.as_ref() != Some(&thread.running) {
            let list = |names: &BTreeSet<String>| -> Vec<TaskIds> {
                names.iter().flat_map(|name| tasks(name)).collect()
            };
            [request.active_tasks, request.standby_tasks] =
                thread.running.each_ref().map(|names| Some(list(names)));
            request.warmup_tasks = Some(Vec::new());
        }
        let request = Request::StreamsHeartbeat(Box::new(StreamsHeartbeat::new(request, 1).unwrap()));
        thread.pending = Some((self.fixture.send(request), thread.running.clone()));
    }

    fn leave(&mut self, index: usize) {
        self.threads[index] = Thread::default();
        let request = StreamsHeartbeat::new(heartbeat(&format!("m{index}"), -1), 1).unwrap();
        self.fixture.send(Request::StreamsHeartbeat(Box::new(request)));
    }

    fn lose_reply(&mut self, index: usize) {
        (self.threads[index].pending, self.threads[index].reported) = (None, None);
    }

    fn pass(&mut self, ms: i64) {
        let until_ms = self.fixture.mono_ms + ms;
        for thread in self.threads.iter_mut().filter(|thread| until_ms - thread.in_step_ms > PATIENCE_MS) {
            *thread = Thread::default();
        }
        self.fixture.advance(until_ms);
    }

    fn deliver_and_check(&mut self) {
        for (id, reply) in std::mem::take(&mut self.fixture.replies) {
            let Reply::StreamsHeartbeat { response, .. } = reply else { panic!("{reply:?}") };
            for thread in &mut self.threads {
                if let Some((_, sent)) = thread.pending.take_if(|(pending, _)| *pending == id) {
                    thread.hear(*response.clone(), sent, self.fixture.mono_ms);
                }
            }
        }
        let (mut active, mut in_process, seed) = (BTreeSet::new(), BTreeSet::new(), self.seed);
        for (thread, process) in self.threads.iter().zip(PROCESSES) {
            for task in &thread.running[0] {
                assert!(active.insert(task), "seed {seed}: {task} is active twice");
            }
            for task in thread.running.iter().flatten() {
                assert!(in_process.insert((process, task)), "seed {seed}: {process} has {task} twice");
            }
        }
    }

    fn step(&mut self, rng: &mut Rng) {
        let index = rng.below(PROCESSES.len() as u64) as usize;
        match rng.below(100) {
            0..36 => self.beat(index),
            36..64 => drop(self.fixture.finish(Ok(()))),
            64..76 => self.threads[index].catch_up(),
            76..85 => self.pass(rng.below(1500) as i64),
            85..88 => self.leave(index),
            88..92 => {
                self.beat(index);
                self.lose_reply(index);
            }
            92..94 => drop(self.fixture.finish(Err(StoreError::NotAvailable))),
            94..96 => self.fixture.configure("num.standby.replicas", &rng.below(3).to_string()),
            96 => self.fixture.set_topics(["b*0", "b*3", "b*3", "b*3"][rng.below(4) as usize]),
            97 => self.fixture.compact(),
            _ => {
                self.fixture.restart();
                (0..PROCESSES.len()).for_each(|index| self.lose_reply(index));
            }
        }
        self.deliver_and_check();
    }

    fn settle(&mut self) {
        self.fixture.set_topics("b*3");
        self.fixture.configure("num.standby.replicas", "1");
        for _ in 0..12 {
            self.pass(1000);
            for index in 0..PROCESSES.len() {
                self.threads[index].catch_up();
                self.beat(index);
                while self.fixture.finish(Ok(())) {}
                self.deliver_and_check();
            }
        }
        let group = self.fixture.shard.describe_streams_group(&GROUP.into());
        let counts = [0, 1].map(|role| self.threads.iter().map(|t| t.running[role].len()).sum::<usize>());
        assert_eq!((group.group_state.as_str(), counts), ("Stable", [8, 5]), "seed {}", self.seed);
    }
}

#[test]
fn an_active_task_never_has_two_owners_and_a_process_never_has_a_task_twice() {
    for seed in 0..SEEDS {
        let mut run = Run { fixture: Fixture::new(), threads: Default::default(), seed };
        run.fixture.set_topics("a*5,log*5,b*3");
        run.fixture.configure("num.standby.replicas", "1");
        let mut rng = Rng::new(seed);
        (0..STEPS).for_each(|_| run.step(&mut rng));
        run.settle();
    }
}
