//! What a migration leaves alone, and what it refuses.

use ottla_integration_tests::Broker;
use serde_json::{Value, json};

use super::logs::{assert_same, committed};
use super::{
    AUTHORIZER, Running, SUPER_USER, assert_fails, broker, column, migrate, ottla, positions, produce,
    topic_names, try_migrate,
};

const NONE: [Value; 0] = [];
const OPEN_BY_DEFAULT: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");

/// A broker with three records in each of these topics.
fn with_topics(topics: &[&str], settings: &[(&str, &str)]) -> Broker {
    let broker = broker(settings);
    for topic in topics {
        ottla(&broker, &format!("topic create {topic} --partitions 1"));
        produce(&broker, topic, "0\n1\n2\n");
    }
    broker
}

#[test]
fn a_topic_with_other_records_is_refused_before_anything_is_changed() {
    let (source, target) = (with_topics(&["free", "taken"], &[]), broker(&[]));
    ottla(&target, "topic create taken --partitions 1");
    produce(&target, "taken", "own\n");
    for options in ["", "--dry-run", "--follow --topic taken", "--follow --dry-run --topic taken", "--finish"]
    {
        assert_fails(&try_migrate(&source, &target, options), 5, "taken");
    }
    assert_fails(&try_migrate(&source, &target, "--follow --dry-run"), 1, "incomplete: topic taken");
    assert_eq!(topic_names(&target), ["taken"]);
    produce(&target, "taken", "still open\n");
    assert_eq!(column(&committed(&target, "taken"), "value"), ["own", "still open"]);
    assert_fails(&try_migrate(&source, &source, ""), 2, "same");
}

#[test]
fn a_group_pattern_without_a_match_opens_nothing_and_flink_is_told_of_transactional_ids() {
    let (source, target) = (with_topics(&["t"], &[]), broker(&[]));
    ottla(&source, "group reset billing-eu --topic t --to 1");
    for mode in ["", "--dry-run", "--finish"] {
        assert_fails(&try_migrate(&source, &target, &format!("{mode} --group billing-*")), 3, "'billing-.*'");
    }
    assert_eq!(topic_names(&target), NONE);
    let rehearsal = migrate(&source, &target, "--dry-run --exclude-topic other");
    assert!(rehearsal.has_note("--exclude-topic other") && !rehearsal.has_note("Flink"));

    produce(&source, "t --transaction", "3\n");
    let report = migrate(&source, &target, "--group billing-.*");
    report.assert_note("execution.state-recovery.ignore-unclaimed-state=true");
    assert_eq!(positions(&target, "billing-eu"), [1]);
}

#[test]
fn a_topic_that_was_made_anew_on_the_source_is_not_continued() {
    let (source, target) = (with_topics(&["again"], &[]), broker(&[]));
    Running::start(&source, &target, "--follow").await_no_lag();
    ottla(&source, "topic delete again --yes");
    ottla(&source, "topic create again --partitions 1");
    produce(&source, "again", "a\nb\nc\nd\n");
    assert_fails(&try_migrate(&source, &target, ""), 5, "again");
    assert_eq!(column(&committed(&target, "again"), "value"), ["0", "1", "2"]);

    ottla(&target, "topic delete again --yes");
    migrate(&source, &target, "");
    assert_same(&source, &target, "again");
}

#[test]
fn a_dry_run_changes_nothing_and_patterns_choose() {
    let (source, target) = (with_topics(&["shop.orders", "shop.tmp", "workshop.tools"], &[]), broker(&[]));
    for group in ["billing", "other"] {
        ottla(&source, &format!("group reset {group} --topic shop.orders --topic shop.tmp --to 2"));
    }
    ottla(&source, "quota set alice --produce 1MiB");
    let planned = migrate(&source, &target, "--dry-run").of_kind("topic");
    assert_eq!(column(&planned, "offsets"), [3, 3, 3]);
    assert_eq!(column(&planned, "result"), ["would be copied"; 3]);
    for listing in ["topic list", "group list", "quota list"] {
        assert_eq!(ottla(&target, listing), NONE);
    }

    assert_fails(&try_migrate(&source, &target, "--topic shop"), 3, "shop");
    migrate(&source, &target, r"--topic shop\..* --exclude-topic .*tmp --group bill.* --no-quotas");
    assert_eq!(topic_names(&target), ["shop.orders"]);
    assert_eq!(json!([positions(&target, "billing"), positions(&target, "other")]), json!([[2], []]));
    assert_eq!(ottla(&target, "quota list"), NONE);

    assert_fails(&try_migrate(&source, &target, "--dry-run"), 1, "group other: its offsets were not found");
    let rest = migrate(&source, &target, "--group billing").of_kind("topic");
    let result = |topic: &str| rest.iter().find(|row| row["topic"] == topic).map(|row| row["result"].clone());
    assert_eq!(json!(["shop.orders", "shop.tmp"].map(result)), json!(["finished earlier", "copied"]));
    assert_eq!(positions(&target, "billing"), [2, 2]);
    assert_eq!(ottla(&target, "quota list"), ottla(&source, "quota list"));
}

