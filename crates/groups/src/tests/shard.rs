//! Tests that need more than a script: malformed records, limits, and many members.

use super::*;
use crate::limits::{
    ASSIGNMENTS_BYTES_MAX, COMMIT_BYTES_MAX, CONSUMER_DECODED_BYTES_MAX, EVENTS_PER_GROUP_MAX,
    GROUP_ID_BYTES_MAX, ID_BYTES_MAX, MEMBER_PROTOCOLS_BYTES_MAX, MEMBERS_BYTES_MAX, OFFSET_BYTES,
    OWNERSHIP_BYTES, PARTITIONS_EXPLAINED_MAX, PROTOCOL_BYTES, REMOVALS_PER_STORE_MAX,
    RETURNING_PROTOCOLS_BYTES_MAX, SUBSCRIBED_TOPICS_MAX, TOPIC_BYTES,
};

const NOW: Now = Now { mono_ms: 0, wall_ms: WALL_MS };

/// The records of a script.
fn log_of(events: &[&str]) -> Vec<StateRecord> {
    let mut script = Script::default();
    for event in events {
        script.run(event);
    }
    log::records(&script.log).map(|(_, record, _)| record.clone()).collect()
}

#[test]
fn records_that_cannot_be_read_are_errors_and_other_keys_are_not() {
    let log = log_of(&["commit g of=t-0:1"]);
    let value = log[0].value.as_deref().unwrap();
    let mut shard = GroupShard::new(GroupConfig::default());
    assert!(matches!(shard.replay(&log[0].key, Some(&value[..5]), None), Err(ReplayError::Malformed(_))));
    assert!(matches!(shard.replay(&log[0].key[..4], None, None), Err(ReplayError::Malformed(_))));
    let newer = [&[0, 9], &value[2..]].concat();
    let error = shard.replay(&log[0].key, Some(&newer), None).unwrap_err();
    assert_eq!(error.to_string(), "OffsetCommitValue has version 9, this broker knows up to 4");
    assert!(matches!(shard.replay(&[0, 3, 0, 1, b'g'], Some(&[1]), None), Err(ReplayError::Malformed(_))));
    assert_eq!(shard.replay(&[0, 99, 0, 1, b'g'], Some(&[1]), None), Ok(Replayed::Skipped));
    assert_eq!(shard.groups_count(), 0);
}

fn code_of(actions: &[Action]) -> ErrorCode {
    match &actions[0] {
        Action::Reply { reply: Reply::Join(response), .. } => {
            ErrorCode::from_code(response.error_code).unwrap()
        }
        Action::Reply { reply: Reply::Commit(response), .. } => {
            ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
        }
        other => panic!("{other:?}"),
    }
}

fn join_code(change: impl FnOnce(&mut JoinGroupRequest)) -> ErrorCode {
    let mut shard = GroupShard::new(GroupConfig::default());
    let mut request = join(&Words::parse("join g").1);
    change(&mut request);
    let request = Request::join(request, 9, "a".into());
    code_of(&shard.handle(NOW, RequestId(1), &Client::default(), request))
}

#[test]
fn what_no_record_could_hold_is_refused() {
    let long = || "x".repeat(ID_BYTES_MAX + 1);
    assert_eq!(join_code(|_| {}), ErrorCode::MemberIdRequired);
    assert_eq!(
        join_code(|r| r.group_id = "g".repeat(GROUP_ID_BYTES_MAX + 1).into()),
        ErrorCode::InvalidGroupId
    );
    assert_eq!(join_code(|r| r.protocol_type = long().into()), ErrorCode::InvalidRequest);
    assert_eq!(join_code(|r| r.group_instance_id = Some(long().into())), ErrorCode::InvalidRequest);
    assert_eq!(join_code(|r| r.protocols[0].name = long().into()), ErrorCode::InvalidRequest);
    let large = vec![0; MEMBER_PROTOCOLS_BYTES_MAX].into();
    assert_eq!(join_code(|r| r.protocols[0].metadata = large), ErrorCode::InvalidRequest);
    let mut script = Script::default();
    let event = format!("commit {} of=t-0:1", "g".repeat(GROUP_ID_BYTES_MAX + 1));
    assert_eq!(script.run(&event), ["#1 commit t-0:INVALID_GROUP_ID"]);
}

