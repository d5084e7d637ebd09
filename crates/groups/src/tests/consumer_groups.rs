//! Groups of the consumer protocol. In `store` lines a member has `epoch [assigned] revoking[..]`.

use ottla_cluster::state_record::read_value;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, RequestTopicPartitions,
};
use ottla_protocol::generated::records::group::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataKey, ConsumerGroupMetadataValue,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataValue,
};
use ottla_protocol::wire::Reader;

use super::topics::{id_of, name_of};
use super::*;

/// `beat g id=a epoch=0 topics=t,u regex=t|u owns=t-0`. A member that joins has the fields that it must have.
pub(super) fn request(words: &Words<'_>, shard: &GroupShard, wall_ms: i64) -> Request {
    let member_epoch = words.number("epoch", 0);
    let owned = words.list("owns", ',').map(partition_name).map(|(topic, index)| RequestTopicPartitions {
        topic_id: id_of(topic),
        partitions: vec![index],
        ..Default::default()
    });
    let request = ConsumerGroupHeartbeatRequest {
        group_id: words.subject.into(),
        member_id: words.str("id"),
        member_epoch,
        instance_id: words.text("instance").map(Str::from),
        rebalance_timeout_ms: words.number("rebalance", if member_epoch == 0 { 10_000 } else { -1 }),
        subscribed_topic_names: words
            .text("topics")
            .map(|_| words.list("topics", ',').map(Str::from).collect()),
        subscribed_topic_regex: words.text("regex").map(Str::from),
        server_assignor: words.text("assignor").map(Str::from),
        topic_partitions: (member_epoch == 0 || words.text("owns").is_some()).then(|| owned.collect()),
        ..Default::default()
    };
    with_match(request, shard, wall_ms)
}

/// Does the driver's part for regular expressions, which are alternatives of names here. Without a clock every match is old.
pub(super) fn with_match(
    request: ConsumerGroupHeartbeatRequest,
    shard: &GroupShard,
    wall_ms: i64,
) -> Request {
    let image_index = shard.image.index();
    let matched = shard.regex_to_match(&request, &shard.image, 0, wall_ms).map(|regex| {
        let topics = regex.split('|').filter(|name| shard.image.topic_by_name(name).is_some());
        RegexMatch { topics: topics.map(Str::from).collect(), regex, image_index }
    });
    Request::ConsumerHeartbeat { request, version: 1, new_member_id: Str::default(), matched }
}

fn partitions<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> String {
    let names =
        topics.flat_map(|(id, indexes)| indexes.iter().map(move |index| format!("{}-{index}", name_of(id))));
    format!("[{}]", names.collect::<Vec<_>>().join(","))
}

pub(super) fn show_reply(r: &ConsumerGroupHeartbeatResponse) -> String {
    if r.error_code != 0 {
        return format!("beat {}", show::code(r.error_code));
    }
    let assigned = r.assignment.iter().map(|assignment| {
        format!(" {}", partitions(assignment.topic_partitions.iter().map(|t| (t.topic_id, &t.partitions))))
    });
    format!("beat epoch={}{}", r.member_epoch, assigned.collect::<String>())
}

/// `None` for the records of other types.
pub(super) fn show_record(record: &StateRecord) -> Option<String> {
    let mut reader = Reader::new(record.key.clone());
    let tag = reader.i16();
    let mut name =
        |kind: &str| format!("{kind} {}", ConsumerGroupMemberMetadataKey::read(&mut reader, 0).member_id);
    let key = match tag {
        3 => "epoch".to_owned(),
        5 => name("member"),
        6 => "target-epoch".to_owned(),
        7 => name("target"),
        8 => name("current"),
        16 => name("regex"),
        _ => return None,
    };
    let Some(value) = &record.value else { return Some(format!("store {key} gone")) };
    let value = match tag {
        3 => read_value::<ConsumerGroupMetadataValue>(value).unwrap().epoch.to_string(),
        6 => read_value::<ConsumerGroupTargetAssignmentMetadataValue>(value)
            .unwrap()
            .assignment_epoch
            .to_string(),
        7 => {
            let value: ConsumerGroupTargetAssignmentMemberValue = read_value(value).unwrap();
            partitions(value.topic_partitions.iter().map(|t| (t.topic_id, &t.partitions)))
        }
        8 => {
            let value: ConsumerGroupCurrentMemberAssignmentValue = read_value(value).unwrap();
            let [assigned, revoking] = [&value.assigned_partitions, &value.partitions_pending_revocation]
                .map(|topics| partitions(topics.iter().map(|t| (t.topic_id, &t.partitions))));
            let state = ["", &format!(" revoking{revoking}"), " waiting"]
                [usize::try_from(value.state).unwrap()]
            .to_owned();
            format!("{} {assigned}{state}", value.member_epoch)
        }
        _ => String::new(),
    };
    Some(format!("store {key} {value}").trim_end().to_owned())
}

