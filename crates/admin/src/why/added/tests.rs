//! The rules, each with a group whose topic has grown from one partition to two.

use ottla_client_sdk::GroupMember;

use super::*;

const NOW_MS: i64 = 1_000_000_000;

fn fetch(offset: i64, age_ms: i64, is_at_end: bool) -> FirstFetch {
    FirstFetch {
        client_id: "app".to_owned(),
        offset,
        at_ms: NOW_MS - age_ms,
        is_at_end,
        has_listed_end: is_at_end,
        is_open: true,
    }
}

fn owner(since_generation: i32) -> Option<Owner> {
    Some(Owner { since_generation, is_first: true, since_ms: Some(NOW_MS - 31_000) })
}

fn group(state: &str) -> DescribedGroup {
    let mut group = DescribedGroup::default();
    (group.id, group.state) = ("billing".to_owned(), state.to_owned());
    group.members.extend((state != "Empty").then(GroupMember::default));
    group
}

/// The group has read partition 0 for ten minutes. Partition 1 has had 100 records for a minute, and is not assigned.
fn grown() -> [Facts; 2] {
    let old = Facts {
        end: 20,
        first_record_ms: Some(NOW_MS - 500_000),
        is_assigned: true,
        committed: Some(20),
        commit_ms: Some(NOW_MS - 1000),
        owner: owner(1),
        fetches: vec![fetch(0, 600_000, true)],
        ..Facts::default()
    };
    [old, Facts { index: 1, end: 100, first_record_ms: Some(NOW_MS - 60_000), ..Facts::default() }]
}

/// Partition 1 was assigned half a minute ago.
fn assigned(offset: i64, is_at_end: bool) -> [Facts; 2] {
    let [old, new] = grown();
    [
        old,
        Facts { is_assigned: true, owner: owner(2), fetches: vec![fetch(offset, 30_000, is_at_end)], ..new },
    ]
}

/// What Kafka reports, and Ottla after a restart.
fn forgotten(partitions: [Facts; 2]) -> [Facts; 2] {
    partitions.map(|it| Facts { owner: None, commit_ms: None, fetches: Vec::new(), ..it })
}

/// Compares the causes, with a question mark for a hint. Returns all words.
#[track_caller]
fn check(state: &str, partitions: &[Facts], expected: &str) -> String {
    let mut added = Added::default();
    added.judge_topic(&group(state), "orders", partitions, NOW_MS);
    let causes = added.findings.iter().map(|it| format!("{}{}", it.cause, if it.is_hint { "?" } else { "" }));
    let causes = Vec::from_iter(causes.chain(added.unchecked.iter().map(|_| "incomplete".to_owned())));
    assert_eq!(causes.join(" "), expected, "{:#?}", added.findings);
    format!("{:?} {:?}", added.findings, added.unchecked)
}

#[test]
fn partitions_that_are_not_assigned_yet_are_a_hint() {
    let words = check("Stable", &grown(), "new-partitions-unassigned?");
    assert!(words.contains("100 unread records in orders-1"), "{words}");
    assert!(words.contains("`ottla group reset billing --topic orders --partitions 1 --to beginning`"));
    check("Stable", &forgotten(grown()), "new-partitions-unassigned?");
}

#[test]
fn a_stopped_group_is_warned_only_of_partitions_that_it_never_had() {
    let mut partitions = grown();
    partitions[0].is_assigned = false;
    check("Empty", &partitions, "new-partitions-unassigned?");
    partitions[1].owner = owner(1);
    partitions[1].first_record_ms = partitions[0].first_record_ms;
    check("Empty", &partitions, "");
}

#[test]
fn a_start_at_the_end_of_an_added_partition_is_a_problem_before_and_after_the_commit() {
    let mut partitions = assigned(100, true);
    assert!(check("Stable", &partitions, "new-partitions-skipped").contains("about 100 records"));
    (partitions[1].committed, partitions[1].end) = (Some(110), 110);
    partitions[1].past.first_commit = Some((NOW_MS - 20_000, 110));
    check("Stable", &partitions, "new-partitions-skipped");
}

#[test]
fn either_the_assignment_or_the_timestamps_show_that_the_group_was_there_first() {
    let mut partitions = assigned(100, true);
    partitions[1].first_record_ms = Some(1);
    check("Stable", &partitions, "new-partitions-skipped");
    let mut partitions = assigned(100, true);
    partitions[1].owner = Some(Owner { since_generation: 3, is_first: false, since_ms: None });
    check("Stable", &partitions, "new-partitions-skipped");
}

