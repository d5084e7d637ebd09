//! Scripts for one share group, and properties of the assignor.

use std::sync::Arc;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_test_support::script::{Rng, Words, compare};

use super::*;
use crate::tests::topics::{recreate_topic, set_copy, set_topic};
use crate::{Action, Client, Event, GroupShard, Machine, Now, Reply, Request, RequestId};

struct World {
    shard: GroupShard,
    image: Arc<MetadataImage>,
    log: Vec<StateRecord>,
    now: Now,
    /// The jobs that have begun and are not finished.
    jobs: Vec<ShareJob>,
}

impl World {
    /// Each event takes the assignment interval.
    fn run(&mut self, event: &str) -> Vec<String> {
        let (verb, words) = Words::parse(event);
        let ms = self.now.mono_ms + words.number("after", 1000);
        self.now = Now { mono_ms: ms, wall_ms: ms };
        let id = |name: &str| self.image.topic_by_name(name).unwrap().id;
        let task = |task| Request::ShareTask { group_id: "g".into(), task };
        let request = match verb {
            "beat" => Request::ShareHeartbeat(ShareGroupHeartbeatRequest {
                group_id: "g".into(),
                member_id: words.subject.into(),
                member_epoch: words.number("epoch", 0),
                subscribed_topic_names: words
                    .text("topics")
                    .map(|_| words.list("topics", ',').map(Str::from).collect()),
                ..Default::default()
            }),
            "initialize" => task(ShareTask::Initialize),
            "reset" => task(ShareTask::Reset([((id(words.subject), 0), 7)].into())),
            "delete-state" => task(ShareTask::Delete(None)),
            "finish" => task(ShareTask::Finish(self.jobs.remove(0))),
            "fail" => task(ShareTask::Finish(ShareJob {
                due_ms: self.jobs.remove(0).due_ms,
                ..ShareJob::default()
            })),
            "refuse" => task(ShareTask::Finish(ShareJob {
                due_ms: self.jobs.remove(0).due_ms,
                is_refused: true,
                ..ShareJob::default()
            })),
            "room" => {
                self.shard.set_bytes_max(self.shard.held_bytes() + words.subject.parse::<usize>().unwrap());
                return Vec::new();
            }
            "delete" => Request::DeleteGroup("g".into()),
            "topic" => {
                set_topic(&mut self.image, words.subject, words.number("count", 0));
                self.shard.set_image(self.image.clone());
                return Vec::new();
            }
            "recreate" => {
                recreate_topic(&mut self.image, words.subject);
                self.shard.set_image(self.image.clone());
                return Vec::new();
            }
            "copy" => {
                set_copy(&mut self.image, words.subject, words.str("state"), words.text("pending"));
                self.shard.set_image(self.image.clone());
                return Vec::new();
            }
            "reload" => return vec![self.reload()],
            other => panic!("{other}"),
        };
        let actions = self.shard.handle(self.now, RequestId(0), &Client::default(), request);
        self.perform(actions)
    }

    fn reload(&mut self) -> String {
        let described = |world: &Self| world.shard.describe_share_group(&world.image, &"g".into());
        let before = described(self);
        self.shard = GroupShard::new(GroupConfig::default());
        self.shard.set_image(self.image.clone());
        let compacted: BTreeMap<_, _> = self.log.iter().map(|it| (&it.key, &it.value)).collect();
        let mut count = 0;
        for (key, value) in compacted.into_iter().filter(|(_, value)| value.is_some()) {
            self.shard.replay(key, value.as_deref(), None).unwrap();
            count += 1;
        }
        assert_eq!((self.shard.loaded(self.now), described(self)), (Vec::new(), before));
        self.jobs.clear();
        format!("{count} records")
    }

    fn perform(&mut self, actions: Vec<Action>) -> Vec<String> {
        let mut lines = Vec::new();
        for action in actions {
            match action {
                Action::Reply { reply, .. } => lines.extend(self.show(reply)),
                Action::Store { id, records } => {
                    self.log.extend(records);
                    let actions = self.shard.handle_stored(self.now, id, Ok(()));
                    lines.extend(self.perform(actions));
                }
                Action::Tell(Event::Refused { .. }) => lines.push("logged".to_owned()),
                _ => {}
            }
        }
        lines
    }

