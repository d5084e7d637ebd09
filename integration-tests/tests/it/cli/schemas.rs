//! Schemas on the command line, through the cluster's own client and over HTTP.

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{rows, run_with, said, said_with, text};
use ottla_integration_tests::{Broker, BrokerOptions, http};
use serde_json::json;

const MONEY: &str = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#;

fn order(more: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"total","type":"Money"}}{more}]}}"#)
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// The exit code, and all that was written.
fn outcome(broker: &Broker, line: &str, input: &str) -> (i32, String) {
    let output = run_with(broker, &words(line), input.as_bytes());
    (output.status.code().expect("no signal"), text(&output.stdout) + &text(&output.stderr))
}

/// A broker, and the option that names its registry.
fn with_registry() -> (Broker, String) {
    let address = format!("127.0.0.1:{}", free_port());
    (
        BrokerOptions::default().set("ottla.registry.listener", &address).start(),
        format!("--registry http://{address}"),
    )
}

#[test]
fn schemas_are_checked_registered_and_deleted_both_ways() {
    let (broker, by_url) = with_registry();
    said_with(&broker, &words("schema register money -"), MONEY.as_bytes());
    let (optional, required) =
        (r#",{"name":"note","type":"string","default":""}"#, r#",{"name":"tax","type":"int"}"#);
    for (subject, way) in [("own", ""), ("a/b?", by_url.as_str())] {
        let file = format!("{subject} - --reference Money=money");
        for (line, input, code, expected) in [
            (format!("check {file}"), order(""), 0, "no versions yet"),
            (format!("check {file}"), order(r#",{"name":"x","type":"Nothing"}"#), 2, "Nothing"),
            (format!("register {file}"), order(""), 0, "registered, version 1"),
            (format!("register {file}"), order(""), 0, "unchanged, version 1"),
            (format!("check {file}"), order(required), 1, "tax"),
            (format!("check {file}"), order(r#",{"name":"x","type":"Nothing"}"#), 2, "Nothing"),
            (format!("register {file}"), order(required), 5, "tax"),
            (format!("register {file}"), order(optional), 0, "version 2"),
            (format!("get {subject} --diff 1"), String::new(), 0, r#"+     {"name": "note""#),
            (format!("compatibility {subject}"), String::new(), 0, "BACKWARD (the default)"),
            (format!("compatibility {subject} --set none"), String::new(), 0, "NONE"),
            (format!("check {file}"), order(required), 0, "compatible (level NONE)"),
            (format!("delete {subject} --version 2"), String::new(), 0, "version 2 deleted"),
            (format!("list {subject} --deleted"), String::new(), 0, "AVRO  yes"),
            (format!("delete {subject} --permanent"), String::new(), 0, "permanently"),
            (format!("get {subject}"), String::new(), 3, "ottla schema list"),
        ] {
            let (got, output) = outcome(&broker, &format!("schema {line} {way}"), &input);
            assert!(got == code && output.contains(expected), "{line} {way}: {got}: {output}");
        }
        let [only] = &rows(&broker, &words(&format!("schema list {way}")))[..] else { panic!("one is left") };
        assert_eq!(
            (&only["subject"], &only["id"], &only["type"]),
            (&json!("money"), &json!(1), &json!("AVRO"))
        );
    }
}

#[test]
fn json_becomes_records_and_json_again_and_nothing_is_lost() {
    let (broker, by_url) = with_registry();
    said_with(&broker, &words("schema register t-value -"), MONEY.as_bytes());
    let keys = "syntax = \"proto3\"; message Other {} message Key { string name = 1; }";
    said_with(&broker, &words("schema register t-key -"), keys.as_bytes());
    let schemas = "--schema t-value --key-schema t-key --key-message Key";
    let input = "{\"name\":\"anna\"}={\"cents\":5}\n\n{}={\"cents\":\"five\"}\n";
    let (code, output) = outcome(&broker, &format!("produce t -k = {schemas}"), input);
    assert!(code == 2 && output.contains("line 3") && output.contains("cents"), "{output}");
    assert_eq!(said(&broker, &words("consume t")), "\0\0\0\0\x01\n\n", "the id, and 5 in Avro");

    let line = said(&broker, &words(&format!("consume t --decode -o json {by_url}")));
    assert_eq!(outcome(&broker, "produce t --json", &line).0, 2);
    said_with(&broker, &words(&format!("produce t --json {schemas} {by_url}")), line.as_bytes());
    assert_eq!(
        said(&broker, &words("consume t --decode -k =")),
        "{\"name\":\"anna\"}={\"cents\":5}\n".repeat(2)
    );

    said_with(&broker, &words("produce t --exact"), b"\0\0\0\0\x63?\nplain\n");
    let (code, output) = outcome(&broker, "consume t --from 2 --decode", "");
    assert!(code == 1 && output.starts_with("{\"base64\":\"AAAAAGM/\"}\nplain\n"), "{output}");
    assert!(output.contains("t-0 offset 2: cannot decode the value: schema 99"), "{output}");

    let (_, output) = outcome(&broker, "produce t --key {} --key-schema t-key", "a\n\nb\n");
    assert!(output.contains("3 records"), "an empty value without a schema is a record: {output}");
}

#[test]
fn a_masking_rule_is_not_ignored() {
    let port = free_port();
    let broker = BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{port}")).start();
    said_with(&broker, &words("schema register t-value -"), MONEY.as_bytes());
    let rule =
        json!({"name": "mask", "kind": "TRANSFORM", "type": "CEL_FIELD", "mode": "WRITE", "expr": "0"});
    let body = json!({"ruleSet": {"domainRules": [rule]}}).to_string();
    assert_eq!(http::send(port, "POST", "/subjects/t-value/versions", &body).expect("an answer").0, 200);
    for (options, expected) in [("", 2), ("--schema-version 1", 2), ("--skip-rules", 0)] {
        let (code, output) =
            outcome(&broker, &format!("produce t --schema t-value {options}"), "{\"cents\":5}\n");
        assert!(code == expected && output.contains("rule \"mask\"") == (code == 2), "{options}: {output}");
    }
    assert_eq!(rows(&broker, &words("consume t")).len(), 1);
}

#[test]
fn without_a_registry_the_error_says_what_to_do() {
    let broker = Broker::start_default();
    for line in ["schema list", "consume t --decode", "produce t --schema t-value"] {
        let (code, output) = outcome(&broker, line, "");
        assert!(
            code == 5 && output.contains("ottla.registry.listener") && output.contains("--registry"),
            "{output}"
        );
    }
}
