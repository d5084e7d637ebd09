//! Holders, problems, and the changes that only a copy's holder may make.

use super::*;

#[test]
fn problems_outlast_their_mirror_and_end_with_the_opening() {
    let mut s = with_topics();
    let problems = |s: &Script, now_ms| {
        Vec::from_iter(
            s.image.copy_problems(now_ms).iter().map(|it| format!("{} {}", it.topic, it.kind.name())),
        )
    };
    s.run_copies("claim a,b holder=7 time=0");
    s.run_copies("report b holder=7 time=0 problems=c");
    s.run_copies("heartbeat a holder=7 time=20000");
    assert_eq!(problems(&s, 30_000), ["c conflict"]);
    assert_eq!(problems(&s, -200_000), ["c conflict"], "the clocks of brokers differ a little");
    assert_eq!(problems(&s, -400_000), ["a unattended", "b unattended", "c conflict"]);
    assert_eq!(problems(&s, 40_000), ["a unattended", "b unattended", "c conflict"]);

    s.run_copies("claim a,b holder=-8 time=40000");
    for action in ["claim", "report", "heartbeat", "configure", "discard", "replace"] {
        s.assert_copies_begin(&format!("{action} b holder=7 partitions=2"), "PRODUCER_FENCED");
    }
    assert_eq!(problems(&s, 40_000), ["c conflict"]);
    s.run_copies("open b epoch=2 ends=0");
    assert_eq!(problems(&s, 40_000), [""; 0]);
    s.assert_copies_begin("discard b epoch=2", "PRODUCER_FENCED");
}

#[test]
fn the_holder_grows_replaces_and_discards_a_copy_but_discards_no_protected_one() {
    let mut s = with_topics();
    s.alter(2, "b", &[("ottla.deletion.protection", 0, Some("true"))]);
    s.run_copies("claim a,b holder=7");
    s.grow("a", 5, None);
    s.run_copies("configure a partitions=3");
    assert_eq!(s.image.topic_by_name("a").unwrap().partitions.len(), 3);
    s.assert_copies_begin("discard b", "TOPIC_DELETION_DISABLED");
    s.check_copies("> replace b partitions=2 origin=new\nclosed \"new\" 1 b\"\" []");
    s.run_copies("discard a");
    assert!(s.image.topic_by_name("a").is_none());
}

#[test]
fn groups_wait_from_a_claim_until_the_next_claim_or_the_opening() {
    let waiting = |s: &mut Script, event: &str| {
        s.run_copies(event);
        let topic = s.image.topic_by_name("b").unwrap();
        ["g", "h", "i"].into_iter().filter(|id| topic.copy_awaited_by(id).is_some()).collect::<String>()
    };
    assert_eq!(group_hash("123456789").cast_unsigned(), 0xe306_9283, "the hashes are stored");
    let mut s = with_topics();
    for (event, expected) in [
        ("claim b groups=g,h", "gh"),
        ("note b note=cuts", "gh"),
        ("claim b holder=7", ""),
        ("claim b groups=h,g", "gh"),
        ("open b epoch=3 ends=0", ""),
    ] {
        assert_eq!(waiting(&mut s, event), expected, "{event}");
    }
}
