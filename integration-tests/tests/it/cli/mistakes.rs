//! Commands with everyday mistakes: they change nothing, and say what would work.

use ottla_client_sdk::{Acl, Operation, ResourceType};
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, quick_groups, rows, run, run_with, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions, Cluster, sdk, wait_until};
use tempfile::NamedTempFile;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Checks the exit code, and returns the standard error output.
#[track_caller]
fn errors(address: &String, line: &str, code: i32) -> String {
    let output = run_with(address, &words(line), b"{\"user\":\"anna\"}\n");
    assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
    text(&output.stderr)
}

/// A broker with a listener for its superuser, and the address of one on which the user `app` has no permissions yet.
fn with_user(options: BrokerOptions) -> (Broker, String, NamedTempFile) {
    let (open, secured, password) = (free_port(), free_port(), NamedTempFile::new().expect("a file"));
    let broker = options
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .start();
    std::fs::write(&password, "dummy").expect("a file");
    said(
        &broker,
        &["user", "create", "app", "--new-password-file", password.path().to_str().expect("a path")],
    );
    (broker, format!("127.0.0.1:{secured}"), password)
}

fn login(password: &NamedTempFile) -> String {
    format!("--user app --mechanism scram-sha-512 --password-file {}", password.path().display())
}

#[test]
fn altering_a_topic_changes_nothing_unless_every_step_is_valid() {
    let broker = Broker::start_default();
    said(&broker, &words("topic create orders -p 6 -c retention.ms=30d"));
    let state = || {
        let retention = rows(&broker, &words("config describe topic orders retention.ms")).remove(0);
        format!("{} {}", rows(&broker, &words("topic describe orders")).len(), retention["value"])
    };
    assert!(
        errors(&broker.bootstrap(), "topic alter orders -p 3 -c retention.ms=1h", 5)
            .contains("cannot be reduced to 3")
    );
    errors(&broker.bootstrap(), "topic alter orders -p 7 --to 9 -c retention.ms=1h", 5);
    errors(&broker.bootstrap(), "topic alter orders -p 7 -c retention.ms=soon", 5);
    assert_eq!(state(), "6 \"2592000000\"");
    assert_eq!(said(&broker, &words("topic alter orders -p 6")), "topic orders: unchanged\n");
    said(&broker, &words("topic alter orders -p 6 -c retention.ms=1w"));
    assert_eq!(state(), "6 \"604800000\"");
    for (change, result) in [
        ("-c retention.ms=7d", "unchanged"),
        ("--unset segment.ms", "unchanged"),
        ("-c retention.ms=7d -c segment.ms=1d", "altered"),
        ("--unset segment.ms", "altered"),
    ] {
        let output = run(&broker, &words(&format!("topic alter orders {change}")));
        assert_eq!(text(&output.stdout), format!("topic orders: {result}\n"), "{change}");
    }
    for command in ["alter orders", "create refunds"] {
        let refusal = errors(&broker.bootstrap(), &format!("topic {command} -c retension.ms=1h"), 5);
        assert!(
            refusal.contains("correct the name") && refusal.contains("did you mean retention.ms?"),
            "{refusal}"
        );
    }
}

#[test]
fn a_misspelled_name_gets_the_nearest_one_that_the_user_may_see() {
    let (broker, secured, password) =
        with_user(BrokerOptions::default().set("group.initial.rebalance.delay.ms", 0));
    said(&broker, &words("topic create shop.orders shop.refunds"));
    said_with(&broker, &words("produce shop.orders"), b"a\n");
    said(&broker, &words("consume shop.orders --group analytics --count 1"));
    let open = broker.bootstrap();
    assert!(errors(&open, "consume shop.order", 3).contains("did you mean shop.orders?"));
    assert!(errors(&open, "group why analitics", 3).contains("did you mean analytics?"));
    assert!(errors(&open, "config describe group analitics", 0).contains("did you mean analytics?"));
    let mistyped = "config set group analitics share.auto.offset.reset=earliest";
    assert!(errors(&open, mistyped, 3).contains("did you mean analytics?"));
    errors(&open, &mistyped.replace("analitics", "analytics2 --yes"), 0);
    errors(&open, &mistyped.replace("analitics", "analytics2"), 0);
    assert!(!errors(&open, "config describe group analytics", 0).contains("did you mean"));
    let both = errors(&open, "topic describe shop.ordres shop.refund", 3);
    assert!(
        both.contains("did you mean shop.orders?") && both.contains("did you mean shop.refunds?"),
        "{both}"
    );

    said(&broker, &words("acl add app --allow read --topic shop.orders"));
    let as_app = |topic| errors(&secured, &format!("topic describe {topic} {}", login(&password)), 5);
    assert!(as_app("shop.order").contains("did you mean shop.orders?"));
    assert!(!as_app("shop.refund").contains("shop.refunds"));

    let describe = format!("group describe analitics {}", login(&password));
    assert!(!errors(&secured, &describe, 5).contains("analytics"));
    said(&broker, &words("acl add app --allow read --group analytics"));
    assert!(errors(&secured, &describe, 5).contains("did you mean analytics?"));
}

