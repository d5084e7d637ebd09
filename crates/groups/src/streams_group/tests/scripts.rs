//! Scripts for a streams group. Writes are committed immediately. A reply shows the member's epoch, and its active and standby tasks.

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::generated::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::generated::records::TopicCopyRecord;
use ottla_protocol::generated::streams_group_heartbeat::{
    Endpoint, KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskOffset,
    TopicPartition,
};
use ottla_test_support::script::{Words, compare};

use super::super::StreamsHeartbeat;
use super::notation::{task_names, tasks};
use super::{Fixture, GROUP, heartbeat, join};
use crate::{Reply, Request};

/// Runs a script in a group that assigns without delay, with the topics of `0:in+log`, which is the default topology.
#[track_caller]
fn check(text: &str) {
    let mut fixture = Fixture::new();
    fixture.set_topics("in*2,log*2");
    fixture.configure("initial.rebalance.delay.ms", "0");
    fixture.configure("assignment.interval.ms", "0");
    // All members share what they know of endpoints.
    let mut endpoints_epoch = 0;
    compare(text, |event| {
        let (verb, words) = Words::parse(event);
        let mut out = run(&mut fixture, verb, &words, endpoints_epoch);
        while fixture.finish(Ok(())) {}
        for (_, reply) in std::mem::take(&mut fixture.replies) {
            match reply {
                Reply::StreamsHeartbeat { response, missing_topics, .. } => {
                    endpoints_epoch = response.endpoint_information_epoch;
                    out.extend(shown(&response));
                    out.extend(
                        missing_topics.iter().map(|t| format!("create {}*{}", t.name, t.num_partitions)),
                    );
                }
                Reply::Commit(response) => out.push(name(response.topics[0].partitions[0].error_code)),
                Reply::DeleteGroup(code) => out.push(name(code.code())),
                other => panic!("{other:?}"),
            }
        }
        out
    });
}

fn run(fixture: &mut Fixture, verb: &str, words: &Words<'_>, endpoints_epoch: i32) -> Vec<String> {
    match verb {
        "join" | "beat" => {
            match StreamsHeartbeat::new(request(verb, words, endpoints_epoch), words.number("v", 1)) {
                Ok(beat) => drop(fixture.send(Request::StreamsHeartbeat(Box::new(beat)))),
                Err(refusal) => return vec![format!("{} {}", refusal.code.name(), refusal.message.unwrap())],
            }
        }
        "commit" => drop(fixture.send(Request::Commit { request: commit(words), version: 9 })),
        "commit-copied" => drop(fixture.send(Request::CommitCopied(commit(words)))),
        "close" => {
            let topic_id = fixture.image.topic_by_name(words.subject).unwrap().id;
            fixture.apply(TopicCopyRecord {
                topic_id,
                origin: "there".into(),
                closed: true,
                ..Default::default()
            });
        }
        "offsets" => {
            let all = OffsetFetchRequestGroup { group_id: GROUP.into(), topics: None, ..Default::default() };
            let fetched = fixture.shard.fetch_offsets(&all, |_| Default::default(), false);
            let partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
            return vec![format!("{:?}", partitions.map(|p| p.committed_offset).collect::<Vec<_>>())];
        }
        "delete" => drop(fixture.send(Request::DeleteGroup(GROUP.into()))),
        "topics" => fixture.set_topics(words.subject),
        "set" => fixture.configure(words.subject, words.str("to")),
        "at" => fixture.advance(words.subject.parse().unwrap()),
        "restart" => {
            let before = fixture.shard.describe_streams_group(&GROUP.into()).members;
            fixture.compact();
            fixture.restart();
            assert_eq!(fixture.shard.describe_streams_group(&GROUP.into()).members, before);
        }
        "records" => {
            fixture.compact();
            let mut tags: Vec<u8> = fixture.log.iter().map(|record| record.key[1]).collect();
            tags.sort_unstable();
            return vec![format!("{tags:?}")];
        }
        "state" => {
            let group = fixture.shard.describe_streams_group(&GROUP.into());
            return vec![format!("{} {}/{}", group.group_state, group.group_epoch, group.assignment_epoch)];
        }
        other => panic!("no such event: {other}"),
    }
    Vec::new()
}