#[test]
fn a_partition_that_is_named_without_end_takes_no_records_without_end() {
    let mut script = Script::default();
    let partitions = vec![OffsetCommitRequestPartition::default(); COMMIT_BYTES_MAX / OFFSET_BYTES];
    let topic = OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let request = Request::Commit { request, version: 9 };
    let actions = script.shard.handle(NOW, RequestId(1), &Client::default(), request);
    assert_eq!((actions.len(), code_of(&actions)), (1, StoreError::TooLarge.code()));
    script.run("commit g of=t-0:1");
    script.holds = true;
    script.run("delete-offsets g of=t-0,t-0");
    assert_eq!(script.in_flight[0].1.len(), 1, "one tombstone");
}

#[test]
fn beyond_a_number_of_bytes_nothing_grows_and_all_else_goes_on() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    script.run("commit h of=t-0:1");
    script.shard.set_bytes_max(script.shard.held_bytes());
    assert_eq!(script.run("join other as=b v=3"), ["#3 join COORDINATOR_NOT_AVAILABLE id="]);
    assert_eq!(script.run("commit h of=t-1:1"), ["#4 commit t-1:COORDINATOR_NOT_AVAILABLE"]);
    assert_eq!(script.run("join g id=a"), ["#5 join gen=1 range id=a leader=a a(t)"]);
    let again = script.run("join g id=a protocols=range:t,u");
    assert_eq!(again, ["#6 join gen=2 range id=a leader=a a(t,u)"], "it was a member before");
    let long = "x".repeat(RETURNING_PROTOCOLS_BYTES_MAX);
    let refused = script.run(&format!("join g id=a type=x protocols=range:{long}"));
    assert_eq!(refused, ["#7 join COORDINATOR_NOT_AVAILABLE id=a"]);
    script.run("leave g who=a");
    script.shard.set_bytes_max(usize::MAX);
    assert!(script.run("join other as=b v=3")[0].contains("gen=1"));
}

#[test]
fn all_that_clients_make_a_group_hold_is_counted() {
    let mut script = Script::default();
    script.run("set delay=0");
    let mut growth = |event: &str| {
        let before = script.shard.held_bytes();
        script.run(event);
        script.shard.held_bytes().saturating_sub(before)
    };
    let long = "x".repeat(5000);
    let id = &long[..GROUP_ID_BYTES_MAX];
    assert!(growth(&format!("join {id} as=a v=3")) > GROUP_ID_BYTES_MAX);
    assert!(growth(&format!("join g as=a v=3 client={long}")) > 5000);
    assert!(growth(&format!("join g as=b instance={long}")) > 5000);
    assert!(growth("join g as=c") > 0, "an id for a member that has not joined yet");
    let protocols: Vec<String> = (0..1_000).map(|number| format!("{number}:t")).collect();
    let many = format!("join many as=a v=3 protocols={}", protocols.join("|"));
    assert!(growth(&many) > 1_000 * PROTOCOL_BYTES);
    assert!(growth("commit h of=t-0:1,u-0:1") > 2 * TOPIC_BYTES);
}

#[test]
fn a_group_takes_no_members_of_whom_its_leader_could_not_be_told() {
    const EACH: usize = 1_000_000;
    let mut script = Script::default();
    let said = "x".repeat(EACH);
    let mut join = |member: usize| script.run(&format!("join g as=m{member} v=3 type=x protocols=p:{said}"));
    let most = MEMBERS_BYTES_MAX / EACH;
    assert!((0..most).all(|member| join(member).is_empty()), "they wait for each other");
    assert!(join(most)[0].contains("GROUP_MAX_SIZE_REACHED"));
}

#[test]
fn where_partitions_were_is_counted_when_their_members_are_gone() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    let partitions: Vec<_> = (0..PARTITIONS_EXPLAINED_MAX).map(|p| format!("t-{p}")).collect();
    script.run(&format!("sync g id=a gen=1 give=a:{}", partitions.join(",")));
    script.run("leave g who=a");
    assert_eq!(members_count(&script.shard), 0);
    assert!(script.shard.held_bytes() > PARTITIONS_EXPLAINED_MAX * OWNERSHIP_BYTES);
    script.run("delete-topics t");
    assert!(script.shard.held_bytes() < PARTITIONS_EXPLAINED_MAX);
}

/// Otherwise a group that has lost a member could not reassign that member's partitions.
#[test]
fn an_assignment_is_taken_also_without_room() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    script.shard.set_bytes_max(0);
    assert!(script.run("sync g id=a gen=1 give=a:t-0").contains(&"#2 sync [t-0]".to_owned()));
}