#[test]
fn a_reset_sets_no_offset_unless_the_user_may_read_every_topic() {
    let (broker, secured, password) = with_user(BrokerOptions::default());
    said(&broker, &words("topic create a b"));
    said(&broker, &words("acl add app --allow read --topic a --group g"));
    said(&broker, &words("acl add app --allow describe --topic b"));
    let refusal = errors(&secured, &format!("group reset g -t a -t b --to end {}", login(&password)), 5);
    assert!(refusal.contains("topic b") && refusal.contains("nothing was changed"), "{refusal}");
    assert_eq!(run(&broker, &words("group describe g")).status.code(), Some(3));
}

#[test]
fn a_reset_covers_partitions_without_a_commit_and_refuses_implausible_targets() {
    let broker = Broker::start_with(&[("ottla.console.hosts", "node")]);
    said(&broker, &words("topic create t -p 3"));
    said_with(&broker, &words("produce t -p 1"), b"a\n");
    said(&broker, &words("group reset billing -t t -p 0 --to end"));
    for (line, advice) in [
        ("billing --all-topics --shift 1", "t-1: there is no committed offset"),
        ("billing --all-topics --to @1200", "since 1970"),
        ("billing --all-topics --to 1200", "--to end"),
        ("biling -t t --to end", "--new"),
    ] {
        assert!(errors(&broker.bootstrap(), &format!("group reset {line}"), 2).contains(advice), "{line}");
    }
    let preview = |query: &str| {
        let path = format!("/console/group/reset?name=billing&{query}");
        ottla_integration_tests::http::get(broker.http_port(), &path).expect("a page").1
    };
    assert!(preview("to=latest").contains("t:0:0 t:1:1 t:2:0"));
    assert!(preview("to=time&value=1200").contains("since 1970"));
    assert_eq!(rows(&broker, &words("group reset billing --all-topics --to beginning")).len(), 3);
    said(&broker, &words("group reset biling -t t --to end --new"));
}

#[test]
fn acls_without_effect_are_not_added_and_literal_names_differ_from_prefixes() {
    let (broker, _, _password) = with_user(BrokerOptions::default());
    for line in ["Group:interns --topic t", "user:erin --topic t", "erin\r --topic t", "erin --group *-eu"] {
        errors(&broker.bootstrap(), &format!("acl add --deny read {line}"), 2);
    }
    errors(&broker.bootstrap(), "user create user:erin", 2);
    sdk::run(async {
        let literal = Acl::deny("User:erin", Operation::Read, ResourceType::Topic, "shop.*");
        sdk::client(&broker.bootstrap()).await.admin().create_acls(&[literal]).await.expect("added");
    });
    said(&broker, &words("acl add erin --deny read --topic shop.*"));
    errors(&broker.bootstrap(), "acl remove erin --topic shop.* --topic other", 3);
    assert!(errors(&broker.bootstrap(), "acl remove erin", 2).contains("include a denial"));
    let listed = said(&broker, &words("acl list"));
    assert!(
        listed.lines().count() == 3 && listed.contains("LITERAL") && listed.contains("PREFIXED"),
        "{listed}"
    );
    assert_eq!(rows(&broker, &words("acl remove erin --topic shop.*")).len(), 2);
}