/// [`check`] for a script that begins with member a, which has both partitions of t at epoch 2. Records are shown after `> records`.
#[track_caller]
pub(super) fn check_joined(text: &str) {
    let mut script = Script::default();
    for event in
        ["topic t partitions=2", "setting g consumer.assignment.interval.ms=0", "beat g id=a topics=t"]
    {
        script.run(event);
    }
    check_from(script, text);
}

#[track_caller]
pub(super) fn check_from(mut script: Script, text: &str) {
    let mut shows_records = false;
    compare(text, |event| {
        shows_records |= event == "records";
        let lines = if event == "records" { Vec::new() } else { script.run(event) };
        lines.into_iter().filter(|line| shows_records || !line.starts_with("store ")).collect()
    });
}

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    check_joined(
        "
        > records
        > beat g id=b topics=t
        store member b
        store epoch 3
        store target a [t-0]
        store target b [t-1]
        store target-epoch 3
        store current b 3 [] waiting
        #2 beat epoch=3 []
        > beat g id=a epoch=2
        store current a 2 [t-0] revoking[t-1]
        #3 beat epoch=2 [t-0]
        > beat g id=a epoch=2 owns=t-0,t-1
        #4 beat epoch=2 [t-0]
        > beat g id=b epoch=3
        #5 beat epoch=3
        > list
        g consumer Reconciling 'consumer'
        > beat g id=a epoch=2 owns=t-0
        store current a 3 [t-0]
        #6 beat epoch=3
        > beat g id=b epoch=3
        store current b 3 [t-1]
        #7 beat epoch=3 [t-1]
        > list
        g consumer Stable 'consumer'
        > beat g id=b epoch=-1
        store current b gone
        store target b gone
        store member b gone
        store epoch 4
        #8 beat epoch=-1
        > list
        g consumer Assigning 'consumer'
        ",
    );
}

