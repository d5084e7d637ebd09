//! Offsets and groups that are older than the default retention.

use std::collections::BTreeMap;

use super::{Script, WALL_MS};
use crate::IdleSurvey;

fn run(script: &mut Script, events: &str) -> Vec<String> {
    events.split("; ").flat_map(|event| script.run(event)).collect()
}

fn started(events: &str) -> Script {
    let mut script = Script::default();
    run(&mut script, "set default-retention=1000 delay=0; topic t partitions=4; topic u");
    run(&mut script, events);
    script
}

fn survey(script: &Script) -> IdleSurvey {
    let mut survey = IdleSurvey { partitions: Some(BTreeMap::new()), ..IdleSurvey::default() };
    let mut last = script.shard.survey(None, script.now().wall_ms, &mut survey);
    while let Some(id) = last {
        last = script.shard.survey(Some(&id), script.now().wall_ms, &mut survey);
    }
    survey
}

fn group_ids(script: &Script) -> Vec<&str> {
    script.shard.summaries(None).map(|group| group.id().as_str()).collect()
}

#[test]
fn an_old_offset_expires_only_when_the_log_start_has_passed_it() {
    let mut script = started("commit g of=t-0:5,t-1:5,t-2:5,t-3:5; at 999");
    let expire = "expire logs=t-0:6..9,t-1:5..9,t-2:5..5";
    assert_eq!(run(&mut script, expire), [""; 0]);
    run(&mut script, "at 1000");
    assert_eq!(run(&mut script, expire), ["store g t-0 gone"]);
    run(&mut script, "restart; expire logs=t-1:6..9,t-2:6..6");
    assert_eq!(run(&mut script, "fetch g"), ["t-3:5"], "its leader has not answered");
    assert_eq!(run(&mut script, "expire logs=t-3:6..9"), ["store g t-3 gone", "store g gone"]);
}

#[test]
fn the_offset_of_an_unwritten_partition_expires_with_the_others_of_its_topic() {
    let mut script = started("commit g of=t-0:5,t-1:0,u-0:0; at 1000");
    assert_eq!(run(&mut script, "expire logs=t-0:0..9,t-1:0..0,u-0:0..0"), ["store g u-0 gone"]);
    run(&mut script, "expire logs=t-0:6..9,t-1:0..0");
    assert_eq!(group_ids(&script), [""; 0]);
}

#[test]
fn old_offsets_of_deleted_and_recreated_topics_expire() {
    let mut script =
        started("commit deleted of=u-0:5; commit recreated of=t-0:5 topic=1; commit kept of=t-0:5");
    run(&mut script, "topic u partitions=0; at 1000; expire");
    assert_eq!(group_ids(&script), ["kept"]);
}

#[test]
fn an_explicit_retention_removes_usable_offsets() {
    let mut script =
        started("commit g of=t-0:5; commit h of=t-0:5 retention=10; at 1000; expire logs=t-0:0..9");
    assert_eq!(group_ids(&script), ["g"]);
    run(&mut script, "set retention=1000; expire logs=t-0:0..9");
    assert_eq!(group_ids(&script), [""; 0]);
}

#[test]
fn a_group_with_members_keeps_the_usable_offsets_of_a_topic_that_it_has_left() {
    for joining in [
        "join g as=a v=3; sync g id=a gen=1 give=a:t-0; commit g id=a gen=1 of=t-0:5,u-0:5",
        "beat g id=a topics=t; commit g id=a gen=2 of=t-0:5,u-0:5",
    ] {
        let mut script = started(joining);
        run(&mut script, "at 1000");
        let IdleSurvey { idle_groups, partitions } = survey(&script);
        assert_eq!((idle_groups, partitions), (vec![], Some([("u".into(), [0].into())].into())));
        assert_eq!(run(&mut script, "evict 0; expire logs=t-0:6..9,u-0:0..9"), [""; 0]);
        assert_eq!(run(&mut script, "expire logs=t-0:6..9,u-0:6..9"), ["store g u-0 gone"]);
    }
}

#[test]
fn only_groups_that_have_been_idle_for_the_retention_are_evicted() {
    let mut script =
        started("commit oldest of=t-0:5; commit chosen of=t-0:5 retention=9000; commit open of=t-0:5");
    run(&mut script, "commit returns of=t-0:5; commit open of=t-0:6 producer=7");
    run(&mut script, "beat modern id=a topics=t; commit modern id=a gen=2 of=t-0:5");
    run(&mut script, "at 100; beat modern id=a epoch=-1; at 500; commit young of=t-0:5; at 1200");
    let idle: Vec<_> = survey(&script).idle_groups.iter().map(|group| group.since_ms - WALL_MS).collect();
    assert_eq!(idle, [100, 0, 0]);
    run(&mut script, "commit returns of=t-1:5; tell");
    let told = run(&mut script, "evict 0").pop().unwrap();
    assert!(
        told.starts_with("tell group \"oldest\": 1 committed offset") && told.contains("evicted"),
        "{told}"
    );
    assert_eq!(group_ids(&script), ["chosen", "modern", "open", "returns", "young"]);
    run(&mut script, "evict 200; restart");
    assert_eq!(group_ids(&script), ["chosen", "open", "returns", "young"]);
}

#[test]
fn a_group_whose_eviction_is_not_stored_yet_is_chosen_before_others() {
    let script = started("commit a of=t-0:5; at 100; commit b of=t-0:5; at 1100; hold; evict 0");
    let idle: Vec<_> = survey(&script).idle_groups.iter().map(|group| group.since_ms).collect();
    assert_eq!(idle, [i64::MIN, WALL_MS + 100]);
}
