//! What users of Kafka's scripts, kcat and rpk expect of `ottla`.

use ottla_client_sdk::{Client, TopicPartition};
use ottla_integration_tests::cli::{quick_groups, rows, run, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions};
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// These fields of each row.
fn fields(broker: &Broker, line: &str, keys: &str) -> Value {
    let of_row = |row: &Value| keys.split(' ').map(|key| row[key].clone()).collect::<Value>();
    rows(broker, &words(line)).iter().map(of_row).collect()
}

#[test]
fn patterns_units_dates_and_formats_are_understood() {
    let broker = Broker::start_default();
    let ottla = |line| said(&broker, &words(line));
    ottla("topic create log-a log-b catalog-c __log __amazon_msk_canary -c retention.ms=36500d");
    ottla("config set topic log-a retention.bytes=1GiB");
    let set = fields(&broker, "config describe topic log-a retention.bytes retention.ms", "value");
    assert_eq!(set, json!([["1073741824"], ["3153600000000"]]));

    let records = br#"{"value": "old", "timestamp_ms": 86399999}
{"key": "k", "value": "new", "timestamp_ms": 86400000, "headers": [{"key": "a", "value": "1"}, {"key": "b", "value": null}]}"#;
    said_with(&broker, &words("produce log-a --json"), records);
    let all =
        ottla(r"consume log-a --from 1970-01-02 --kcat-format %t/%p/%o/%T/%k/%K/%s/%v/%S/%h/%R%%\x41\n");
    assert_eq!(all, "log-a/0/1/86400000/k/1/new/new/3/a=1,b=NULL/\0\0\0\x03%A\n");
    assert_eq!(ottla("consume --regex log-.* --to 1970-01-02 --kcat-format %K:%v"), "-1:old");
    assert!(ottla("topic list -o json").starts_with('{'));

    let logs = json!([["log-a"], ["log-b"]]);
    for line in ["topic list -r log.*", "topic describe -r log.*", "topic delete -r log.* --dry-run"] {
        assert_eq!(fields(&broker, line, "topic"), logs, "{line}");
    }
    let unconfirmed = run(&broker, &words("topic delete -r .*"));
    assert_eq!(unconfirmed.status.code(), Some(2));
    assert!(text(&unconfirmed.stdout).contains("topic log-a: would be deleted"));
    assert_eq!(run(&broker, &words("topic delete -r log --yes")).status.code(), Some(3));
    assert_eq!(run(&broker, &words("topic delete log.* --yes")).status.code(), Some(3));
    assert_eq!(
        fields(&broker, "topic delete -r .* --yes", "topic"),
        json!([["__log"], ["catalog-c"], ["log-a"], ["log-b"]])
    );
    ottla("topic describe __amazon_msk_canary");
}

#[test]
fn groups_are_listed_with_their_lag_and_forget_a_topic() {
    let broker = quick_groups();
    let ottla = |line| said(&broker, &words(line));
    ottla("topic create a b");
    for topic in ["a", "b"] {
        said_with(&broker, &["produce", topic], b"1\n2\n3\n");
    }
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let admin = Client::connect(&broker.bootstrap()).await.expect("a client").admin();
        for (group, a, b) in [("behind", 1, 2), ("beyond", 3, 9), ("done", 3, 3), ("partly", 1, 9)] {
            let offsets = [(TopicPartition::new("a", 0), a), (TopicPartition::new("b", 0), b)];
            admin.set_committed_offsets(group, &offsets).await.expect("committed");
        }
    });
    ottla("group reset shared --share -t a -t b --to 1");
    let lags = || fields(&broker, "group list", "lag lag_min");
    assert_eq!(lags(), json!([[3, 3], [null, null], [0, 0], [null, 2], [4, 4]]));
    let table = ottla("group list");
    let last = table.lines().filter_map(|line| line.split(' ').next_back());
    assert_eq!(last.collect::<Vec<_>>(), ["LAG", "3", "-", "0", "2+", "4"]);
    assert!(ottla("group describe beyond").contains("lag unknown"));
    assert_eq!(fields(&broker, "group describe beyond", "lag"), json!([[0], [null]]));

    ottla("group delete-offsets partly --topic b");
    ottla("group delete-offsets shared --topic b");
    assert_eq!(run(&broker, &words("group delete-offsets partly -t a -t b")).status.code(), Some(3));
    assert_eq!(lags(), json!([[3, 3], [null, null], [0, 0], [2, 2], [2, 2]]));
}