#[test]
fn a_group_that_reads_from_the_beginning_has_no_finding() {
    check("Stable", &assigned(0, false), "");
    check("Stable", &assigned(0, true), "");
    let mut sampled_late = assigned(100, false);
    sampled_late[1].committed = Some(100);
    check("Stable", &sampled_late, "");
}

#[test]
fn a_new_group_that_starts_at_the_end_has_no_finding() {
    let mut partitions = assigned(100, true);
    (partitions[0].fetches, partitions[1].owner) = (vec![fetch(20, 30_500, true)], owner(1));
    check("Stable", &partitions, "");
    partitions[0].fetches[0].is_at_end = false;
    check("Stable", &partitions, "new-partitions-skipped?");
}

#[test]
fn a_reset_or_a_later_read_from_the_beginning_ends_the_finding() {
    let mut partitions = assigned(100, true);
    partitions[1].committed = Some(0);
    check("Stable", &partitions, "");
    (partitions[1].committed, partitions[1].fetches[0].is_open) = (Some(100), false);
    partitions[1].fetches.push(fetch(0, 5000, false));
    check("Stable", &partitions, "");
}

#[test]
fn a_consumer_that_resumes_at_the_end_has_skipped_nothing() {
    let mut partitions = assigned(100, true);
    partitions[1].committed = Some(100);
    partitions[1].owner = Some(Owner { since_generation: 3, is_first: false, since_ms: None });
    let first_commit = Some((NOW_MS - 50_000, 100));
    partitions[1].past = Past { first_commit, empty_ms: Some(NOW_MS - 65_000), sent: 100, is_rewound: false };
    check("Stable", &partitions, "");
    partitions[1].past.sent = 10;
    assert!(check("Stable", &partitions, "new-partitions-skipped?").contains("about 90 records"));
}

#[test]
fn a_late_first_record_alone_is_no_finding() {
    let mut partitions = forgotten(assigned(100, true));
    partitions[1].committed = Some(100);
    check("Stable", &partitions, "");
    (partitions[0].owner, partitions[1].owner) = (owner(1), owner(1));
    check("Stable", &partitions, "");
}

#[test]
fn an_unknown_start_makes_the_check_incomplete_for_a_day_if_the_partition_was_assigned_later() {
    let mut partitions = assigned(100, true);
    (partitions[1].committed, partitions[1].fetches) = (Some(100), Vec::new());
    assert!(check("Stable", &partitions, "incomplete").contains("partition 1"));
    (partitions[0].first_record_ms, partitions[1].first_record_ms) = (Some(1), Some(1_000_000));
    check("Stable", &partitions, "");
}

#[test]
fn a_reset_ends_the_finding_only_if_it_moves_the_offset_back() {
    let mut partitions = assigned(100, true);
    (partitions[1].committed, partitions[1].end) = (Some(120), 120);
    check("Stable", &partitions, "new-partitions-skipped");
    partitions[1].past.is_rewound = true;
    check("Stable", &partitions, "");
}

#[test]
fn a_shared_client_id_makes_the_check_incomplete() {
    let mut partitions = assigned(100, true);
    partitions[1].fetches.push(fetch(0, 30_000, false));
    check("Stable", &partitions, "incomplete");
    (partitions[1].fetches[1], partitions[1].past.sent) = (fetch(100, 29_000, false), 100);
    check("Stable", &partitions, "incomplete");
}

#[test]
fn an_internal_topic_that_does_not_fit_replaces_the_other_findings() {
    let (topic, source) = ("billing-sums-changelog".to_owned(), "orders".to_owned());
    let mut added = Added::default();
    added.judge_streams(
        &group("Empty"),
        &[Misfit { topic, partitions: 1, source, required: 2, is_certain: true }],
    );
    added.judge_topic(&group("Empty"), "orders", &grown(), NOW_MS);
    let mut findings =
        vec![Finding::new(Cause::NobodyReads, String::new(), Vec::new(), String::new()).hint()];
    added.revise(&mut findings);
    let expected = "The Kafka Streams application cannot run: internal topic billing-sums-changelog has 1 partition, but needs 2 to match topic orders.";
    assert_eq!(Vec::from_iter(findings.iter().map(|it| it.text.as_str())), [expected]);
}