#[test]
fn partitions_that_nobody_has_any_more_make_room_for_explanations() {
    const PARTITIONS: usize = 64;
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    let days = PARTITIONS_EXPLAINED_MAX / PARTITIONS + 1;
    for day in 1..=days {
        let partitions: Vec<_> = (0..PARTITIONS).map(|p| format!("day{day}-{p}")).collect();
        script.run(&format!("sync g id=a gen={day} give=a:{}", partitions.join(",")));
        script.run("join g id=a");
    }
    let explained = script.shard.explain("g").unwrap().partitions;
    let last = format!("day{days}");
    assert_eq!(explained.iter().filter(|partition| partition.topic == last).count(), PARTITIONS);
}

#[test]
fn partitions_beyond_what_is_explained_are_not_said_to_be_taken() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    script.run("sync g id=a gen=1 give=a:z-0");
    script.run("join g id=a");
    let partitions: Vec<_> = (0..=PARTITIONS_EXPLAINED_MAX).rev().map(|p| format!("t-{p}")).collect();
    script.run(&format!("sync g id=a gen=2 give=a:{},z-0", partitions.join(",")));
    let explained = script.shard.explain("g").unwrap().partitions;
    assert_eq!(explained.len(), PARTITIONS_EXPLAINED_MAX);
    assert!(explained.iter().all(|partition| partition.member.is_some()));
    assert_eq!(explained[0].partition, 0, "the first ones are explained");
}

#[test]
fn an_assignment_that_no_log_takes_makes_no_record() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3");
    let given = "x".repeat(ASSIGNMENTS_BYTES_MAX + 1);
    assert_eq!(script.run(&format!("sync g id=a gen=1 give=a:!{given}")), ["#2 sync UNKNOWN_SERVER_ERROR"]);
}

#[test]
fn an_assignment_that_takes_far_more_memory_than_bytes_is_opaque() {
    // Version 0, the number of topics, and topics with empty names and without partitions.
    let is_read = |topics: usize| {
        let mut assignment = vec![0; 2 + 4 + topics * 6 + 4];
        assignment[2..6].copy_from_slice(&u32::try_from(topics).unwrap().to_be_bytes());
        let part = SyncGroupRequestAssignment { assignment: assignment.into(), ..Default::default() };
        let request = Request::sync(SyncGroupRequest { assignments: vec![part], ..Default::default() });
        matches!(request, Request::Sync { owners: Some(_), .. })
    };
    assert!(is_read(CONSUMER_DECODED_BYTES_MAX / 100));
    assert!(!is_read(CONSUMER_DECODED_BYTES_MAX / 32));
}

/// segmentio/kafka-go writes only the fields of version 0, but states version 1.
#[test]
fn a_subscription_that_lacks_fields_of_its_version_is_read() {
    let mut script = Script::default();
    script.run("set delay=0");
    let whole = subscription("t");
    // The number of partitions that the member owns is missing.
    let metadata = whole.slice(..whole.len() - 4);
    let protocol = JoinGroupRequestProtocol { name: "range".into(), metadata, ..Default::default() };
    let request = JoinGroupRequest { protocols: vec![protocol], ..join(&Words::parse("join g").1) };
    let (now, request) = (script.now(), Request::join(request, 3, "a".into()));
    let actions = script.shard.handle(now, RequestId(9), &Client::default(), request);
    assert!(!actions.is_empty(), "it is a member");
    let deleted = script.run("delete-offsets g of=t-0,u-0");
    assert_eq!(deleted, ["#1 delete-offsets NONE t-0:GROUP_SUBSCRIBED_TO_TOPIC u-0:NONE"]);
}

#[test]
fn members_that_name_too_many_topics_subscribe_to_all() {
    let code_of_another = |count: usize| {
        let mut script = Script::default();
        script.run("set delay=100");
        let topics: Vec<_> = (0..count).map(|topic| topic.to_string()).collect();
        for member in ["a", "b"] {
            script.run(&format!("join g as={member} v=3 protocols=range:{}", topics.join(",")));
        }
        script.run("at 200");
        script.run("delete-offsets g of=u-0").remove(0)
    };
    assert_eq!(code_of_another(SUBSCRIBED_TOPICS_MAX), "#3 delete-offsets NONE u-0:NONE");
    let all = "#3 delete-offsets NONE u-0:GROUP_SUBSCRIBED_TO_TOPIC";
    assert_eq!(code_of_another(SUBSCRIBED_TOPICS_MAX + 1), all);
}