#[test]
fn a_refusal_without_a_message_gets_the_brokers_reason() {
    let broker = Broker::start_default();
    said(&broker, &words("topic create t --config cleanup.policy=compact"));
    assert_says(&broker, "topic purge t", 5, "POLICY_VIOLATION: cleanup.policy does not allow");
}

/// Runs a command that has to end with this exit code, and to say this on standard error.
#[track_caller]
fn assert_says(broker: &Broker, line: &str, code: i32, part: &str) {
    let output = run(broker, &words(line));
    assert!(output.status.code() == Some(code) && text(&output.stderr).contains(part), "{line}: {output:?}");
}

#[test]
fn commands_that_delete_or_rewind_never_guess() {
    let broker = Broker::start_default();
    let ottla = |line| said(&broker, &words(line));
    ottla("topic create t --partitions 2");
    said_with(&broker, &words("produce t --partition 0"), b"a\r\nb\r\nc\r\n");
    assert_says(&broker, "group reset readers -t t --to 0", 0, "\"readers\" did not exist, and was created");
    for (line, code, part) in [
        ("topic purge t --before 4", 2, "beyond the end of every selected partition, which is 3 at most"),
        ("topic purge t --before 1 --partitions 1", 2, "which is 0 at most"),
        ("topic purge t --before 1769860800000", 2, "use @1769860800000"),
        ("topic purge t --before @1769860800000000", 2, "looks like microseconds"),
        ("topic purge t --before 2206-01-31", 2, "after every record"),
        ("topic purge t --before 1 --partitions 0-2", 3, "partition"),
        ("topic purge t --before 1969-12-31T23:59:59.999Z", 0, ""),
        ("restore nowhere --until @1769860800", 2, "use @1769860800000"),
        ("group reset readers -t t --to @1769860800", 2, "use @1769860800000"),
        ("group reset readers -t t --to 1769860800000", 2, "use @1769860800000"),
        (
            "group reset readers -t t --to 2 --dry-run",
            0,
            "t-1 has no offset 2, so the nearest offset, 0, is used",
        ),
        ("group reset readers -t t --to 9", 2, "beyond the end of every selected partition"),
        ("group reset readers --all-topics -p 7 --to end", 3, "no partitions 7"),
        ("group reset reader -t t --to end --dry-run", 2, "did you mean readers?"),
        ("consume t --from 5m --to 10m", 2, "--from is after --to"),
        ("consume t --from 20260131", 2, "use 2026-01-31"),
        ("topic delete -r t u-* --dry-run", 0, "no topic matches u-* (did you mean 'u-.*'?)"),
        ("topic list t u", 0, "there is no topic u"),
        ("topic move u --cancel", 3, "topic u"),
        ("config unset broker all log.retention.mss", 0, "log.retention.mss is not set"),
    ] {
        assert_says(&broker, line, code, part);
    }
    assert_eq!(ottla("consume t"), "a\nb\nc\n");
    assert_eq!(fields(&broker, "group describe readers", "committed"), json!([[0], [0]]));
    assert_eq!(fields(&broker, "group reset readers -t t -p 0 --to 1", "is_new_group"), json!([[false]]));
    assert_eq!(fields(&broker, "topic purge t --before 3", "deleted"), json!([[3], [0]]));
}