    fn show(&mut self, reply: Reply) -> Option<String> {
        let name = |id: &Uuid| &self.image.topic_by_id(id).unwrap().name;
        Some(match reply {
            Reply::ShareHeartbeat { response, .. } if response.error_code != 0 => {
                ErrorCode::from_code(response.error_code).unwrap().name().to_owned()
            }
            Reply::ShareHeartbeat { response, needs_state } => {
                let topics = response.assignment.iter().flat_map(|it| &it.topic_partitions);
                let topics: String =
                    topics.map(|it| format!(" {}{:?}", name(&it.topic_id), it.partitions)).collect();
                format!(
                    "epoch={}{topics}{}",
                    response.member_epoch,
                    if needs_state { " needs-state" } else { "" }
                )
            }
            Reply::ShareJob(Ok(job)) if job == ShareJob::default() => return None,
            Reply::ShareJob(Ok(job)) => {
                let deletions = job.deletions.iter().map(|(id, count)| format!(" -{}*{count}", name(id)));
                let begun = job
                    .initializations
                    .iter()
                    .map(|((id, index), start)| format!(" {}{index}@{start}", name(id)));
                let line =
                    format!("job epoch={}{}", job.state_epoch, deletions.chain(begun).collect::<String>());
                self.jobs.push(job);
                line
            }
            Reply::ShareJob(Err(refusal)) => refusal.code.name().to_owned(),
            Reply::DeleteGroup(code) => code.name().to_owned(),
            other => panic!("{other:?}"),
        })
    }
}

/// The topic `t` has two partitions.
#[track_caller]
fn check(script: &str) {
    let (shard, now) = (GroupShard::new(GroupConfig::default()), Now { mono_ms: 0, wall_ms: 0 });
    let mut world = World { shard, image: Arc::default(), log: Vec::new(), now, jobs: Vec::new() };
    world.run("topic t count=2");
    compare(script, |event| world.run(event));
}

#[test]
fn members_wait_for_copied_start_offsets() {
    check(
        "> copy t state=closed pending=g
         > beat a topics=t
         epoch=2
         > reset t
         job epoch=3 t0@7
         > finish
         > beat a epoch=2
         epoch=4 t[0]
         > copy t state=opened
         > beat a epoch=4
         epoch=4 needs-state
         > reset t
         NON_EMPTY_GROUP
         > initialize
         job epoch=4 t1@-1",
    );
}

#[test]
fn partitions_are_assigned_once_they_have_state() {
    check(
        "> beat a topics=t
         epoch=1 needs-state
         > initialize
         job epoch=2 t0@-1 t1@-1
         > beat a epoch=1
         epoch=1
         > finish
         > beat a epoch=1
         epoch=3 t[0, 1]
         > beat a epoch=1
         epoch=3 t[0, 1]
         > beat b topics=t
         epoch=4 t[1]
         > reload
         9 records
         > topic t count=3
         > beat a epoch=3
         epoch=5 t[0] needs-state
         > initialize
         job epoch=0 t2@0
         > finish
         > beat a epoch=5
         epoch=6 t[0, 2]
         > topic t count=0
         > beat a epoch=6
         epoch=7
         > beat a epoch=3
         FENCED_MEMBER_EPOCH",
    );
}

#[test]
fn a_job_that_fails_or_is_lost_is_repeated() {
    check(
        "> beat a topics=t
         epoch=1 needs-state
         > initialize
         job epoch=2 t0@-1 t1@-1
         > fail
         > beat a epoch=1
         epoch=1 needs-state
         > initialize
         job epoch=2 t0@-1 t1@-1
         > initialize
         COORDINATOR_LOAD_IN_PROGRESS
         > initialize after=30000
         job epoch=2 t0@-1 t1@-1
         > finish
         COORDINATOR_NOT_AVAILABLE
         > reload
         4 records
         > beat a epoch=1
         epoch=1 needs-state",
    );
}

#[test]
fn only_added_partitions_begin_at_zero_also_after_failures() {
    check(
        "> reset t
         job epoch=2 t0@7
         > finish
         > topic t count=3
         > beat a topics=t
         epoch=3 t[0] needs-state
         > initialize
         job epoch=0 t1@-1 t2@0
         > fail
         > reload
         6 records
         > initialize
         job epoch=0 t1@-1 t2@0
         > finish
         > beat a epoch=3
         epoch=4 t[0, 1, 2]",
    );
}

#[test]
fn a_topic_that_is_created_after_the_subscription_begins_at_zero() {
    check(
        "> beat a topics=later
         epoch=2
         > topic later count=2
         > beat a epoch=2
         epoch=2 needs-state
         > initialize
         job epoch=0 later0@0 later1@0",
    );
}

#[test]
fn a_topic_that_is_recreated_between_two_heartbeats_begins_at_zero() {
    check(
        "> beat a topics=t
         epoch=1 needs-state
         > initialize
         job epoch=2 t0@-1 t1@-1
         > finish
         > recreate t
         > beat a epoch=1
         epoch=1 needs-state
         > initialize
         job epoch=0 t0@0",
    );
}

