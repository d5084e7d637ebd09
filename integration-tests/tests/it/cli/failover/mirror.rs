//! A mirror whose topics come and go, and a standby that people change.

use ottla_integration_tests::cli::{lines_of, spawn, standby_problems};
use ottla_integration_tests::release_data;

use super::*;
use crate::cli::standby::ROUND;

#[track_caller]
fn await_problems(standby: &Broker, expected: &[&str]) {
    wait_until(TIMEOUT, &format!("the problems {expected:?}"), || {
        let found = standby_problems(standby)?.into_iter().map(|(topic, kind)| format!("{topic} {kind}"));
        (found.collect::<Vec<_>>() == expected).then_some(())
    });
}

#[track_caller]
fn await_values(standby: &Broker, topic: &str, expected: &[&str]) {
    await_column(standby, &format!("consume {topic}"), "value", &json!(expected));
}

#[test]
fn a_reused_name_is_mirrored_only_after_a_resync_or_pruning() {
    let (primary, standby, saved) = (broker(), broker(), directory());
    let names = ["gone", "kept", "pruned", "t"];
    names.iter().for_each(|name| produce(&primary, name, "old\n"));
    let mirror = Mirror::start(&primary, &standby, &["--prune", "1h"]);
    names.iter().for_each(|name| await_values(&standby, name, &["old"]));
    ottla(&primary, "topic delete gone pruned t --yes");
    names[1..].iter().for_each(|name| produce(&primary, name, "new\n"));
    await_problems(&standby, &["gone deleted", "pruned recreated", "t recreated"]);
    await_values(&standby, "kept", &["old", "new"]);
    assert!(standby.metrics().contains("ottla_cluster_standby_topics_with_problems 2\n"));

    let resync =
        format!("migrate --from {} --save-to {} --resync", primary.bootstrap(), saved.path().display());
    let finish = format!("migrate --from {} --topic t --finish", primary.bootstrap());
    assert_fails(&standby, &finish, 5, "`ottla migrate --resync TOPIC`");
    assert_fails(&standby, &format!("{resync} t"), 2, "--yes");
    assert_fails(&standby, &format!("{resync} t --resync typo --yes"), 3, "no topic typo");
    assert_fails(&standby, &format!("{resync} gone --yes"), 3, "its copy is kept");
    assert_eq!(ottla(&standby, &format!("{resync} kept --yes"))[0]["result"], "kept");
    assert_eq!(values(&standby, "t"), json!(["old"]));
    assert_eq!(saved_values(&ottla(&standby, &format!("{resync} t --yes"))), json!(["old"]));
    await_values(&standby, "t", &["new"]);
    let repeated = json!(ottla(&standby, &format!("{resync} t --yes"))).to_string();
    assert!(repeated.contains("earlier runs have saved records in"), "{repeated}");

    drop(mirror);
    assert_eq!(values(&standby, "gone"), json!(["old"]));
    assert_fails(
        &standby,
        &format!("migrate --from {} --follow --prune 7", primary.bootstrap()),
        2,
        "needs a unit",
    );
    let _mirror = Mirror::start(&primary, &standby, &["--prune", "1s"]);
    await_values(&standby, "pruned", &["new"]);
    await_problems(&standby, &[]);
    assert_fails(&standby, "topic describe gone", 3, "gone");
}

