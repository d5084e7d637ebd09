//! Tasks for many groups are done in some of them at a time.

use super::{Script, members_count};
use crate::Machine;
use crate::limits::ACTIONS_AT_ONCE_MAX;

#[test]
fn others_come_in_while_the_offsets_of_a_topic_go() {
    const GROUPS: usize = 1000;
    let mut script = Script::default();
    for group in 0..GROUPS {
        script.run(&format!("commit g{group:03} of=t-0:1 topic=1"));
    }
    script.run("commit g000 of=u-0:1");
    let first = script.run("delete-topics t topic=1");
    assert_eq!((first.len(), &*first[0]), (ACTIONS_AT_ONCE_MAX, "store g000 t-0 gone"));
    // Another topic has the name by now. A second topic is deleted after some of its groups were handled.
    script.run("commit g999 of=t-0:7 topic=2");
    let second = script.run("delete-topics u");
    assert_eq!(script.shard.deleted_topics().len(), 2, "one is under way, one is next");
    let rest = script.run("at 1000");
    assert_eq!(first.len() + second.len() + rest.len(), GROUPS, "one of t stays, one of u goes");
    assert_eq!(rest.last().unwrap(), "store g000 u-0 gone");
    assert_eq!(script.run("fetch g999 topic=2"), ["t-0:7"]);
    assert_eq!((script.shard.groups_count(), script.shard.next_deadline_ms()), (1, None));
    assert!(script.shard.deleted_topics().is_empty());
}

#[test]
fn sessions_that_end_together_end_one_after_the_other() {
    const GROUPS: usize = 300;
    let mut script = Script::default();
    script.run("set delay=0");
    for group in 0..GROUPS {
        script.run(&format!("join g{group} as=a v=3 session=6000"));
    }
    // Each group that becomes empty makes a write and a log line.
    let first = script.run("at 6000").len();
    assert_eq!(first, ACTIONS_AT_ONCE_MAX / 2);
    assert_eq!(script.run("at 6100").len(), GROUPS - first);
    assert_eq!(members_count(&script.shard), 0);
}

#[test]
fn what_has_expired_goes_from_all_groups() {
    const GROUPS: usize = 500;
    let mut script = Script::default();
    script.run("set retention=1000");
    for group in 0..GROUPS {
        script.run(&format!("commit g{group} of=t-0:1"));
    }
    script.run("at 1000");
    script.run("expire");
    assert_eq!(script.shard.groups_count(), GROUPS - ACTIONS_AT_ONCE_MAX);
    script.run("at 1100");
    assert_eq!(script.shard.groups_count(), 0);
}