#[test]
fn lines_for_other_tools_do_the_same_here() {
    let broker = Broker::start_default();
    let ottla = |line| said(&broker, &words(line));
    ottla("topics --create --topic t --partitions 1 --replication-factor 1");
    said_with(
        &broker,
        &words("topic produce t --property parse.key=true --property key.separator=:"),
        b"a:1\nb:2\n",
    );
    assert_eq!(
        ottla("consume --topic t --from-beginning --max-messages 1 --property print.key=true"),
        "a\t1\n"
    );
    assert_eq!(ottla("topic consume t -o -1"), "2\n");

    let reset = "groups --reset-offsets --group g --topic t --to-latest";
    assert_eq!(fields(&broker, reset, "result"), json!([["would be set"]]));
    assert_eq!(fields(&broker, &format!("{reset} --execute"), "committed new"), json!([[null, 2]]));
    assert_eq!(fields(&broker, "group seek g --to start", "committed new"), json!([[2, 0]]));
    ottla("topic add-partitions t --num 2");
    assert_eq!(fields(&broker, "topic list", "partitions"), json!([[3]]));

    let set = ottla("configs --alter --entity-type topics --entity-name t --add-config retention.ms=1000");
    assert_eq!(set, "topic t: altered\n  retention.ms: 604800000 (default) -> 1000\n");
    assert!(ottla("config set topic t retention.ms=1s").starts_with("topic t: unchanged\n"));
    for (line, is_changed) in [
        ("config set topic t retention.ms=1000", false),
        ("config unset topic t segment.ms", false),
        // The value is the default, but the topic no longer inherits it.
        ("config set topic t retention.ms=1000 cleanup.policy=delete", true),
    ] {
        assert_eq!(fields(&broker, line, "result is_changed"), json!([["altered", is_changed]]), "{line}");
    }
    let unset = json!([[[{"key": "retention.ms", "old": "1000", "new": "604800000", "is_hidden": false}]]]);
    assert_eq!(fields(&broker, "config unset topic t retention.ms", "changes"), unset);

    for line in ["consume t --format %k", "topic consume t -f %k"] {
        let refused = run(&broker, &words(line));
        assert!(
            refused.status.code() == Some(2) && text(&refused.stderr).contains("--kcat-format"),
            "{line}"
        );
    }
}

#[test]
fn health_warns_of_a_budget_before_it_refuses_and_still_succeeds() {
    let broker = BrokerOptions::default().set("ottla.partitions.max", 45).start();
    said(&broker, &words("topic create a --partitions 30"));
    assert_eq!(fields(&broker, "health", "nearly_full_budgets"), json!([[[]]]));
    said(&broker, &words("topic create b --partitions 4"));
    for line in ["health", "cluster health"] {
        let health = run(&broker, &words(line));
        let warning = text(&health.stderr);
        assert!(health.status.success(), "{warning}");
        assert!(
            warning.contains("partitions is 84% full") && warning.contains("ottla.partitions.max"),
            "{warning}"
        );
    }
    said(&broker, &words("topic create c --partitions 1"));
}

#[test]
fn health_is_incomplete_without_the_permission_to_describe_the_cluster() {
    let broker = BrokerOptions::default()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found", true)
        .start();
    assert_eq!(fields(&broker, "health", "incomplete broken_links blocked_writes"), json!([[[], [], []]]));
    said(&broker, &words("acl add alice --allow describe --cluster"));
    for line in ["health", "cluster health"] {
        let health = run(&broker, &words(line));
        let (result, reason) = (text(&health.stdout), text(&health.stderr));
        assert!(health.status.code() == Some(1) && result.contains("incomplete"), "{result}");
        assert!(reason.contains("Describe permission on the cluster"), "{reason}");
    }
    let row: serde_json::Value =
        serde_json::from_slice(&run(&broker, &words("health --output json")).stdout).expect("one object");
    assert_eq!((&row["is_healthy"], row["incomplete"].as_array().map(Vec::len)), (&json!(false), Some(1)));
    let why = text(&run(&broker, &words("topic why t --output json")).stderr);
    assert!(why.contains("incomplete: some checks require the Describe permission"), "{why}");
}

#[test]
fn health_warns_of_records_that_were_set_aside_and_still_succeeds() {
    let mut broker = Broker::start_default();
    assert_eq!(fields(&broker, "health", "storage_warnings"), json!([[[]]]));
    broker.stop();
    let name = format!("orders-0.{:032x}-truncated-stray", 7);
    std::fs::create_dir(broker.directory().join(&name)).unwrap();
    broker.start();
    for line in ["health", "cluster health"] {
        let health = run(&broker, &words(line));
        let warning = text(&health.stderr);
        assert!(health.status.success() && warning.contains(&name), "{warning}");
    }
    let health = &rows(&broker, &["health"])[0];
    assert_eq!(health["storage_warnings"][0]["kind"], "records-set-aside");
    assert_eq!((&health["is_healthy"], &health["storage_problems"]), (&json!(true), &json!([])));
    assert!(broker.log_text().contains(&name));
    let is_counted =
        |line: &str| line.starts_with("ottla_log_dir_stray_truncations{") && line.ends_with(" 1");
    assert!(broker.metrics().lines().any(is_counted));
}
