//! Copies that would lack something, or whose records would expire, and healthy ones that leave no trace.

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::cli::Mirror;
use ottla_integration_tests::wire::Connection;
use tempfile::TempDir;

use super::*;

const AUTHORIZER: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
const SMALL: (&str, &str) = ("offsets.topic.num.partitions", "1");
const LONG_AGO_MS: i64 = 1_500_000_000_000;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn ottla(broker: &Broker, line: &str) -> Vec<Value> {
    rows(broker, &words(line))
}

#[track_caller]
fn assert_says(broker: &Broker, line: &str, code: i32, expected: &str) {
    let errors = told(broker, &words(line), code);
    assert!(errors.contains(expected), "{line}: {errors}");
}

fn location() -> (TempDir, String) {
    let directory = tempfile::tempdir_in(work_directory()).expect("a directory");
    let path = directory.path().display().to_string();
    (directory, path)
}

fn column(broker: &Broker, line: &str, key: &str) -> Value {
    ottla(broker, line).iter().map(|row| row[key].clone()).collect()
}

/// Its user may do anything with a resource until that has an ACL. The topic `secret` is hidden.
fn with_hidden_topic() -> Broker {
    let broker = Broker::start_with(&[AUTHORIZER, SMALL, ("allow.everyone.if.no.acl.found", "true")]);
    ottla(&broker, "topic create open secret");
    ottla(&broker, "acl add other --allow read --topic secret");
    broker
}

#[test]
fn a_backup_without_a_hidden_topic_fails_and_says_so_later() {
    let (source, target, (_directory, place)) =
        (with_hidden_topic(), Broker::start_with(&[SMALL]), location());
    let lack = "incomplete: topic secret: it is not copied";
    assert_says(&source, &format!("backup {place}"), 1, lack);
    assert_eq!(column(&source, &format!("backup {place} --list"), "condition"), json!(["partial"]));
    assert_says(&source, &format!("backup {place} --verify"), 1, lack);
    ottla(&target, &format!("restore {place} --no-acls --topic open"));
    assert_says(&target, &format!("restore {place} --no-acls"), 1, lack);
    assert_says(
        &target,
        &format!("migrate --from {} --no-acls --exclude-topic open", source.bootstrap()),
        1,
        lack,
    );

    ottla(&source, &format!("backup {place} --exclude-topic secret"));
    ottla(&source, &format!("backup {place} --verify"));
}

#[test]
fn without_describe_on_the_cluster_only_a_selection_is_complete() {
    let (source, (_directory, place)) = (with_hidden_topic(), location());
    ottla(&source, "acl add other --allow describe --cluster");
    let errors =
        told(&source, &words(&format!("backup {place} --topic open --no-groups --no-acls --no-quotas")), 0);
    assert!(!errors.contains("note"), "{errors}");
    let remembered = text(&run(&source, &words("errors --output json")).stdout);
    assert!(!remembered.contains("AUTHORIZATION_FAILED"), "{remembered}");
    let errors = told(&source, &["backup", &place], 1);
    for subject in ["topics", "groups", "ACLs", "quotas"] {
        assert!(errors.contains(&format!("incomplete: {subject}: ")), "{errors}");
    }
}

#[test]
fn unreadable_offsets_fail_a_backup_and_stop_a_migration() {
    let (source, target, (_directory, place)) =
        (with_hidden_topic(), Broker::start_with(&[SMALL]), location());
    ottla(&source, "group reset billing --topic open --to 0");
    ottla(&source, "acl add other --allow read --group billing");
    for line in [format!("backup {place} --topic open"), format!("backup {place} --verify")] {
        assert_says(&source, &line, 1, "incomplete: group billing");
    }
    let migrate = format!("migrate --from {} --topic open --no-acls", source.bootstrap());
    assert_says(&target, &migrate, 5, "--no-groups");
    assert_eq!(ottla(&target, "topic list").len(), 0);
    ottla(&target, &format!("{migrate} --no-groups"));
}

#[test]
fn a_plan_without_hidden_replicas_fails() {
    let broker = with_hidden_topic();
    ottla(&broker, "topic delete open --yes");
    for line in ["cluster balance", "cluster balance --drain 1 --execute"] {
        assert_says(&broker, line, 1, "1 hidden topic (secret)");
    }
}

#[test]
fn records_that_would_expire_at_once_need_an_option() {
    let source = Broker::start_with(&[("log.retention.check.interval.ms", "86400000")]);
    let (target, (_directory, place)) = (Broker::start_default(), location());
    let mut connection = Connection::open(source.address());
    let topic = connection.create_topic("t", 1, &[]);
    assert_eq!(connection.produce(&topic, &Batch::of(&[b"old"], LONG_AGO_MS).encode(), 9).error_code, 0);
    ottla(&source, &format!("backup {place}"));
    let (restore, migrate) = (format!("restore {place}"), format!("migrate --from {}", source.bootstrap()));
    for line in [&restore, &format!("{restore} --dry-run"), &migrate, &format!("{migrate} --finish")] {
        assert_says(&target, line, 2, "--allow-expired");
    }
    assert_eq!(ottla(&target, "topic list").len(), 0);
    ottla(&target, &format!("{restore} --rename t=kept --config retention.ms=-1"));
    ottla(&target, &format!("{restore} --rename t=expiring --allow-expired"));
    ottla(&target, &format!("{restore} --rename t=expiring"));
    ottla(&target, &format!("{migrate} --allow-expired"));
}