#[test]
fn an_unfinished_deletion_comes_before_new_state() {
    check(
        "> reset t
         job epoch=2 t0@7
         > finish
         > delete-state
         job epoch=2 -t*2
         > reload
         2 records
         > delete
         COORDINATOR_LOAD_IN_PROGRESS
         > beat a topics=t
         epoch=1 needs-state
         > initialize
         COORDINATOR_LOAD_IN_PROGRESS
         > initialize after=27000
         job epoch=3 -t*2 t0@-1 t1@-1
         > finish
         > reset t
         NON_EMPTY_GROUP
         > beat a epoch=-1
         epoch=-1
         > delete-state
         job epoch=5 -t*2
         > finish
         > delete
         NONE
         > reload
         0 records",
    );
}

#[test]
fn the_state_of_partitions_counts_for_the_memory_of_groups() {
    check(
        "> topic wide count=1000
         > room 100000
         > beat a topics=wide
         logged
         COORDINATOR_NOT_AVAILABLE
         > beat a topics=t
         epoch=1 needs-state",
    );
}

#[test]
fn a_member_that_gets_nothing_for_lack_of_room_gets_an_error_until_there_is_some() {
    check(
        "> beat a topics=t
         epoch=1 needs-state
         > room 0
         > beat a epoch=1
         logged
         COORDINATOR_NOT_AVAILABLE
         > room 100000
         > beat a topics=t
         epoch=2 needs-state
         > initialize
         job epoch=2 t0@-1 t1@-1
         > refuse
         > beat a epoch=2
         logged
         COORDINATOR_NOT_AVAILABLE
         > initialize
         job epoch=2 t0@-1 t1@-1
         > finish
         > room 0
         > beat a epoch=2
         logged
         COORDINATOR_NOT_AVAILABLE
         > room 100000
         > beat a epoch=2
         epoch=3 t[0, 1]
         > room 0
         > topic t count=3
         > beat a epoch=3
         logged
         epoch=4 t[0, 1]
         > beat a epoch=4 topics=t
         epoch=4 t[0, 1]",
    );
}

#[test]
fn bad_heartbeats_leave_nothing_behind() {
    check(
        "> beat a
         INVALID_REQUEST
         > beat topics=t
         INVALID_REQUEST
         > beat a epoch=-2
         INVALID_REQUEST
         > beat a epoch=1
         GROUP_ID_NOT_FOUND
         > topic large count=140000
         > beat a topics=large
         logged
         GROUP_MAX_SIZE_REACHED
         > reload
         0 records",
    );
}

#[test]
fn the_assignor_leaves_out_no_member_or_partition_and_is_balanced_and_sticky() {
    for seed in 0..300 {
        let (mut rng, mut targets) = (Rng::new(seed), Vec::new());
        let names: [BTreeSet<Str>; 2] = [["t".into()].into(), ["t".into(), "u".into()].into()];
        for _ in 0..6 {
            let (member_count, count) = (1 + rng.below(12), i32::try_from(1 + rng.below(12)).unwrap());
            let is_mixed = rng.below(2) == 0;
            let mut topics = Topics::from([(Uuid([1; 16]), ("t".into(), (0..count).collect()))]);
            topics.extend(is_mixed.then(|| (Uuid([2; 16]), ("u".into(), [0, 1].into()))));
            targets.resize(usize::try_from(member_count).unwrap(), BTreeSet::new());
            let assign = |targets: &[BTreeSet<Partition>]| {
                let members: Vec<_> = targets
                    .iter()
                    .enumerate()
                    .map(|(at, it)| (&names[usize::from(at % 3 == 0)], it))
                    .collect();
                assignor::assign(&members, &topics)
            };
            targets = assign(&targets);
            let all: BTreeSet<_> = targets.iter().flatten().collect();
            assert_eq!(all.len(), topics.values().map(|it| it.1.len()).sum::<usize>(), "seed {seed}");
            let has_u = |target: &BTreeSet<Partition>| target.iter().any(|it| it.0 == Uuid([2; 16]));
            assert!(targets.iter().enumerate().all(|(at, it)| at % 3 == 0 || !has_u(it)), "seed {seed}");
            let (least, most) =
                targets.iter().fold((usize::MAX, 0), |(a, b), it| (a.min(it.len()), b.max(it.len())));
            assert!(least >= 1 && (is_mixed || most - least <= 1), "seed {seed}: {targets:?}");
            assert_eq!(assign(&targets), targets, "seed {seed}");
        }
    }
}
