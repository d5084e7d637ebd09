//! Consumer groups that are too large for a record or for the memory.

use super::consumer_groups::check_joined;
use super::*;
use crate::write_queue::bytes_of;

#[test]
fn a_member_gets_what_its_record_can_hold_and_no_batch_exceeds_the_default_limit() {
    let names =
        (0..20).map(|number| format!("x{number}{}", "x".repeat(30_000))).collect::<Vec<_>>().join(",");
    let mut script = Script::default();
    for event in ["topic t partitions=131000", "tell", "hold"] {
        script.run(event);
    }
    let mut lines = script.run(&format!("beat g id=a topics=t,{names}"));
    while let Some((_, entries)) = script.in_flight.front() {
        let records: Vec<_> = log::records(entries).map(|(_, record, _)| record.clone()).collect();
        assert!(bytes_of(&records) < 1 << 20);
        lines.extend(script.run("stored"));
    }
    assert!(lines.iter().any(|line| line.starts_with("tell 16318 partitions of group")));
    assert!(lines.last().unwrap().starts_with("#1 beat epoch=2 [t-0,"));
}

#[test]
fn a_log_that_ends_before_a_static_member_has_its_large_target_again_leads_to_a_new_one() {
    let mut script = Script::default();
    for event in [
        "topic t partitions=50000",
        "setting g consumer.assignment.interval.ms=0",
        "beat g id=a instance=i topics=t",
        "beat g id=a instance=i epoch=-2",
        "hold",
        "beat g id=b instance=i topics=t",
        "stored",
        "restart",
        "beat g id=b instance=i topics=t",
    ] {
        script.run(event);
    }
    let described = script.shard.describe_consumer_group(&"g".into());
    assert_eq!(described.members[0].target_assignment.topic_partitions[0].partitions.len(), 50_000);
}

#[test]
fn a_record_that_the_topic_refuses_holds_up_the_group_only_until_its_member_has_left() {
    let mut script = Script::default();
    for event in ["hold", &format!("beat g id=a topics={}", "x".repeat(1000)), "fail too-large"] {
        script.run(event);
    }
    for event in ["beat g id=a epoch=-1", "delete g", "stored", "at 250", "fail too-large", "fail too-large"]
    {
        script.run(event);
    }
    assert!(!script.in_flight.is_empty());
    script.holds = false;
    assert_eq!(script.run("stored").last().unwrap(), "#3 delete NONE");
    assert!(log::compacted(&script.log).is_empty());
}

#[test]
fn more_partitions_wait_for_memory_but_those_of_a_member_that_left_do_not() {
    check_joined(
        "
        > beat g id=b topics=t
        #2 beat epoch=3 []
        > set bytes=0
        > beat g id=a epoch=-1
        #3 beat epoch=-1
        > beat g id=b epoch=3
        #4 beat epoch=4 [t-0,t-1]
        > topic t partitions=3
        > tell
        > beat g id=b epoch=4 owns=t-0,t-1
        tell group g keeps its old assignment: the new one needs 240 more bytes, and the memory for groups is full
        #5 beat epoch=4
        > beat g id=b epoch=4
        #6 beat epoch=4
        > list
        g consumer Assigning 'consumer'
        ",
    );
}

#[test]
fn more_topics_of_an_expression_wait_for_memory() {
    check_joined(
        "
        > beat g id=a epoch=2 topics= regex=t|u owns=t-0,t-1
        #2 beat epoch=3
        > set bytes=0
        > topic u
        > at 1000
        > beat g id=a epoch=3
        #3 beat epoch=3
        > delete-offsets g of=u-0
        #4 delete-offsets NONE u-0:NONE
        > set
        > at 2000
        > beat g id=a epoch=3
        #5 beat epoch=4 [t-0,t-1,u-0]
        ",
    );
}

#[test]
fn a_match_that_was_too_large_to_store_keeps_its_targets_and_offsets_until_it_is_repeated() {
    let mut script = Script::default();
    script.run("topic t");
    script.run("setting g consumer.assignment.interval.ms=0");
    let mut request = script.request("beat", &Words::parse("beat g id=a regex=t").1).unwrap();
    let Request::ConsumerHeartbeat { matched: Some(matched), .. } = &mut request else { panic!("no match") };
    matched.topics.extend((0..30_000).map(|number| Str::from(number.to_string())));
    let actions = script.shard.handle(script.now(), RequestId(0), &Client::default(), request);
    script.take(actions, &mut Vec::new());
    script.run("restart");
    assert_eq!(
        script.run("delete-offsets g of=t-0"),
        ["#1 delete-offsets NONE t-0:GROUP_SUBSCRIBED_TO_TOPIC"]
    );
    let lines = script.run("beat g id=b topics=u");
    assert!(!lines.iter().any(|line| line.starts_with("store target")), "{lines:?}");
    assert_eq!(script.run("beat g id=a epoch=2").last().unwrap(), "#3 beat epoch=4 [t-0]");
}