#[test]
fn a_restore_from_a_bucket_heeds_the_default_retention_of_the_target() {
    let (_directory, bucket) = location();
    let _source = tiered(bucket.as_ref());
    let target = Broker::start_with(&[("log.retention.ms", "1")]);
    assert_says(&target, &format!("restore {bucket}"), 2, "t (retention.ms=1,");
}

#[test]
fn a_restore_has_exactly_the_records_up_to_its_time() {
    let (broker, (_directory, place)) = (Broker::start_default(), location());
    ottla(&broker, "topic create t --partitions 1 --config retention.ms=-1");
    for times in [&[1, 2][..], &[3, 6], &[7], &[8, 4], &[9]] {
        let line = |time: &i64| format!("{}\n", json!({"value": "v", "timestamp_ms": LONG_AGO_MS + time}));
        said_with(
            &broker,
            &words("produce t --json --compression zstd"),
            String::from_iter(times.iter().map(line)).as_bytes(),
        );
    }
    ottla(&broker, &format!("backup {place}"));
    ottla(&broker, &format!("restore {place} --rename t=early --until @{}", LONG_AGO_MS + 5));
    said_with(&broker, &["produce", "early"], b"new\n");
    assert_eq!(column(&broker, "consume early", "offset"), json!([0, 1, 2, 6, 7]));

    let too_early = format!("restore {place} --rename t=empty --dry-run --until 2001-01-01");
    assert_says(&broker, &too_early, 0, "begin at 2017-07-14T02:40:00.001Z");

    let later = format!("restore {place} --rename t=late --dry-run --until 2100-01-01");
    assert_says(&broker, &later, 1, "before the requested time");
    ottla(&broker, &format!("{later} --backup 1"));
}

#[test]
fn healthy_copies_cause_no_errors() {
    // Without automatic creation, a request for a missing topic counts as an error at once.
    let start = || Broker::start_with(&[SMALL, ("auto.create.topics.enable", "false")]);
    let (primary, standby, (_directory, place)) = (start(), start(), location());
    ottla(&primary, "topic create t --partitions 1");
    ottla(&primary, &format!("backup {place}"));
    ottla(&standby, &format!("restore {place} --rename t=restored"));
    let mirror = Mirror::start(&primary, &standby, &[]);
    wait_until(TIMEOUT, "the copy", || (ottla(&standby, "topic list").len() == 2).then_some(()));
    ottla(&primary, "topic alter t --partitions 2 --config retention.ms=86400000");
    wait_until(TIMEOUT, "the setting", || {
        (column(&standby, "config describe topic t retention.ms", "value") == json!(["86400000"]))
            .then_some(())
    });
    ottla(&standby, &format!("migrate --from {} --finish", primary.bootstrap()));
    drop(mirror);
    said_with(&primary, &["produce", "t"], b"stranded\n");
    ottla(&primary, &format!("migrate --from {} --failback {place} --finish --yes", standby.bootstrap()));
    for broker in [&primary, &standby] {
        assert_eq!(ottla(broker, "errors"), [Value::Null; 0]);
    }
}

#[test]
fn a_repeated_copy_reports_records_that_were_deleted_on_the_target() {
    let (source, (_directory, place)) = (Broker::start_default(), location());
    said_with(&source, &["produce", "t"], b"a\nb\nc\n");
    ottla(&source, "topic purge t --before 1 --yes");
    ottla(&source, &format!("backup {place}"));
    for line in [format!("restore {place}"), format!("migrate --from {}", source.bootstrap())] {
        let target = Broker::start_default();
        ottla(&target, &line);
        ottla(&target, &line);
        ottla(&target, "topic purge t --yes");
        assert_says(&target, &line, 1, "offsets 1 to 2 of t-0");
        ottla(&target, "topic delete t --yes");
        ottla(&target, &line);
    }
}

#[test]
fn copies_of_single_topics_report_conflicting_schema_ids() {
    let start = || with_registry().start();
    let (source, (_directory, place)) = (start(), location());
    let register = |broker: &Broker, subject: &str, schema: &str| {
        said_with(broker, &["schema", "register", subject, "-", "--type", "avro"], schema.as_bytes());
    };
    ottla(&source, "topic create t t-plain");
    register(&source, "t-value", r#"{"type":"long"}"#);
    ottla(&source, &format!("backup {place} --topic t.*"));
    for line in [format!("restore {place}"), format!("migrate --from {}", source.bootstrap())] {
        let target = start();
        assert!(!told(&target, &words(&format!("{line} --topic t --dry-run")), 0).contains("schemas"));
        register(&target, "other-value", r#"{"type":"string"}"#);
        ottla(&target, &format!("{line} --topic t-plain"));
        assert_says(&target, &format!("{line} --topic t"), 1, "other schemas under the ids 1,");
        ottla(&target, &format!("{line} --topic t --exclude-topic _schemas"));
    }
}