#[test]
fn only_the_mirror_shortens_retention_and_a_promotion_names_what_differs() {
    let (primary, standby) = (broker(), broker());
    ottla(&primary, "topic create t --partitions 1 --config retention.ms=-1");
    produce(&primary, "t", "0\n1\n");
    ottla(&primary, "group reset readers --topic t --to 1");
    let _mirror = Mirror::start(&primary, &standby, &[]);
    await_column(&standby, "group describe readers", "committed", &json!([1]));
    for change in [
        "config unset topic t retention.ms",
        "config set topic t retention.ms=99999999",
        "config set topic t cleanup.policy=compact",
        "config set broker all log.retention.bytes=9999999999",
        "topic alter t --partitions 2",
    ] {
        assert_fails(&standby, change, 5, "is a mirrored copy");
    }
    ottla(&primary, "topic alter t --partitions 2 --config retention.ms=99999999");
    ottla(&standby, "group reset readers --topic t --to 2");
    await_column(&standby, "config describe topic t retention.ms", "value", &json!(["99999999"]));
    await_column(&standby, "topic describe t", "end", &json!([2, 0]));
    produce(&standby, "twice", "own\n");
    produce(&primary, "twice", "other\n");
    await_problems(&standby, &["t group", "twice conflict"]);

    let promoted = run(&standby, &["migrate", "--promote", "--yes"]);
    let remarks = text(&promoted.stderr);
    assert!(
        remarks.contains("group readers") && remarks.contains("topic twice was not promoted"),
        "{remarks}"
    );
    assert_eq!(promoted.status.code(), Some(1));
    produce(&standby, "t", "open\n");
    ottla(&standby, "config unset topic t retention.ms");
}

#[test]
fn a_second_mirror_waits_unless_it_has_other_topics() {
    let (primary, standby) = (broker(), broker());
    ["t", "other", "extra"].iter().for_each(|name| produce(&primary, name, "0\n"));
    let mut first = Mirror::start(&primary, &standby, &["--topic", "t"]);
    await_values(&standby, "t", &["0"]);
    let mut beside = Mirror::start(&primary, &standby, &["--topic", "other"]);
    await_values(&standby, "other", &["0"]);
    let mut second = Mirror(spawn(
        &standby,
        &["migrate", "--from", &primary.bootstrap(), "--follow", "--topic", "t|extra"],
    ));
    let lines = lines_of(second.0.stderr.take());
    wait_until(TIMEOUT, "its note", || lines.try_iter().find(|line| line.contains("this one waits")));
    wait_until(TIMEOUT, "a warning", || {
        lines.try_iter().find(|line| line.contains("extra: it is not copied"))
    });
    produce(&primary, "t", "1\n");
    await_values(&standby, "t", &["0", "1"]);
    assert_eq!(first.0.try_wait().expect("a child"), None);
    drop(first);
    produce(&primary, "t", "2\n");
    await_values(&standby, "t", &["0", "1", "2"]);
    await_values(&standby, "extra", &["0"]);
    assert_fails(
        &primary,
        &format!("migrate --from {} --follow", standby.bootstrap()),
        5,
        "is a standby of the target",
    );
    ottla(&standby, &format!("migrate --from {} --finish", primary.bootstrap()));
    assert_eq!([end_of(&mut second.0), end_of(&mut beside.0)], [Some(0); 2]);
}

/// The data directory is that release's, and the copy is made with the requests that its mirror sends.
#[test]
fn a_standby_of_15119d36_is_continued() {
    let (primary, place) = (broker(), crate::releases::unpack("15119d36", 10));
    let standby = release_data::options(&place.path().join("clean"), 10).start();
    produce(&primary, "t", "0\n");
    let copy = copy_batches(&primary, &standby, &[0]);
    alter(&standby, ROUND, &[WantedCopy { round_time_ms: 1, end_offsets: vec![1], ..copy.clone() }], &[]);
    let _mirror = Mirror::start(&primary, &standby, &["--topic", "t|gone"]);
    ["t", "gone"].iter().for_each(|name| produce(&primary, name, "1\n"));
    await_values(&standby, "t", &["0", "1"]);
    await_values(&standby, "gone", &["1"]);
    ottla(&primary, "topic delete gone --yes");
    ottla(&primary, "group reset billing --topic t --to 2");
    await_column(&standby, "group describe billing", "committed", &json!([2]));
    await_problems(&standby, &["gone deleted"]);
    produce(&primary, "t", "2\n");
    await_values(&standby, "t", &["0", "1", "2"]);
    assert_eq!(topic_id(&standby), copy.topic_id);
}