#[test]
fn a_replay_that_cannot_check_for_newer_values_sends_no_keys() {
    let (broker, secured, password) = with_user(BrokerOptions::default());
    said(&broker, &words("topic create dlq t"));
    said_with(&broker, &words("produce dlq --key k"), b"v\n");
    said(&broker, &words("acl add app --allow read --topic dlq --group *"));
    said(&broker, &words("acl add app --allow write --topic t --transactional-id *"));
    let line = format!("replay dlq --into t --yes {}", login(&password));
    assert!(errors(&secured, &line, 1).contains("DescribeConfigs"));
    said(&broker, &words("acl add app --allow describe-configs --topic t"));
    assert_eq!(errors(&secured, &line, 0), "1 record replayed from dlq\n");
    let remembered = said(&broker, &words("errors"));
    assert!(!remembered.contains("CLUSTER_AUTHORIZATION_FAILED"), "{remembered}");
}

#[test]
fn an_operation_that_does_not_apply_to_its_resource_is_refused() {
    let (broker, _, _) = with_user(BrokerOptions::default());
    for line in [
        "--deny read --cluster",
        "--allow write --group g",
        "--deny read --topic t --cluster",
        "--allow read,write --group g",
    ] {
        assert!(
            errors(&broker.bootstrap(), &format!("acl add erin {line}"), 2).contains("does not apply"),
            "{line}"
        );
    }
    said(&broker, &words("acl add erin --allow read,write --topic t --group g"));
    said(&broker, &words("acl add erin --deny all --cluster"));
    assert_eq!(rows(&broker, &words("acl list erin")).len(), 4);
}

#[test]
fn the_short_key_option_is_refused_if_its_value_looks_like_a_key() {
    let broker = Broker::start_default();
    said(&broker, &words("topic create t"));
    assert!(errors(&broker.bootstrap(), "produce t -k anna", 2).contains("use --key anna"));
    assert_eq!(said(&broker, &words("consume t")), "");
    errors(&broker.bootstrap(), "produce t --key-separator anna", 0);
    assert!(!errors(&broker.bootstrap(), "produce t -k :", 0).contains("warning"));
}

#[test]
fn a_record_above_the_limit_for_requests_is_not_retried_if_the_limit_can_be_read() {
    let (broker, secured, password) =
        with_user(BrokerOptions::default().set("socket.request.max.bytes", 2 << 20));
    said(&broker, &words("topic create files -c max.message.bytes=8MiB"));
    let [large, small] = [3 << 20, 10].map(|bytes| {
        let file = NamedTempFile::new().expect("a file");
        std::fs::write(&file, vec![b'x'; bytes]).expect("a file");
        file
    });
    let line = format!("produce files --whole {} {}", large.path().display(), small.path().display());
    let refusal = errors(&broker.bootstrap(), &line, 1);
    assert!(
        refusal.contains("socket.request.max.bytes=2097152")
            && refusal.contains("1 record to files, 1 refused"),
        "{refusal}"
    );

    said(&broker, &words("acl add app --allow write --topic files"));
    let line = format!("produce files --whole {} --timeout 5s {}", large.path().display(), login(&password));
    let timeout = errors(&secured, &line, 1);
    assert!(
        timeout.contains("probably exceeds its socket.request.max.bytes") && !timeout.contains("TLS"),
        "{timeout}"
    );
}

