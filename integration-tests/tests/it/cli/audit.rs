//! `ottla audit`, ACLs for groups of users, and the principals that a refusal names.

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, rows, run, run_with, said, said_with, spawn, text};
use ottla_integration_tests::identity_provider::{CLIENT_ID, ISSUER, IdentityProvider};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::certificates::Authority;

/// The group in the identity provider's tokens.
const GROUP: &str = "one of many groups";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn with_authorizer() -> BrokerOptions {
    BrokerOptions::default()
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
}

/// A broker with an audit topic, a listener for its superuser, and one for a member of [`GROUP`].
struct Audited {
    broker: Broker,
    secured: String,
    token: NamedTempFile,
    _provider: IdentityProvider,
}

impl Audited {
    fn start() -> Audited {
        let (provider, open, secured) = (IdentityProvider::start(), free_port(), free_port());
        let broker = with_authorizer()
            .port(open)
            .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://127.0.0.1:{secured}"))
            .set("sasl.enabled.mechanisms", "OAUTHBEARER")
            .set("sasl.oauthbearer.jwks.endpoint.url", provider.url("http", "keys"))
            .set("sasl.oauthbearer.expected.issuer", ISSUER)
            .set("sasl.oauthbearer.expected.audience", "kafka")
            .set("listener.name.sasl_plaintext.ottla.oauthbearer.groups.claim.name", "groups")
            .set("ottla.audit.topic.enable", true)
            .start();
        let token = NamedTempFile::new().expect("a file");
        std::fs::write(&token, provider.state().grant("kafka")).expect("a file");
        Audited { broker, secured: format!("127.0.0.1:{secured}"), token, _provider: provider }
    }

    /// Checks the exit code, and returns the standard error output.
    #[track_caller]
    fn as_member(&self, line: &str, code: i32) -> String {
        let token = vec!["--oauth-token-file", self.token.path().to_str().expect("a path")];
        let output = run_with(&self.secured, &[words(line), token].concat(), b"x\n");
        assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
        text(&output.stderr)
    }

    fn allow_group(&self, line: &str) {
        said(
            &self.broker,
            &[vec!["acl", "add", "--principal-group", GROUP, "--allow"], words(line)].concat(),
        );
    }
}

#[test]
fn the_audit_trail_shows_who_deleted_a_topic() {
    let audited = Audited::start();
    let broker = &audited.broker;
    said(broker, &words("topic create sales other"));
    audited.allow_group("all --topic sales");
    audited.as_member("topic delete sales", 0);
    wait_until(TIMEOUT, "the event", || {
        text(&run(broker, &["audit"]).stdout).contains("DeleteTopics").then_some(())
    });

    let changes =
        |more: &[&str]| rows(broker, &[&words("audit --topic sales --event change")[..], more].concat());
    let all = changes(&["--all"]);
    let (created, deleted) = (&all[0], &all[all.len() - 1]);
    assert_eq!([&created["api"], &created["principal"]], ["CreateTopics", "User:ANONYMOUS"]);
    assert_eq!([&deleted["api"], &deleted["result"], &deleted["host"]], ["DeleteTopics", "OK", "127.0.0.1"]);
    let time = |event: &Value| format!("@{}", event["time_ms"]);
    for filter in
        [["--principal", CLIENT_ID], ["--principal", &format!("Group:{GROUP}")], ["--since", &time(deleted)]]
    {
        assert_eq!(json!(changes(&filter)), json!([deleted]), "{filter:?}");
    }
    assert_eq!(json!(changes(&["--until", &time(created)])), json!([created]));
    // With this limit, the search reads several windows before it finds the event.
    assert_eq!(rows(broker, &words("audit --topic other -n 1"))[0]["api"], "CreateTopics");
    assert_eq!(json!(changes(&["-n", "1"])), json!([deleted]));
    let names = Vec::from_iter((0..120).map(|number| format!("many-{number}")));
    said(broker, &words(&format!("topic create --partitions 1 {}", names.join(" "))));
    assert_eq!(rows(broker, &words("audit --topic many-* --event change")).len(), names.len());

    assert!(audited.as_member("audit", 5).contains("requires the Read permission on topic __ottla_audit"));
    audited.allow_group("read --topic __ottla_audit");
    assert!(audited.as_member("audit --all", 1).contains("requires the DescribeConfigs permission"));
    assert!(rows(broker, &words("errors --api DescribeConfigs")).is_empty(), "a search causes no denials");
    audited.allow_group("all --cluster");
    assert_eq!(audited.as_member("audit --all", 0), "");
    audited.as_member("audit --since 1h --until 2h", 2);
    said(broker, &words("config set topic __ottla_audit ottla.deletion.protection=false"));
    let first_cause = || {
        let output = run(broker, &words("audit --principal nobody --output json"));
        assert_eq!(output.status.code(), Some(1));
        let row: Value =
            serde_json::from_str(text(&output.stdout).lines().next().expect("a row")).expect("JSON");
        assert_eq!(row["kind"], "incomplete");
        row["cause"].clone()
    };
    assert_eq!(first_cause(), "unprotected");
    said(broker, &words("config set topic __ottla_audit max.message.bytes=1"));
    assert_eq!(first_cause(), "delayed");
    let check = text(&run(broker, &["security", "check"]).stdout);
    assert!(!check.contains("audit") && !check.contains("Group:"), "{check}");
}

