//! Rule sets: how they are stored and inherited, and their part in the GUID.

use ottla_schema::wire::SchemaId;
use serde_json::{Value, json};

use crate::host::{Host, record, with};

/// MD5 of `"int"`, and of that with the rule set `mask` in Confluent's order.
const PLAIN: &str = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
const MASKED: &str = "bc744cb3-a94f-3654-2e89-430ae7f50dee";

fn rules(names: &[&str]) -> Value {
    let rule = |name| json!({"name": name, "kind": "TRANSFORM", "mode": "WRITE", "type": "CEL_FIELD", "tags": ["PII"], "params": {"k": "v"}, "expr": "'x'"});
    json!({"domainRules": names.iter().map(rule).collect::<Vec<_>>()})
}

fn masked_int() -> Value {
    json!({"schema": "\"int\"", "ruleSet": rules(&["mask"])})
}

#[test]
fn a_rule_set_is_stored_and_inherited_until_an_empty_one_ends_it() {
    let (mut host, mask) = (Host::default(), json!({"ruleSet": rules(&["mask"])}));
    assert_eq!(host.register("a", record("A", &["x", "y"])), 1);
    assert_eq!(host.register("a", mask.clone()), 2);
    assert_eq!(host.register("b", with(record("A", &["x", "y"]), mask.clone())), 2);
    for _ in 0..2 {
        assert_eq!(host.register("a", record("A", &["x"])), 3);
    }
    assert_eq!(host.compacted().ask("POST /subjects/a", record("A", &["x"]))["ruleSet"], mask["ruleSet"]);
    let other = with(record("A", &["x"]), json!({"ruleSet": rules(&["other"])}));
    assert_eq!(host.ask("POST /subjects/a", other), 40403);
    assert_eq!(host.register("a", json!({"ruleSet": {}})), 4);
    assert_eq!(host.ask("POST /subjects/a/versions", record("A", &[]))["ruleSet"], json!({}));
    assert_eq!(host.get("/schemas?ruleType=CEL_FIELD").as_array().unwrap().len(), 3);
}

#[test]
fn a_config_puts_its_defaults_before_and_its_overrides_behind() {
    let mut host = Host::default();
    host.register("a", json!({"schema": "\"int\"", "ruleSet": rules(&["last", "own", "second"])}));
    host.ask(
        "PUT /config",
        json!({"defaultRuleSet": rules(&["second", "first"]), "overrideRuleSet": rules(&["last"])}),
    );
    for _ in 0..2 {
        assert_eq!(host.register("a", json!({"schema": "\"int\""})), 2);
    }
    assert_eq!(host.get("/schemas/ids/2")["ruleSet"], rules(&["first", "own", "second", "last"]));
    assert_eq!(
        host.ask("PUT /config", json!({"defaultRuleSet": null})),
        json!({"overrideRuleSet": rules(&["last"])})
    );
    host.ask("PUT /mode/b", json!({"mode": "IMPORT"}));
    host.register("b", with(masked_int(), json!({"id": 9})));
    assert_eq!(host.get("/schemas/ids/9")["ruleSet"], rules(&["mask"]));

    // These records are what the bucket keeps.
    let mut restored = Host::default();
    for record in host.registry.records() {
        restored.append(record).unwrap();
    }
    assert_eq!(restored.state(), host.state());
    let mut bare = Host::default();
    bare.register("a", json!({"schema": "\"int\""}));
    assert_eq!(bare.registry.merge(&host.registry).conflicting, ["1"]);
}

#[test]
fn another_spelling_is_the_same_rule_set_and_a_wrong_one_is_refused() {
    let mut host = Host::default();
    let body = |rules| json!({"schema": "\"int\"", "ruleSet": {"domainRules": rules}});
    for rule in [
        json!({"name": "r", "type": "CEL", "tags": ["b", "a"]}),
        json!({"name": "r", "type": "CEL", "tags": ["a", "b"], "mode": "WRITEREAD", "doc": null, "disabled": false}),
    ] {
        assert_eq!(host.register("a", body(json!([rule]))), 1);
    }
    for wrong in [
        json!([{"type": "CEL"}]),
        json!([{"name": "r"}]),
        json!([{"name": "r", "type": "CEL", "mode": "UPGRADE"}]),
        json!([{"name": "r", "type": "CEL", "mode": "READ", "onFailure": "ERROR,NONE"}]),
        json!([{"name": "r", "type": "CEL"}, {"name": "r", "type": "CEL"}]),
        json!("r"),
    ] {
        assert_eq!(
            host.ask("PUT /config", json!({"defaultRuleSet": {"domainRules": wrong}})),
            42210,
            "{wrong}"
        );
        assert_eq!(host.register("a", body(wrong)), 42210);
    }
    assert_eq!(host.register("a", body(json!([{"name": "r", "type": "x".repeat(1 << 20)}]))), 42209);
}

#[test]
fn the_guid_covers_the_rules_and_the_former_one_still_resolves() {
    let mut host = Host::default();
    assert_eq!(host.ask("POST /subjects/a/versions", masked_int())["guid"], MASKED);
    for guid in [PLAIN, MASKED] {
        assert_eq!(host.get(&format!("/schemas/guids/{guid}"))["ruleSet"], rules(&["mask"]));
        assert_eq!(host.get(&format!("/schemas/guids/{guid}/ids")), json!([{"context": ".", "id": 1}]));
        assert!(host.registry.find(SchemaId::Guid(guid.parse().unwrap()), "a").unwrap().is_in("a"));
    }

    assert_eq!(host.register("b", json!({"schema": "\"int\""})), 2);
    assert_eq!(host.get(&format!("/schemas/guids/{PLAIN}"))["ruleSet"], Value::Null);
    assert_eq!(host.get(&format!("/schemas/guids/{PLAIN}/ids")), json!([{"context": ".", "id": 2}]));
}

#[test]
fn a_request_without_rules_finds_an_older_version_with_other_rules() {
    let (mut host, bare) = (Host::default(), json!({"schema": "\"int\""}));
    assert_eq!(host.register("a", masked_int()), 1);
    assert_eq!(host.register("a", json!({"schema": "\"long\"", "ruleSet": rules(&["other"])})), 2);
    assert_eq!(host.ask("POST /subjects/a", bare.clone())["id"], 1);
    assert_eq!(host.register("a", bare), 1);
}

#[test]
fn a_request_without_rules_prefers_a_version_without_them() {
    let (mut host, bare) = (Host::default(), json!({"schema": "\"int\""}));
    assert_eq!(host.register("a", bare.clone()), 1);
    assert_eq!(host.register("a", masked_int()), 2);
    assert_eq!(host.ask("POST /subjects/a", bare.clone())["id"], 1);
    assert_eq!(host.register("a", bare), 1);
}