fn request(verb: &str, words: &Words<'_>, endpoints_epoch: i32) -> StreamsGroupHeartbeatRequest {
    let id = words.subject;
    let mut request = heartbeat(id, words.number("epoch", 0));
    if verb == "join" {
        request = join(id, words.text("process").unwrap_or(id), words.text("topology").unwrap_or("0:in+log"));
        request.topology.as_mut().unwrap().epoch = words.number("topology-epoch", 0);
    } else {
        request.endpoint_information_epoch = endpoints_epoch;
    }
    if let Some((active, standby)) = words.text("has").and_then(|has| has.split_once('/')) {
        [request.active_tasks, request.standby_tasks, request.warmup_tasks] =
            [active, standby, ""].map(|t| Some(tasks(t)));
    }
    let offset = |partition: &str| TaskOffset {
        subtopology_id: "0".into(),
        partition: partition.parse().unwrap(),
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        instance_id: words.text("instance").map(Into::into),
        user_endpoint: words.text("host").map(|host| Endpoint {
            host: host.into(),
            port: 80,
            ..Default::default()
        }),
        client_tags: words.text("tag").map(|key| vec![KeyValue { key: key.into(), ..Default::default() }]),
        task_offsets: words.text("state").map(|partition| vec![offset(partition)]),
        shutdown_application: words.text("shutdown").is_some(),
        ..request
    }
}