#[test]
fn ordinary_commands_of_an_ordinary_user_cause_no_warning_and_no_error() {
    let audited = Audited::start();
    let broker = &audited.broker;
    said(broker, &words("topic create orders"));
    said_with(broker, &["produce", "orders"], b"a\nb\n");
    audited.allow_group("read,write --topic orders");
    audited.allow_group("read --group app");
    for line in [
        "consume orders --group app --count 1",
        "consume orders --tail 1",
        "topic list --last-used",
        "topic describe orders",
        "topic why orders",
        "group list",
        "group describe app --time-lag",
        "group why app",
        "top topics",
        "top groups",
        "transaction hanging",
        "cluster",
        "doctor --topic orders --group app",
    ] {
        assert_eq!(audited.as_member(line, 0), "", "{line}");
        assert_eq!(json!(rows(broker, &["errors"])), json!([]), "{line}");
    }
    for line in ["health", "errors", "top clients"] {
        assert!(audited.as_member(line, 1).contains("the Describe permission on the cluster"), "{line}");
        assert_eq!(json!(rows(broker, &["errors"])), json!([]), "{line}");
    }
}

#[test]
fn every_kind_of_refusal_names_the_principals_that_were_tried() {
    let audited = Audited::start();
    said(&audited.broker, &words("topic create visible hidden"));
    said_with(&audited.broker, &["produce", "visible"], b"x\n");
    audited.allow_group("describe --topic visible");
    for (line, code) in [
        ("topic describe hidden", 5),
        ("topic create new", 5),
        ("topic delete visible", 5),
        ("topic purge visible", 5),
        ("config set topic visible retention.ms=-1", 5),
        ("consume visible", 5),
        ("group describe g", 5),
        ("group reset g --topic visible --to 0", 5),
        ("acl list", 5),
        ("produce visible", 5),
        ("produce hidden --acks leader", 5),
        ("produce visible --acks leader", 1),
        ("produce visible --transaction", 5),
    ] {
        let errors = audited.as_member(line, code);
        assert!(
            errors.contains(&format!("tried the principals User:{CLIENT_ID}, Group:{GROUP}")),
            "{line}: {errors}"
        );
    }
}

