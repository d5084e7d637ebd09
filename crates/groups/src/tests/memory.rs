//! Compares the bytes that a shard counts for its budget with the bytes that it has allocated.

use std::alloc::System;
use std::process::Command;

use cap::Cap;

use super::*;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// Set in the process that runs the test alone, so that other tests do not allocate meanwhile.
const ALONE: &str = "OTTLA_TEST_ALONE";
const GROUPS: usize = 20;

/// The counted and the allocated bytes of one group after the events, in which `GROUP` stands for its id.
fn sizes(partitions: usize, events: &str) -> (usize, usize) {
    let mut script = Script::default();
    script.run("set delay=0");
    script.run(&format!("topic t partitions={partitions}"));
    for number in 0..GROUPS {
        let events = events.replace("GROUP", &format!("{number:040}")).replace("MEMBER", &"m".repeat(40));
        for event in events.split("; ") {
            script.run(event);
        }
    }
    assert_eq!(script.shard.groups_count(), GROUPS);
    let _shared_image = Arc::clone(&script.shard.image);
    let (counted, before) = (script.shard.held_bytes(), ALLOCATOR.allocated());
    drop(script.shard);
    (counted / GROUPS, (before - ALLOCATOR.allocated()) / GROUPS)
}

#[test]
fn the_budget_counts_what_groups_allocate() {
    if std::env::var_os(ALONE).is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        alone.args(["--exact", "tests::memory::the_budget_counts_what_groups_allocate"]).env(ALONE, "");
        let output = String::from_utf8(alone.output().unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
        return;
    }
    let mut measured = Vec::new();
    for partitions in [1, 12, 100] {
        let all: Vec<_> = (0..partitions).map(|index| format!("t-{index}")).collect();
        let commit = format!("commit GROUP of={}:1", all.join(":1,"));
        let sync = format!("sync GROUP id=MEMBER gen=1 give=MEMBER:{}", all.join(","));
        let classic = format!("join GROUP as=MEMBER; join GROUP id=MEMBER; {sync}");
        let consumer = "beat GROUP id=MEMBER topics=t";
        let many = |event: &str| (0..20).map(|n| format!("{event}{n}")).collect::<Vec<_>>().join("; ");
        for (name, events) in [
            ("empty classic", format!("{classic}; leave GROUP who=MEMBER; {commit}")),
            ("empty consumer", format!("{consumer}; beat GROUP id=MEMBER epoch=-1; {commit}")),
            ("large classic", many("join GROUP v=3 as=MEMBER")),
            ("large consumer", many("beat GROUP topics=t id=MEMBER")),
            ("classic", classic),
            ("consumer", consumer.to_owned()),
            ("transaction", format!("{commit} producer=1")),
            ("offsets", commit),
        ] {
            measured.push((name, partitions, sizes(partitions, &events)));
        }
    }
    let is_close = |(counted, allocated): (usize, usize)| (80..=150).contains(&(100 * counted / allocated));
    assert!(measured.iter().all(|(_, _, sizes)| is_close(*sizes)), "counted and allocated: {measured:?}");
}
