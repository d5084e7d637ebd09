//! Which topologies are valid, and what they need of topics.

use ottla_protocol::generated::streams_group_heartbeat as wire;

use super::super::layout::Layout;
use super::super::topology::Topology;
use super::notation::{topics, topology};

fn outcome(topology: &wire::Topology, existing: &str) -> String {
    let topology = match Topology::of_request(topology) {
        Ok(topology) => topology,
        Err(refusal) => return format!("{}: {}", refusal.code.name(), refusal.message.unwrap()),
    };
    let existing = topics(existing);
    let layout = Layout::of(&topology, |name| existing.get(name).copied());
    let missing: Vec<_> = layout.missing.iter().map(|t| format!("{}*{}", t.name, t.num_partitions)).collect();
    match layout.obstacle {
        None => format!("tasks {:?}", layout.task_counts),
        Some(_) if !missing.is_empty() => format!("create {}", missing.join(",")),
        Some((code, detail)) => format!("{code:?}: {detail}"),
    }
}

#[track_caller]
fn check(text: &str, existing: &str, expected: &str) {
    let outcome = outcome(&topology(text), existing);
    assert!(outcome.contains(expected), "{outcome}");
}

#[test]
fn internal_topics_get_the_most_partitions_that_an_input_upstream_has() {
    check("0:a,b>r+l0;1:~r+l1", "a*2,b*5", "create l0*5,l1*5,r*5");
    check("0:a,b>r+l0;1:~r+l1", "a*2,b*5,l0*5,l1*5,r*5", "tasks [5, 5]");
    check("0:~s+l;1:a,~r>s;2:b>r", "a*2,b*7", "create l*7,r*7,s*7");
    check("0:a>r;1:~r*3>s;2:~s", "a*9", "create r*3,s*3");
    check("0:a,~s>r;1:~r>s", "a*4", "create r*4,s*4");
    check("0:a,b+a", "a*2,b*3", "tasks [3]");
}

#[test]
fn the_topics_of_a_join_have_equal_numbers_of_partitions() {
    check("0:a>r;1:b&~r+l", "a*8,b*3", "create l*3,r*3");
    check("0:a>r;1:b>s;2:~r&~s", "a*8,b*3", "create r*8,s*8");
    check("0:a>r;1:b>s;2:~r&~s*2", "a*8,b*3", "create r*2,s*2");
    check(
        "0:a&b",
        "a*8,b*3",
        "IncorrectlyPartitionedTopics: Following topics do not have the same number of partitions: [{a=8, b=3}]",
    );
    check("0:a>r,s;1:~r*2&~s*3", "a*8", "[{r=2, s=3}]");
    check("0:a>r;1:b&~r*2", "a*8,b*3", "[2] of repartition topic [r] doesn't match number of partitions [3]");
}

#[test]
fn missing_and_unfitting_topics_are_named() {
    check(
        "0:a,b,c,d,e,f",
        "b*1",
        "MissingSourceTopics: Source topics a, c, d and 2 additional topics are missing.",
    );
    check("0:a+l", "a*4,l*2", "Existing topic l has different number of partitions: expected 4, found 2");
    check("0:a>r;1:~r*2147483647", "a*1", "The topology has 2147483648 tasks; the limit is");
}

#[test]
fn invalid_topologies_are_refused() {
    check(
        "0:a+l*3",
        "",
        "STREAMS_INVALID_TOPOLOGY: Changelog topic l must have an undefined partition count",
    );
    check("0:__consumer_offsets", "", "Use of Kafka internal topics __consumer_offsets in");
    check("0:a+l/m", "", "Topic name is invalid");
    check("0:a;0:b", "", "Subtopology 0 is defined twice.");
    check("0:>r", "", "No source topics found for subtopology 0");
    check("0:~r", "", "is never used as a sink topic");
    check("0:~r>s;1:~s>r", "", "There may be loops");
    check("0:a>r;1:~r*-1", "", "negative partition count");
    check(&format!("{}:a", "x".repeat(300)), "", "id is longer than");
    let many: Vec<String> = (0..20_000).map(|id| format!("{id}:a")).collect();
    check(&many.join(";"), "", "bytes; the limit is");

    assert!(outcome(&wire::Topology::default(), "").contains("has no subtopologies"));
    assert!(outcome(&wire::Topology { epoch: -1, ..topology("0:a") }, "").contains("must not be negative"));
    for index in [-1, 2] {
        let mut joined = topology("0:a&b");
        joined.subtopologies[0].copartition_groups[0].source_topics.push(index);
        assert!(outcome(&joined, "").contains("refers to a topic that it does not read"));
    }
    let mut by_pattern = topology("0:a");
    by_pattern.subtopologies[0].source_topic_regex.push("a.*".into());
    assert!(outcome(&by_pattern, "").starts_with("INVALID_REQUEST: Regular expressions"));
}
