//! Commands with everyday mistakes: they change nothing, and say what would work.

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{rows, run, run_with, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions};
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
    let both = errors(&open, "topic describe shop.ordres shop.refund", 3);
    assert!(
        both.contains("did you mean shop.orders?") && both.contains("did you mean shop.refunds?"),
        "{both}"
    );

    said(&broker, &words("acl add app --allow read --topic shop.orders"));
    let as_app = |topic| errors(&secured, &format!("topic describe {topic} {}", login(&password)), 5);
    assert!(as_app("shop.order").contains("did you mean shop.orders?"));
    assert!(!as_app("shop.refund").contains("shop.refunds"));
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
fn the_short_key_option_warns_if_its_value_looks_like_a_key() {
    let broker = Broker::start_default();
    said(&broker, &words("topic create t"));
    assert!(errors(&broker.bootstrap(), "produce t -k anna", 0).contains("use --key anna"));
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
