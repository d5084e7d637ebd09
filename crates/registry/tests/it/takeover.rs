//! Records of other registries that the recordings do not have.

use ottla_registry::{Unreadable, Unserved, UnservedSurvey};
use ottla_schema::wire::SchemaId;
use serde_json::json;

use crate::host::{Host, record};

fn value(subject: &str, id: i32, schema: &str) -> String {
    json!({"subject": subject, "version": 1, "id": id, "schema": schema, "deleted": false}).to_string()
}

fn key(subject: &str) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#)
}

fn redpandas_key(subject: &str, seq: i64) -> String {
    format!(r#"{{"keytype":"SCHEMA","seq":{seq},"node":0,"subject":"{subject}","version":1,"magic":1}}"#)
}

#[test]
fn a_record_of_redpanda_counts_only_at_its_seq_and_a_tombstone_anywhere() {
    let mut host = Host::default();
    host.found(&redpandas_key("a", 0), Some(&value("a", 1, r#""int""#))).unwrap();
    let loser = host.found(&redpandas_key("b", 0), Some(&value("b", 1, r#""long""#)));
    assert_eq!(loser, Err(Unreadable::OutOfSequence(0)));
    host.found(&redpandas_key("c", 2), Some(&value("c", 2, r#""long""#))).unwrap();
    let deletion = r#"{"keytype":"DELETE_SUBJECT","seq":3,"node":0,"subject":"c","magic":0}"#;
    host.found(deletion, Some(r#"{"subject":"c"}"#)).unwrap();
    host.found(
        r#"{"keytype":"CONFIG","seq":4,"node":1,"magic":0}"#,
        Some(r#"{"compatibilityLevel":"FULL"}"#),
    )
    .unwrap();
    assert_eq!([host.get("/subjects"), host.get("/subjects?deletedOnly=true")], [json!(["a"]), json!(["c"])]);
    assert_eq!(host.get("/config"), json!({"compatibilityLevel": "FULL"}));
    host.found(&redpandas_key("c", 2), None).unwrap();
    assert_eq!(host.get("/schemas/ids/2"), 40403);
    assert_eq!(host.register("d", record("D", &[])), 3);
}

#[test]
fn what_we_delete_stays_deleted_however_its_keys_were_spelled() {
    let mut host = Host::default();
    let old = r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#;
    for key in [&redpandas_key("a", 0), old] {
        host.found(key, Some(&value("a", 1, r#""int""#))).unwrap();
    }
    host.found(r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, Some(r#"{"compatibilityLevel":"NONE"}"#))
        .unwrap();
    host.ask("PUT /config", json!({"compatibility": "FULL"}));
    assert_eq!(host.compacted().get("/config")["compatibilityLevel"], "FULL");
    for path in ["/config", "/subjects/a", "/subjects/a?permanent=true"] {
        host.delete(path);
    }
    let mut host = host.compacted();
    assert_eq!((host.log.len(), host.get("/subjects?deleted=true")), (1, json!([])));
    assert_eq!(host.get("/config")["compatibilityLevel"], "BACKWARD");
}

#[test]
fn the_first_write_secures_what_another_registry_deleted_by_halves() {
    let mut host = Host::default();
    host.found(
        r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#,
        Some(&value("a", 1, r#""int""#)),
    )
    .unwrap();
    host.found(&key("a"), None).unwrap();
    host.found(&key("b"), Some(&value("b", 7, r#""long""#))).unwrap();
    host.found(r#"{"keytype":"DELETE_SUBJECT","subject":"b","magic":0}"#, Some(r#"{"version":1}"#)).unwrap();
    host.found(r#"{"keytype":"CLEAR_SUBJECT","magic":0}"#, Some("{}")).unwrap();
    assert_eq!(host.compacted().get("/subjects"), json!(["a"]));
    host.ask("PUT /config", json!({"compatibility": "FULL"}));
    let mut host = host.compacted();
    assert_eq!(host.get("/subjects?deleted=true"), json!([]));
    assert_eq!(host.register("c", record("C", &[])), 8);
}

#[test]
fn a_record_that_is_not_understood_is_reported_and_harms_nothing() {
    let mut host = Host::default();
    host.found(&key("a"), Some(&value("a", 1, r#"{"type":"int","doc":""}"#))).unwrap();
    let xml = r#"{"id":9,"schemaType":"XML","schema":"<a/>"}"#;
    for (key, value, why) in [
        ("text", "{}", Unreadable::Key),
        (r#"{"keytype":"ASSOC","magic":0}"#, "{}", Unreadable::Key),
        (r#"{"keytype":"SCHEMA","subject":"a","magic":1}"#, "{}", Unreadable::Key),
        (&key("a"), r#"{"id":"#, Unreadable::Value),
        (r#"{"keytype":"MODE","magic":0}"#, r#"{"mode":"OTHER"}"#, Unreadable::Value),
        (&key("b"), &value("b", 1, r#""long""#), Unreadable::IdTaken(1)),
        (&key("b"), xml, Unreadable::SchemaType),
    ] {
        assert_eq!(host.found(key, Some(value)), Err(why), "{key}");
    }
    assert_eq!(host.registry.apply(99, None, None), Err(Unreadable::Key));
    host.found(&key("c"), Some(&value("c", 1, r#"{"doc": "", "type": "int"}"#))).unwrap();
    assert_eq!(host.get("/subjects"), json!(["a", "c"]));
    assert_eq!(host.register("d", record("D", &[])), 10);
}

#[test]
fn a_stored_schema_that_does_not_parse_is_served_and_can_be_followed() {
    let mut host = Host::default();
    host.found(&key("a"), Some(&value("a", 1, "no schema"))).unwrap();
    assert_eq!(host.get("/schemas/ids/1/schema"), "no schema");
    let refusal = host.refusal("POST /subjects/a/versions", record("A", &[]));
    assert!(refusal.starts_with("version 1 of subject 'a' is invalid"), "{refusal}");
    host.ask("PUT /config/a", json!({"compatibility": "NONE"}));
    assert_eq!(host.register("a", record("A", &[])), 2);
}

#[test]
fn a_rule_set_that_was_found_is_handed_on() {
    let (mut host, rules) = (Host::default(), json!({"domainRules": [{"name": "encrypt"}]}));
    host.found(&key("a"), Some(&json!({"id": 1, "schema": "\"int\"", "ruleSet": rules}).to_string()))
        .unwrap();
    host.delete("/subjects/a/versions/1");
    assert_eq!(host.compacted().get("/schemas/ids/1")["ruleSet"], rules);
    for (id, rules) in [(2, rules), (4, json!({"domainRules": "of the future"}))] {
        let (subject, stored) = (format!("s{id}"), json!({"id": id, "schema": "\"int\"", "ruleSet": rules}));
        host.found(&key(&subject), Some(&stored.to_string())).unwrap();
        assert_eq!(host.register(&subject, json!({"schema": "\"long\""})), id + 1);
        assert_eq!(host.get(&format!("/schemas/ids/{}", id + 1))["ruleSet"], rules);
    }
}

#[test]
fn keys_are_escaped_as_in_java() {
    let mut host = Host::default();
    host.register("caf%C3%A9%22%F0%9F%98%80", record("A", &[]));
    assert_eq!(host.log[0].1.key, key(r#"café\"\uD83D\uDE00"#).as_bytes());
    assert_eq!(host.get("/subjects"), json!(["café\"😀"]));
}

#[test]
fn the_id_of_a_skipped_version_is_not_given_again() {
    let odd = r#"{"id":7,"schema":"{}","references":"none"}"#;
    for (key, value) in [(redpandas_key("a", 40), value("a", 7, "{}")), (key("a"), odd.to_owned())] {
        let mut host = Host::default();
        host.found(&key, Some(&value)).unwrap_err();
        assert_eq!(host.register("b", record("B", &[])), 8, "{key}");
    }
}

#[test]
fn names_and_defaults_that_another_registry_allowed_are_found_decoded_and_kept() {
    let of_enum = |name, symbol, default| json!({"name": "f", "type": {"type": "enum", "name": name, "symbols": [symbol], "default": default}});
    for (field, bytes, decoded) in [
        (json!({"name": "user-id", "type": "int"}), 1, r#"{"user-id":0}"#),
        (json!({"name": "1 \"größe\"", "type": "int"}), 1, r#"{"1 \"größe\"":0}"#),
        (json!({"name": "f", "type": "string", "default": null}), 1, r#"{"f":""}"#),
        (json!({"name": "f", "type": "float", "default": ""}), 4, r#"{"f":0.0}"#),
        (of_enum("my-db.my-enum", "A", "A"), 1, r#"{"f":"A"}"#),
        (of_enum("E", "N/A", "N/A"), 1, r#"{"f":"N/A"}"#),
        (of_enum("E", "A", "B"), 1, r#"{"f":"A"}"#),
    ] {
        let text = |fields| json!({"fields": fields, "name": "R", "type": "record"}).to_string();
        let (mut host, old) = (Host::default(), text(json!([field])));
        host.found(&key("a"), Some(&value("a", 1, &old))).unwrap();
        assert_eq!(host.register("a", json!({"schema": old})), 1, "{field}");
        assert_eq!(host.ask("POST /subjects/a?normalize=true", json!({"schema": old}))["id"], 1, "{field}");
        let schema = host.registry.find(SchemaId::Id(1), "a").unwrap().schema().unwrap();
        assert_eq!(schema.decode(&vec![0; bytes]).unwrap(), decoded);

        let grown = |name, default| json!({"schema": text(json!([field, {"name": name, "type": "int", "default": default}]))});
        assert_eq!(host.ask("POST /subjects/a", grown("more", json!(0))), 40403, "{field}");
        assert_eq!(host.ask("POST /subjects/a", grown("new-flaw", json!(0))), 42201, "{field}");
        assert_eq!(host.register("a", grown("new-flaw", json!(0))), 42201, "{field}");
        assert_eq!(host.register("a", grown("more", json!("0"))), 42201, "{field}");
        assert_eq!(host.register("a", grown("more", json!(0))), 2, "{field}");
        assert_eq!(host.register("b", grown("more", json!(0))), 42201, "{field}");
        host.ask("PUT /config/b", json!({"validateNewSchemas": false}));
        assert_eq!(host.register("b", grown("more", json!(0))), 2, "{field}");
    }
}

#[test]
fn a_survey_names_what_is_not_served_unless_it_was_deleted() {
    let mut survey = UnservedSurvey::default();
    let encrypted = r#"{"id":1,"schema":"{}","ruleSet":{"encodingRules":[{"type":"ENCRYPT_PAYLOAD"}]}}"#;
    for (key, value) in [
        (r#"{"keytype":"ASSOC"}"#, Some("{}")),
        (r#"{"keytype":"NEW"}"#, Some("{}")),
        (r#"{"keytype":"NOOP"}"#, None),
        (&key("a"), Some(encrypted)),
        (&key("b"), Some(r#"{"id":2,"schemaType":"XML","schema":"<a/>"}"#)),
        (&key("b"), None),
    ] {
        survey.apply(0, Some(key.as_bytes()), value.map(str::as_bytes));
    }
    assert_eq!(
        survey.finish(),
        [Unserved::Associations, Unserved::EncryptionKeys, Unserved::Records("NEW".to_owned())].into()
    );
}

#[test]
fn a_stored_pattern_that_cannot_be_evaluated_may_be_kept() {
    let body = |pattern, title| json!({"schemaType": "JSON", "schema": json!({"pattern": pattern, "title": title}).to_string()});
    let (mut host, pattern) = (Host::default(), r"\p{javaMirrored}");
    host.ask("PUT /mode/a", json!({"mode": "IMPORT"}));
    assert_eq!(host.register("a", crate::host::with(body(pattern, "old"), json!({"id": 1}))), 1);
    host.ask("PUT /mode/a", json!({"mode": "READWRITE"}));
    assert_eq!(host.ask("POST /subjects/a", body(pattern, "new")), 40403);
    assert_eq!(host.register("a", body(pattern, "new")), 2);
    assert_eq!(host.register("a", body(r"\p{Nothing}", "new")), 42201);
    assert_eq!(host.register("b", body(pattern, "new")), 42201);
}