#[test]
fn acls_of_a_group_are_separate_from_those_of_a_user_with_that_name() {
    let broker = with_authorizer().start();
    let principals = |line| -> Vec<Value> {
        rows(&broker, &words(line)).iter().map(|row| row["principal"].clone()).collect()
    };
    assert_eq!(principals("acl add --principal-group ops --allow read --topic t"), ["Group:ops"]);
    let user = run(&broker, &words("acl add Group:ops --allow read --topic t"));
    assert!(text(&user.stderr).contains("use --principal-group ops"));
    assert_eq!(principals("acl add User:Group:ops --allow read --topic t"), ["User:Group:ops"]);
    assert_eq!(principals("acl list --principal-group Group:ops"), ["Group:ops"]);
    for line in [
        "acl add --principal-group op* --allow read --topic t",
        "acl add alice --principal-group ops --allow read --topic t",
        "acl add --allow read --topic t",
        "acl remove --principal-group ops --all",
        "acl remove --principal-group=",
    ] {
        assert_eq!(run(&broker, &words(line)).status.code(), Some(2), "{line}");
    }

    // This broker has neither groups nor an audit topic.
    let check = text(&run(&broker, &["security", "check"]).stdout);
    for setting in ["ottla.oauthbearer.groups.claim.name", "ottla.audit.topic.enable"] {
        assert!(check.lines().any(|line| line.starts_with("note") && line.contains(setting)), "{check}");
    }
    let audit = run(&broker, &["audit"]);
    assert_eq!(audit.status.code(), Some(3));
    assert!(text(&audit.stderr).contains("ottla.audit.topic.enable=true"));

    assert_eq!(principals("acl remove --principal-group ops"), ["Group:ops"]);
    assert_eq!(principals("acl list"), ["User:Group:ops"]);
    assert_eq!(principals("acl add --principal-group * --deny read --topic t"), ["Group:*"]);
}

#[test]
fn the_audit_trail_names_accepted_and_rejected_certificates() {
    let (ours, directory) = (Authority::new("ours"), tempfile::tempdir().expect("a directory"));
    let file = |name: &str, content: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).expect("a file");
        path.display().to_string()
    };
    let (ca, open, secured) = (file("ca.pem", &ours.pem), free_port(), free_port());
    let broker = BrokerOptions::default()
        .port(open)
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SSL://127.0.0.1:{secured}"))
        .set("ssl.keystore.location", file("host.pem", &ours.host(&["127.0.0.1"]).store()))
        .set("ssl.truststore.location", &ca)
        .set("ssl.client.auth", "required")
        .set("ssl.principal.mapping.rules", "RULE:^CN=alice,.*$/admin/")
        .set("ottla.audit.topic.enable", true)
        .start();
    let failed = "authentication_failed";
    for (issued, kind, subject, details) in [
        (Some(ours.client("alice")), "change", "CN=alice,", "retention.ms=60000"),
        (Some(ours.client("bob")), failed, "CN=bob,", "no rule"),
        (Some(Authority::new("theirs").client("eve")), failed, "CN=eve,", "a certificate"),
        (Some(ours.expired(&["client"])), failed, "CN=broker", "expired"),
        (None, failed, "", "sent no"),
    ] {
        let own = issued.map(|it| (file("own.pem", &it.certificate), file("own.key", &it.key)));
        let mut line = words("topic create t --config retention.ms=60000 --ca");
        line.push(&ca);
        if let Some((certificate, key)) = &own {
            line.extend(["--certificate", certificate, "--key-file", key]);
        }
        let mut client = spawn(&format!("127.0.0.1:{secured}"), &line);
        let event = wait_until(TIMEOUT, details, || {
            let found = text(&run(&broker, &["audit", "--event", kind, "--output", "json"]).stdout);
            let line = found.lines().find(|line| line.contains(subject) && line.contains(details))?;
            serde_json::from_str::<Value>(line).ok()
        });
        // A rejected client may still be retrying.
        client.kill().and_then(|()| client.wait()).expect("it was started");
        assert_eq!(event["unmapped_name"].is_string(), own.is_some(), "{event}");
        if let Some(name) = event["unmapped_name"].as_str() {
            assert!(rows(&broker, &["audit", "--all", "--principal", name]).contains(&event));
        }
    }
}