#[test]
fn explanations_have_an_end() {
    let mut script = Script::default();
    script.run("set delay=0");
    for round in 0..EVENTS_PER_GROUP_MAX {
        script.run(&format!("join g as=a{round} v=3"));
        script.run(&format!("leave g who=a{round}"));
    }
    let events = script.shard.explain("g").unwrap().events;
    assert_eq!(events.len(), EVENTS_PER_GROUP_MAX);
    assert_eq!(events.last().unwrap().kind, "empty");
}

#[test]
fn reasons_are_short_and_few() {
    let mut script = Script::default();
    script.run("set delay=100");
    for member in 0..12 {
        script.run(&format!("join g as=a{member} v=3 reason={}", "é".repeat(300)));
    }
    script.run("at 200");
    script.run("sync g id=a0 gen=1");
    let events = script.shard.explain("g").unwrap().events;
    let stable = events.iter().find(|event| event.kind == "stable").unwrap();
    assert!(stable.text.ends_with("; and 4 more"), "{}", stable.text);
    assert!(events[0].text.len() < 250, "{}", events[0].text);
}

#[test]
fn after_a_standstill_members_are_listened_to_before_their_sessions_end() {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run("join g as=a v=3 session=6000");
    script.run("sync g id=a gen=1 give=a:t-0");
    let ticked_at = |script: &mut Script, mono_ms: i64| {
        script.mono_ms = mono_ms;
        script.shard.tick_or_defer(script.now());
        members_count(&script.shard)
    };
    assert_eq!(ticked_at(&mut script, 20_000), 1);
    assert_eq!(script.shard.next_deadline_ms(), Some(21_000));
    assert_eq!(script.run("heartbeat g id=a gen=1"), ["#3 heartbeat NONE"]);
    assert_eq!(ticked_at(&mut script, 21_000), 1);
    assert_eq!(ticked_at(&mut script, 40_000), 1);
    assert_eq!(ticked_at(&mut script, 60_000), 0, "it was silent in the extra time, too");
}

#[test]
fn many_tombstones_go_in_several_writes() {
    let mut script = Script::default();
    for partition in 0..=REMOVALS_PER_STORE_MAX {
        script.run(&format!("commit g of=t-{partition}:1"));
    }
    script.holds = true;
    script.run("delete g");
    let sizes: Vec<_> = script.in_flight.iter().map(|(_, records)| records.len()).collect();
    assert_eq!(sizes, [REMOVALS_PER_STORE_MAX, 2]);
    assert_eq!(script.run("stored"), [""; 0]);
    assert_eq!(script.run("stored").len(), 1);
    assert_eq!(script.shard.groups_count(), 0);
}

#[test]
fn a_thousand_members_take_one_generation() {
    let mut script = Script::default();
    script.run("set delay=100");
    for member in 0..1000 {
        script.run(&format!("join g as=m{member} v=3 session=20000"));
    }
    assert_eq!(script.run("at 200").len(), 1000);
    for member in 1..1000 {
        script.run(&format!("sync g id=m{member} gen=1"));
    }
    // One record and a thousand responses.
    assert_eq!(script.run("sync g id=m0 gen=1 give=m0:t-0").len(), 1001);
    for group in 0..10_000 {
        script.run(&format!("commit g{group} of=t-0:1"));
    }
    for at_ms in [5_000, 10_000, 15_000] {
        script.run(&format!("at {at_ms}"));
        for member in 0..1000 {
            script.run(&format!("heartbeat g id=m{member} gen=1"));
        }
    }
    script.run("at 34999");
    assert_eq!((script.shard.groups_count(), members_count(&script.shard)), (10_001, 1000));
    script.run("at 35000");
    assert_eq!(members_count(&script.shard), 0);
    assert_eq!(script.shard.groups["g"].kind.classic().unwrap().generation, 2);
}

#[test]
fn only_groups_that_have_long_been_empty_give_up_their_histories() {
    let mut script = Script::default();
    for event in ["set delay=0", "join g as=a v=3", "sync g id=a gen=1 give=a:t-0,t-1", "leave g who=a"] {
        script.run(event);
    }
    let mut held_after = |passed_ms: i64| {
        script.shard.forget_histories();
        let now = script.now();
        script.shard.tick(Now { wall_ms: now.wall_ms + passed_ms, ..now });
        script.shard.groups["g"].core.history.held_bytes()
    };
    assert!(held_after(crate::limits::HISTORY_KEPT_MS - 1) > 0);
    assert_eq!(held_after(crate::limits::HISTORY_KEPT_MS), 0);
}