#[test]
fn quotas_are_set_last_so_that_they_do_not_throttle_the_copy() {
    let (source, target) = (with_topics(&["t"], &[]), broker(&[]));
    ottla(&source, "quota set --default-client-id --produce 1MiB");
    Running::start(&source, &target, "--follow").await_no_lag();
    assert_eq!(ottla(&target, "quota list"), NONE);
    migrate(&source, &target, "--finish");
    assert_eq!(ottla(&target, "quota list").len(), 1);
}

#[test]
fn a_second_run_changes_nothing_and_does_not_hide_that_the_sides_have_parted() {
    let (source, target) = (with_topics(&["grown", "written"], &[]), broker(&[]));
    ottla(&source, "group reset readers --topic written --to 1");
    migrate(&source, &target, "");
    ottla(&target, "group reset readers --topic written --to 2");
    let again = migrate(&source, &target, "").of_kind("topic");
    assert_eq!(column(&again, "result"), ["finished earlier"; 2]);
    assert_same(&source, &target, "written");
    assert_eq!(positions(&target, "readers"), [2]);

    produce(&source, "grown", "3\n");
    produce(&target, "written", "3\n");
    for topic in ["grown", "written"] {
        assert_fails(&try_migrate(&source, &target, &format!("--topic {topic}")), 5, topic);
    }
    assert_eq!([committed(&target, "grown").len(), committed(&target, "written").len()], [3, 4]);
}

#[test]
fn rights_come_from_a_source_that_may_only_be_read_and_need_an_authorizer() {
    let source = with_topics(&["t"], &[AUTHORIZER, OPEN_BY_DEFAULT]);
    ottla(&source, "group reset readers --topic t --to 2");
    ottla(&source, "acl add alice --allow write --topic t");
    ottla(&source, "acl add ANONYMOUS --allow read,describe-configs --topic *");
    ottla(&source, "acl add ANONYMOUS --allow describe --group * --transactional-id *");
    // From here on it may change nothing.
    ottla(&source, "acl add ANONYMOUS --allow describe,describe-configs --cluster");

    let unprotected = broker(&[]);
    assert_fails(&try_migrate(&source, &unprotected, ""), 5, "no authorizer");
    migrate(&source, &unprotected, "--dry-run --allow-wider-access").assert_note("authorizer");
    migrate(&source, &unprotected, "--allow-wider-access").assert_note("authorizer");
    assert_same(&source, &unprotected, "t");

    let protected = broker(&[AUTHORIZER, SUPER_USER]);
    migrate(&source, &protected, "--no-acls");
    assert_eq!(ottla(&protected, "acl list"), NONE);
    assert!(!migrate(&source, &protected, "").has_note("authorizer"));
    assert_eq!(ottla(&protected, "acl list"), ottla(&source, "acl list"));
    assert_eq!(positions(&protected, "readers"), [2]);
}

#[test]
fn whoever_may_not_alter_the_target_is_refused() {
    let (source, target) = (with_topics(&["t"], &[]), broker(&[AUTHORIZER, OPEN_BY_DEFAULT]));
    ottla(&target, "acl add ANONYMOUS --allow create,describe,describe-configs,alter-configs --cluster");
    for options in ["--dry-run", ""] {
        assert_fails(&try_migrate(&source, &target, options), 5, "Alter");
    }
    assert_eq!(topic_names(&target), NONE);
}
