//! Client quotas on the command line.

use ottla_integration_tests::Broker;
use ottla_integration_tests::cli::{rows, run, said, text};
use serde_json::json;

fn words(command: &str) -> Vec<&str> {
    ["quota"].into_iter().chain(command.split(' ')).collect()
}

#[test]
fn quotas_are_set_listed_resolved_and_deleted() {
    let broker = Broker::start_default();
    let quota = |command: &str| said(&broker, &words(command));
    assert_eq!(
        quota("set User:alice --produce 10MiB --fetch 1000000"),
        "user alice: produce 10MiB/s: set\nuser alice: fetch 1000000B/s: set\n"
    );
    quota("set alice --client-id backup --fetch 1KiB");
    quota("set --default-user --default-client-id --produce 1GiB --request-percentage 12.5");
    quota("set --client-id backup --mutations 0.5 --request-percentage 1");
    quota("set --ip ::ffff:10.0.0.7 --connections 5");
    quota("set --default-ip --connections 2000");
    let all = "\
USER       CLIENT-ID  IP         QUOTA               LIMIT
-          backup     -          request-percentage  1%
-          backup     -          mutations           0.5/s
alice      -          -          produce             10MiB/s
alice      -          -          fetch               1000000B/s
alice      backup     -          fetch               1KiB/s
<default>  <default>  -          produce             1GiB/s
<default>  <default>  -          request-percentage  12.5%
-          -          10.0.0.7   connections         5/s
-          -          <default>  connections         2000/s
";
    assert_eq!(quota("list"), all);
    for row in all.lines().skip(1) {
        let [user, client_id, ip, kind, limit] = row.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        let who = if ip == "-" { format!("{user} --client-id {client_id}") } else { format!("--ip {ip}") };
        quota(&format!("delete {who} --only {kind}"));
        quota(&format!("set {who} --{kind} {limit}"));
    }
    quota(r"set \<default> --produce 1");
    assert_eq!(rows(&broker, &words(r"delete \<default>"))[0]["user"], "<default>");
    assert_eq!(quota("list"), all, "what is shown is taken");
    let applying = [
        json!({"user": "alice", "key": "producer_byte_rate", "value": 10 << 20}),
        json!({"user": "alice", "client_id": "backup", "key": "consumer_byte_rate", "value": 1024}),
        json!({"user": null, "client_id": null, "key": "request_percentage", "value": 12.5}),
        json!({"client_id": "backup", "key": "controller_mutation_rate", "value": 0.5}),
    ];
    assert_eq!(rows(&broker, &words("resolve alice --client-id backup")), applying);
    assert_eq!(rows(&broker, &words("resolve")), rows(&broker, &words("list --default-user")));

    assert_eq!(quota("delete alice --only fetch"), "user alice: fetch 1000000B/s: deleted\n");
    assert_eq!(rows(&broker, &words("list alice")), applying[..2]);
    quota("delete alice");
    assert_eq!(rows(&broker, &words("list alice")), applying[1..2]);
    let deleted =
        json!({"ip": "10.0.0.7", "key": "connection_creation_rate", "value": 5, "result": "deleted"});
    assert_eq!(rows(&broker, &words("delete --ip ::ffff:a00:7")), [deleted]);

    let told = r#"api="AlterClientQuotas" changes="user \"alice\": no consumer_byte_rate""#;
    assert!(broker.log_text().contains(told), "the audit log lacks {told}");
}

#[test]
fn a_quota_that_would_limit_nobody_is_refused() {
    let broker = Broker::start_default();
    for (command, code, why) in [
        ("set --produce 1MiB", 2, "an entity is required"),
        ("set alice", 2, "--produce"),
        ("set * --produce 1MiB", 2, "--default-user"),
        ("set Group:ops --produce 1MiB", 2, "groups of users"),
        ("set user:alice --produce 1MiB", 2, "did you mean alice?"),
        ("set alice --produce 0", 2, "at least 1"),
        ("set alice --mutations NaN", 2, "greater than 0"),
        ("set alice --connections 1", 2, "for addresses"),
        ("set alice --default-ip --connections 1", 2, "cannot be used with"),
        ("set --ip 10.0.0.0/8 --connections 1", 5, "is not an IP address"),
        ("delete alice", 3, "`ottla quota list`"),
    ] {
        let output = run(&broker, &words(command));
        let errors = text(&output.stderr);
        assert!(output.status.code() == Some(code) && errors.contains(why), "{command}: {output:?}");
    }
    assert_eq!(said(&broker, &words("list")), "no quotas; create one with `ottla quota set`\n");
}