#[test]
fn the_previous_epoch_is_accepted_from_a_member_that_uses_nothing_else() {
    check_joined(
        "
        > topic t partitions=3
        > beat g id=a epoch=2
        #2 beat epoch=3 [t-0,t-1,t-2]
        > beat g id=a epoch=2 owns=t-0,t-1
        #3 beat epoch=3 [t-0,t-1,t-2]
        > beat g id=a epoch=2 owns=u-0
        #4 beat FENCED_MEMBER_EPOCH
        > beat g id=a epoch=2
        #5 beat FENCED_MEMBER_EPOCH
        > beat g id=a epoch=1 owns=t-0
        #6 beat FENCED_MEMBER_EPOCH
        > beat g id=a epoch=4 owns=t-0
        #7 beat FENCED_MEMBER_EPOCH
        > beat g id=b epoch=3
        #8 beat UNKNOWN_MEMBER_ID
        > beat h id=a epoch=3
        #9 beat GROUP_ID_NOT_FOUND
        ",
    );
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed_also_by_a_new_coordinator() {
    check_joined(
        "
        > beat g id=b topics=t
        #2 beat epoch=3 []
        > beat g id=a epoch=2
        #3 beat epoch=2 [t-0]
        > at 5000
        > restart
        > at 14999
        > beat g id=a epoch=2
        #4 beat epoch=2 [t-0]
        > at 15000
        > beat g id=a epoch=2
        #5 beat UNKNOWN_MEMBER_ID
        > beat g id=b epoch=3
        #6 beat epoch=4 [t-0,t-1]
        ",
    );
}

#[test]
fn a_session_lasts_as_long_as_the_group_says_within_the_bounds_of_the_broker() {
    check_joined(
        "
        > setting g consumer.session.timeout.ms=99000
        > beat g id=a epoch=2 owns=t-0,t-1
        #2 beat epoch=2
        > at 59999
        > list
        g consumer Stable 'consumer'
        > at 60000
        > list
        g consumer Empty 'consumer'
        ",
    );
}

#[test]
fn targets_keep_their_interval_but_unsubscribed_topics_are_revoked_at_once() {
    check_joined(
        "
        > setting g consumer.assignment.interval.ms=1000
        > topic u partitions=1
        > at 999
        > beat g id=a epoch=2 topics=u
        #2 beat epoch=2 []
        > beat g id=a epoch=2 owns=
        #3 beat epoch=2
        > at 1000
        > beat g id=a epoch=2
        #4 beat epoch=3 [u-0]
        ",
    );
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_new_epoch() {
    check_from(
        Script::default(),
        "
        > topic t partitions=1
        > beat g id=a instance=i topics=t
        #1 beat epoch=2 [t-0]
        > beat g id=b instance=i topics=t
        #2 beat UNRELEASED_INSTANCE_ID
        > beat g id=a instance=i epoch=-2
        #3 beat epoch=-2
        > restart
        > records
        > beat g id=b instance=i topics=t
        store current a gone
        store target a gone
        store member a gone
        store member b
        store target b [t-0]
        store current b 2 [t-0]
        #4 beat epoch=2 [t-0]
        > beat g id=a instance=i epoch=2
        #5 beat FENCED_INSTANCE_ID
        > beat g id=b instance=j epoch=2
        #6 beat UNKNOWN_MEMBER_ID
        ",
    );
}

#[test]
fn a_regular_expression_follows_the_topics_and_ends_with_its_last_member() {
    check_joined(
        "
        > beat g id=a epoch=2 topics= regex=t|u owns=t-0,t-1
        #2 beat epoch=3
        > topic u partitions=1
        > beat g id=a epoch=3
        #3 beat epoch=3
        > at 1000
        > restart
        > beat g id=a epoch=3
        #4 beat epoch=4 [t-0,t-1,u-0]
        > delete-offsets g of=u-0,v-0
        #5 delete-offsets NONE u-0:GROUP_SUBSCRIBED_TO_TOPIC v-0:NONE
        > records
        > beat g id=a epoch=-1
        store current a gone
        store target a gone
        store member a gone
        store regex t|u gone
        store epoch 5
        store target-epoch 5
        #6 beat epoch=-1
        ",
    );
}

#[test]
fn replies_wait_for_the_log_and_a_failed_write_is_repeated_before_later_ones() {
    check_joined(
        "
        > hold
        > records
        > beat g id=a epoch=2 rebalance=5
        store member a
        > beat g id=a epoch=-1
        > fail not-available
        #2 beat COORDINATOR_NOT_AVAILABLE
        #3 beat COORDINATOR_NOT_AVAILABLE
        > beat g id=a epoch=2
        > at 250
        store member a
        store current a gone
        store target a gone
        store member a gone
        store epoch 3
        store target-epoch 3
        > fail too-large
        store member a
        > stored
        store current a gone
        store target a gone
        store member a gone
        store epoch 3
        store target-epoch 3
        > stored
        #4 beat UNKNOWN_MEMBER_ID
        ",
    );
}

#[test]
fn an_earlier_epoch_commits_only_partitions_that_the_member_has_had_since() {
    check_joined(
        "
        > topic t partitions=3
        > beat g id=a epoch=2
        #2 beat epoch=3 [t-0,t-1,t-2]
        > restart
        > commit g id=a gen=2 of=t-0:1
        #3 commit t-0:NONE
        > commit g id=a gen=2 of=t-2:1
        #4 commit t-2:STALE_MEMBER_EPOCH
        > commit g id=a gen=3 of=t-2:1
        #5 commit t-2:NONE
        > commit g id=a gen=4 of=t-0:1
        #6 commit t-0:STALE_MEMBER_EPOCH
        > commit g id=a gen=3 v=8 of=t-0:1
        #7 commit t-0:UNSUPPORTED_VERSION
        > commit g of=t-0:1
        #8 commit t-0:UNKNOWN_MEMBER_ID
        > commit g id=a gen=2 v=5 producer=7 of=t-0:2
        #9 commit t-0:NONE
        > commit g id=a gen=2 v=5 producer=7 of=t-2:2
        #10 commit t-2:ILLEGAL_GENERATION
        > commit g id=a gen=2 v=6 producer=7 of=t-2:2
        #11 commit t-2:STALE_MEMBER_EPOCH
        > commit g v=2 producer=7 of=t-2:2
        #12 commit t-2:NONE
        > fetch g id=a gen=3 of=t-0
        t-0:1
        > fetch g id=a gen=2 of=t-0
        STALE_MEMBER_EPOCH
        > fetch g id=b gen=3 of=t-0
        UNKNOWN_MEMBER_ID
        > fetch g of=t-0
        t-0:1
        ",
    );
}

#[test]
fn the_assignment_of_an_empty_group_has_the_epoch_of_the_group() {
    let mut script = Script::default();
    for event in ["topic t partitions=1", "beat g id=a topics=t", "beat g id=a epoch=-1"] {
        script.run(event);
    }
    for _ in 0..2 {
        let group = script.shard.describe_consumer_group(&"g".into());
        assert_eq!((group.group_state.as_str(), group.group_epoch, group.assignment_epoch), ("Empty", 3, 3));
        script.run("restart");
    }
}

#[test]
fn an_empty_group_changes_its_type_and_keeps_its_offsets() {
    check_joined(
        "
        > set delay=0
        > commit g id=a gen=2 of=t-0:5
        #2 commit t-0:NONE
        > beat g id=a epoch=-1
        #3 beat epoch=-1
        > join g as=c v=3
        #4 join gen=1 range id=c leader=c c(t)
        > sync g id=c gen=1
        #5 sync []
        > restart
        > list
        g classic Stable 'consumer'
        > leave g id=c v=0
        #6 leave NONE
        > beat g id=b
        #7 beat INVALID_REQUEST
        > list
        g classic Empty 'consumer'
        > beat g id=b topics=t
        #8 beat epoch=2 [t-0,t-1]
        > compact
        > restart
        > list
        g consumer Stable 'consumer'
        > fetch g
        t-0:5
        ",
    );
}

#[test]
fn only_an_empty_group_is_deleted_and_nothing_of_it_stays_in_the_log() {
    let mut script = Script::default();
    for event in ["topic t partitions=1", "beat g id=a regex=t", "commit g id=a gen=2 of=t-0:5"] {
        script.run(event);
    }
    assert_eq!(script.run("delete g"), ["#3 delete NON_EMPTY_GROUP"]);
    script.run("beat g id=a epoch=-1");
    assert_eq!(script.run("delete g").last().unwrap(), "#5 delete NONE");
    assert!(log::compacted(&script.log).is_empty());
    assert_eq!(
        (script.shard.groups_count(), script.shard.held_bytes(), script.shard.next_deadline_ms()),
        (0, 0, None)
    );
}

#[test]
fn offsets_expire_when_their_topic_is_not_subscribed_and_the_group_with_the_last() {
    check_joined(
        "
        > set retention=1000
        > commit g id=a gen=2 of=t-0:5,u-0:6
        #2 commit t-0:NONE u-0:NONE
        > at 2000
        > expire
        > fetch g
        t-0:5
        > beat g id=a epoch=-1
        #3 beat epoch=-1
        > at 2999
        > expire
        > fetch g
        t-0:5
        > at 3000
        > expire
        > restart
        > list
        ",
    );
}

#[test]
fn bad_heartbeats_and_those_beyond_the_limits_leave_nothing_behind() {
    let long = "x".repeat(limits::ID_BYTES_MAX + 1);
    let many = (0..30_000).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
    for (event, code) in [
        ("beat g topics=t", "INVALID_REQUEST"),
        ("beat id=a topics=t", "INVALID_REQUEST"),
        ("beat g id=a topics=t instance=", "INVALID_REQUEST"),
        ("beat g id=a topics=t rebalance=-1", "INVALID_REQUEST"),
        ("beat g id=a topics=t owns=t-0", "INVALID_REQUEST"),
        ("beat g id=a epoch=-2", "INVALID_REQUEST"),
        ("beat g id=a epoch=-3", "INVALID_REQUEST"),
        ("beat g id=a topics=t assignor=sticky", "UNSUPPORTED_ASSIGNOR"),
        (&format!("beat {long} id=a topics=t"), "INVALID_GROUP_ID"),
        (&format!("beat g id={long} topics=t"), "INVALID_REQUEST"),
        (&format!("beat g id=a regex={long}"), "INVALID_REQUEST"),
        (&format!("beat g id=a topics={many}"), "INVALID_REQUEST"),
    ] {
        let mut script = Script::default();
        assert_eq!(script.run(event), [format!("#1 beat {code}")], "{event:.50}");
        assert_eq!((script.shard.groups_count(), script.shard.held_bytes()), (0, 0));
    }
}

#[test]
fn members_stay_when_the_group_or_the_memory_is_full() {
    check_joined(
        "
        > set bytes=0
        > beat g id=b topics=t
        #2 beat COORDINATOR_NOT_AVAILABLE
        > beat g id=a topics=t
        #3 beat epoch=2 [t-0,t-1]
        > set size=1
        > beat g id=b topics=t
        #4 beat GROUP_MAX_SIZE_REACHED
        > beat g id=a topics=t
        #5 beat epoch=2 [t-0,t-1]
        ",
    );
}

/// Long member ids make the targets of a few members larger than a batch.
#[test]
fn a_log_that_ends_within_a_large_target_assignment_leads_to_a_new_one() {
    let ids: Vec<_> = (0..40).map(|number| format!("{number:02}{}", "x".repeat(30_000))).collect();
    let mut script = Script::default();
    script.run("setting g consumer.assignment.interval.ms=0");
    for id in &ids {
        script.run(&format!("beat g id={id} topics=t"));
    }
    for event in [
        "topic t partitions=40",
        "hold",
        &format!("beat g id={} topics=t", ids[0]),
        "stored",
        "restart",
        "stored",
    ] {
        script.run(event);
    }
    let described = script.shard.describe_consumer_group(&"g".into());
    assert_eq!(
        (described.group_epoch, described.assignment_epoch, described.members[0].member_epoch),
        (43, 41, 42)
    );
    script.holds = false;
    for id in ids.iter().chain(&ids) {
        script.run(&format!("beat g id={id} topics=t"));
    }
    let described = script.shard.describe_consumer_group(&"g".into());
    assert_eq!(described.group_state, "Stable");
    assert!(
        described.members.iter().all(|member| member.assignment.topic_partitions[0].partitions.len() == 1)
    );
}

#[test]
fn an_assignment_is_repeated_until_the_member_reports_it_also_by_a_new_coordinator() {
    check_joined(
        "
        > beat g id=b topics=t
        #2 beat epoch=3 []
        > beat g id=a epoch=2 owns=t-0
        #3 beat epoch=3 [t-0]
        > beat g id=b epoch=3
        #4 beat epoch=3 [t-1]
        > beat g id=b epoch=3
        #5 beat epoch=3 [t-1]
        > beat g id=b epoch=3 owns=t-1
        #6 beat epoch=3
        > beat g id=b epoch=3
        #7 beat epoch=3
        > restart
        > beat g id=b epoch=3
        #8 beat epoch=3 [t-1]
        ",
    );
}

#[test]
fn the_retention_of_an_empty_group_survives_restarts() {
    check_joined(
        "
        > set retention=1000
        > commit g id=a gen=2 of=t-0:5
        #2 commit t-0:NONE
        > at 2000
        > beat g id=a epoch=-1
        #3 beat epoch=-1
        > at 2500
        > compact
        > restart
        > at 2999
        > expire
        > fetch g
        t-0:5
        > at 3000
        > expire
        > list
        ",
    );
}

#[test]
fn only_its_first_member_matches_an_expression_again_and_only_after_topics_have_changed() {
    let mut script = Script::default();
    for event in ["topic t", "beat g id=b regex=t|u", "beat g id=a regex=t|u", "at 1000"] {
        script.run(event);
    }
    let matchers = |script: &Script| {
        ["a", "b"].map(|id| {
            let event = format!("beat g id={id} epoch=2");
            let request = script.request("beat", &Words::parse(&event).1);
            matches!(request, Some(Request::ConsumerHeartbeat { matched: Some(_), .. }))
        })
    };
    script.run("topic t partitions=2");
    script.run("setting h consumer.assignment.interval.ms=0");
    assert_eq!(matchers(&script), [false, false]);
    script.run("topic u");
    assert_eq!(matchers(&script), [true, false]);
    script.run("beat g id=a epoch=-1");
    assert!(matchers(&script)[1]);
}