fn commit(words: &Words<'_>) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: words.number("partition", 0),
        committed_offset: words.number("offset", 0),
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: words.subject.into(),
        generation_id_or_member_epoch: words.number("epoch", 0),
        topics: vec![OffsetCommitRequestTopic {
            name: "in".into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn name(code: i16) -> String {
    ErrorCode::from_code(code).unwrap().name().to_owned()
}

fn shown(response: &StreamsGroupHeartbeatResponse) -> Vec<String> {
    if response.error_code != 0 {
        return vec![format!("{} {}", name(response.error_code), response.error_message.as_deref().unwrap())];
    }
    let mut line = format!("epoch {}", response.member_epoch);
    if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
        line += &format!(" {}/{}", task_names(active).join(","), task_names(standby).join(","));
    }
    let statuses =
        response.status.iter().flatten().map(|s| format!("status {} {}", s.status_code, s.status_detail));
    let partitions = |topics: &[TopicPartition]| -> String {
        topics.iter().map(|topic| format!("{}{:?}", topic.topic, topic.partitions)).collect()
    };
    let endpoints = response.partitions_by_user_endpoint.iter().flatten().map(|at| {
        format!(
            "at {} {}/{}",
            at.user_endpoint.host,
            partitions(&at.active_partitions),
            partitions(&at.standby_partitions)
        )
    });
    [line].into_iter().chain(statuses).chain(endpoints).collect()
}

#[test]
fn a_group_of_copied_positions_is_joined_and_keeps_them() {
    check(
        "> close in
        > commit-copied epoch=-1 partition=0 offset=5
        NONE
        > commit-copied epoch=-1 partition=1 offset=6
        NONE
        > join a
        epoch 2 0_0,0_1/
        > restart
        > offsets
        [5, 6]
        > commit a epoch=2 partition=0 offset=7
        NONE
        > commit-copied epoch=-1 partition=0 offset=8
        NONE
        > commit-copied epoch=-1 partition=1 offset=9
        NONE
        > offsets
        [7, 9]",
    );
}

#[test]
fn tasks_are_assigned_only_while_all_topics_exist() {
    check(
        "> join a topology=0:x>r;1:~r+l
        epoch 2 /
        status 1 Source topics x are missing.
        > topics x*2
        > beat a epoch=2
        epoch 3
        status 3 Internal topics are missing: l, r
        create l*2
        create r*2
        > restart
        > state
        NotReady 3/3
        > topics l*2,r*2
        > beat a epoch=3
        epoch 4 0_0,0_1,1_0,1_1/
        > restart
        > beat a epoch=4
        epoch 4
        > state
        Stable 4/4
        > topics x*3
        > beat a epoch=4
        epoch 4 /
        status 2 Existing topic l has different number of partitions: expected 3, found 2",
    );
}

#[test]
fn the_first_assignment_waits_for_more_members_and_later_ones_for_the_interval() {
    check(
        "> set initial.rebalance.delay.ms to=3000
        > set assignment.interval.ms to=1000
        > join a
        epoch 1 /
        status 5 Assignment delayed due to the configured initial rebalance delay.
        > at 2999
        > join b
        epoch 1 /
        status 5 Assignment delayed due to the configured initial rebalance delay.
        > at 3000
        > beat a epoch=1
        epoch 3 0_0/
        > join c
        epoch 3 /
        status 5 Assignment delayed due to the configured assignment interval.",
    );
}

#[test]
fn a_task_moves_when_it_is_released_and_commits_follow_it() {
    check(
        "> set num.standby.replicas to=1
        > join a
        epoch 2 0_0,0_1/
        > join b
        epoch 3 /0_0
        > beat a epoch=2
        epoch 2 0_0/
        > restart
        > beat b epoch=3
        epoch 3
        > beat a epoch=2 has=0_0/
        epoch 3 0_0/0_1
        > beat b epoch=3
        epoch 3 0_1/0_0
        > restart
        > commit a epoch=2 partition=0
        NONE
        > commit a epoch=2 partition=1
        STALE_MEMBER_EPOCH
        > set num.standby.replicas to=0
        > beat a epoch=3
        epoch 3 0_0/",
    );
}

#[test]
fn a_standby_task_stays_until_one_reply_makes_it_active() {
    check(
        "> set num.standby.replicas to=1
        > topics in*4,log*4
        > join a
        epoch 2 0_0,0_1,0_2,0_3/
        > join b
        epoch 3 /0_0,0_1
        > topics in*2,log*2
        > beat b epoch=3 has=/0_0,0_1
        epoch 4
        > restart
        > beat a epoch=2
        epoch 2 0_0/
        > beat b epoch=4
        epoch 4
        > beat a epoch=2 has=0_0/
        epoch 4 0_0/0_1
        > beat b epoch=4
        epoch 4 0_1/0_0
        > beat a epoch=-1
        epoch -1
        > beat b epoch=4 has=0_1/0_0
        epoch 5 0_0,0_1/
        > beat b epoch=4 has=0_1/0_0
        epoch 5 0_0,0_1/",
    );
}

#[test]
fn a_promoted_task_is_not_released_while_it_is_reported_as_standby() {
    check(
        "> set num.standby.replicas to=1
        > join a
        epoch 2 0_0,0_1/
        > join b
        epoch 3 /0_0
        > beat a epoch=-1
        epoch -1
        > beat b epoch=3 has=/0_0
        epoch 4 0_0,0_1/
        > topics in*0
        > beat b epoch=4 has=/0_0
        epoch 4 /
        status 1 Source topics in are missing.
        > beat b epoch=4 has=/
        epoch 5
        status 1 Source topics in are missing.",
    );
}

#[test]
fn a_member_whose_reply_was_lost_is_told_its_tasks_again() {
    check(
        "> join a
        epoch 2 0_0,0_1/
        > beat a epoch=2 has=/
        epoch 2 0_0,0_1/
        > beat a epoch=2 has=0_1,0_0/
        epoch 2",
    );
}

#[test]
fn a_restarted_process_gets_the_tasks_whose_state_it_has() {
    check(
        "> set initial.rebalance.delay.ms to=1
        > join a state=1
        epoch 1 /
        status 5 Assignment delayed due to the configured initial rebalance delay.
        > at 1
        > join b
        epoch 3 0_0/",
    );
}

#[test]
fn a_static_member_returns_to_its_tasks() {
    check(
        "> join a instance=i process=p
        epoch 2 0_0,0_1/
        > beat a instance=i epoch=-2
        epoch -2
        > join b instance=i process=p
        epoch 2 0_0,0_1/",
    );
}

#[test]
fn a_group_keeps_its_topology_until_it_is_deleted() {
    check(
        "> join a topology-epoch=1
        epoch 2 0_0,0_1/
        > records
        [17, 19, 20, 21, 22, 23]
        > restart
        > join b topology-epoch=1 topology=0:in
        INVALID_REQUEST Topology updates are not supported yet.
        > join b topology=0:in
        epoch 3 /
        status 0 The member's topology epoch 0 is behind the group's topology epoch 1.
        > at 46000
        > state
        Empty 5/5
        > delete
        NONE
        > records
        []
        > join b topology=0:in
        epoch 2 0_0,0_1/",
    );
}

#[test]
fn a_shutdown_reaches_all_members_and_ends_with_the_last() {
    check(
        "> join a
        epoch 2 0_0,0_1/
        > join b
        epoch 3 /
        > beat a epoch=-1 shutdown=yes
        epoch -1
        > beat b epoch=3
        epoch 4 0_0,0_1/
        status 4 Streams group member a encountered a fatal error and requested a shutdown for the entire application.
        > beat b epoch=-1
        epoch -1
        > join a
        epoch 6 0_0,0_1/",
    );
}

#[test]
fn endpoints_are_sent_when_they_have_changed() {
    check(
        "> topics small*1
        > set num.standby.replicas to=1
        > join a host=x topology=0:in,small+log
        epoch 2 0_0,0_1/
        at x in[0, 1]small[0]/
        > beat a epoch=2
        epoch 2
        > join b host=y tag=zone topology=0:in,small+log
        epoch 3 /0_0
        at x in[0, 1]small[0]/
        at y /in[0]small[0]
        > at 7
        > restart
        > beat b epoch=3
        epoch 3
        at x in[0, 1]small[0]/
        at y /in[0]small[0]",
    );
}

#[test]
fn missing_tags_are_named_to_clients_that_understand_it() {
    check(
        "> set rack.aware.assignment.tags to=zone,rack
        > join a tag=zone v=0
        epoch 2 0_0,0_1/
        > beat a epoch=2
        epoch 2
        status 6 Missing required client tags for rack-aware standby assignment: [rack]. Configure them via 'client.tag.<tagKey>' in your Streams config.",
    );
}

#[test]
fn a_reported_task_has_a_short_id() {
    let active_tasks = Some(tasks(&format!("{}_0", "x".repeat(300))));
    let (standby_tasks, warmup_tasks) = (Some(Vec::new()), Some(Vec::new()));
    let request =
        StreamsGroupHeartbeatRequest { active_tasks, standby_tasks, warmup_tasks, ..heartbeat("a", 2) };
    assert!(StreamsHeartbeat::new(request, 1).unwrap_err().message.unwrap().contains("id is longer than"));
}

#[test]
fn endpoints_have_the_partitions_of_each_subtopology() {
    check(
        "> topics small*1,big*3
        > join a host=x topology=0:small,in,small;1:big
        epoch 2 0_0,0_1,1_0,1_1,1_2/
        at x big[0, 1, 2]in[0, 1]small[0]/",
    );
}

#[test]
fn invalid_heartbeats_change_nothing() {
    check(
        "> join a
        epoch 2 0_0,0_1/
        > join
        INVALID_REQUEST MemberId can't be empty.
        > join b has=/0_0
        INVALID_REQUEST StandbyTasks must be empty when (re-)joining.
        > beat a epoch=-2
        INVALID_REQUEST InstanceId can't be null.
        > beat a epoch=-3
        INVALID_REQUEST MemberEpoch is -3, but must be greater than or equal to -2.
        > beat a epoch=2 has=7_0/
        INVALID_REQUEST Subtopology 7 does not exist in the topology.
        > beat a epoch=2 has=0_2/
        INVALID_REQUEST Task 2 for subtopology 0 is invalid. Number of tasks for this subtopology: 2
        > state
        Stable 2/2",
    );
}