#[test]
fn a_misspelled_subject_is_refused_and_a_new_one_is_not() {
    let listener = format!("127.0.0.1:{}", free_port());
    let broker = BrokerOptions::default().set("ottla.registry.listener", listener).start();
    let file = NamedTempFile::with_suffix(".avsc").expect("a file");
    std::fs::write(&file, r#""string""#).expect("a file");
    let path = file.path().display();
    said(&broker, &words(&format!("schema register orders-value {path}")));
    for (line, code) in [
        (format!("schema check order-value {path}").as_str(), 2),
        ("schema compatibility order-value --set none", 2),
        ("produce orders --schema order-value", 3),
        (format!("schema register order-value {path}").as_str(), 2),
    ] {
        assert!(errors(&broker.bootstrap(), line, code).contains("did you mean orders-value?"), "{line}");
    }
    for line in [
        "check orders-value",
        "check users-value",
        "check order-value --new",
        "register order-value --new",
        "register order-value",
        "register orders-key",
    ] {
        assert_eq!(errors(&broker.bootstrap(), &format!("schema {line} {path}"), 0), "", "{line}");
    }
}

#[test]
fn a_syntax_error_in_a_schema_names_the_file() {
    let listener = format!("127.0.0.1:{}", free_port());
    let broker = BrokerOptions::default().set("ottla.registry.listener", listener).start();
    let file = NamedTempFile::with_suffix(".proto").expect("a file");
    std::fs::write(&file, "message A { int32 a = }").expect("a file");
    let path = file.path().display().to_string();
    said_with(&broker, &words("schema register s -"), br#"syntax = "proto3"; message A {}"#);
    for command in ["check", "register"] {
        let error = errors(&broker.bootstrap(), &format!("schema {command} s {path}"), 2);
        assert!(error.contains(&path), "{error}");
    }
}

#[test]
fn the_tail_of_a_partition_is_counted_in_records() {
    let broker = Broker::start_default();
    said(&broker, &words("topic create t -p 1"));
    for input in ["1\n2\n3\n", "4\n", "5\n"] {
        said_with(&broker, &words("produce t --transaction"), input.as_bytes());
    }
    for (options, expected) in [
        ("0", ""),
        ("1", "5"),
        ("2", "45"),
        ("4", "2345"),
        ("7", "12345"),
        ("99", "12345"),
        ("2 --to 5", "34"),
    ] {
        let records = said(&broker, &words(&format!("consume t --tail {options}")));
        assert_eq!(records.replace('\n', ""), expected, "{options}");
    }
    assert!(errors(&broker.bootstrap(), "consume t --tail 5m", 2).contains("--from 5m"));
}

#[test]
fn without_acknowledgements_records_are_unconfirmed_and_certain_refusals_are_reported() {
    let (broker, secured, password) = with_user(BrokerOptions::default());
    said(&broker, &words("topic create users -c cleanup.policy=compact"));
    said(&broker, &words("topic create tiny -c max.message.bytes=80"));
    said(&broker, &words("acl add app --allow describe --topic users"));
    let open = broker.bootstrap();
    let sent = errors(&open, "produce users --acks 0 --key anna", 0);
    assert!(sent.contains("1 record to users (sent, but not confirmed"), "{sent}");
    for (address, options, reason) in [
        (&open, "users", "requires keys"),
        (&open, "tiny", "max.message.bytes=80"),
        (&secured, &format!("users --key anna {}", login(&password)), "lacks the Write permission"),
    ] {
        let refusal = errors(address, &format!("produce --acks 0 {options}"), 1);
        assert!(refusal.contains(reason) && refusal.contains("0 records to"), "{refusal}");
    }
}

#[test]
fn a_throttled_consumer_is_not_idle() {
    let broker = quick_groups();
    said(&broker, &words("topic create t -p 1"));
    let input = format!("{}\n", "x".repeat(999)).repeat(3000);
    said_with(&broker, &words("produce t"), input.as_bytes());
    said(&broker, &words("quota set --default-client-id --fetch 200KiB"));
    let output = run(&broker, &words("consume t --group g --idle-exit 2s"));
    assert!(text(&output.stderr).contains("a quota is throttling"), "{}", text(&output.stderr));
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), input.len()));
}

#[test]
fn an_offline_partition_and_its_broker_are_named() {
    let mut cluster = Cluster::start(&[("group.initial.rebalance.delay.ms", "0")]);
    said(&cluster, &words("topic create solo -p 3 --replicas 1"));
    said(&cluster, &words("group reset g -t solo --to beginning"));
    cluster.brokers[2].stop();
    let offline = wait_until(TIMEOUT, "a partition without a leader", || {
        let partitions = text(&run(&cluster, &words("topic describe solo --output json")).stdout);
        let mut rows =
            partitions.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        rows.find(|row| row["leader"].is_null())
    });
    let (address, place) = (cluster.bootstrap(), format!("solo-{}", offline["partition"]));
    let failure = errors(&address, "consume solo --group g --idle-exit 1s", 4);
    assert!(failure.contains(&format!("{place} could not be read")), "{failure}");
    errors(&address, "consume solo --timeout 2s", 4);
    let refusal = errors(&address, "group reset g -t solo --to end --timeout 5s", 4);
    assert!(refusal.contains(&place) && refusal.contains("has no leader"), "{refusal}");
    let id = &offline["replicas"][0];
    let refusal = errors(&address, &format!("config set broker {id} log.cleaner.threads=2"), 4);
    assert!(refusal.contains(&format!("broker {id} is offline")), "{refusal}");
}
