use ottla_registry::{BATCH_BYTES_MAX, BODY_BYTES_MAX, Limit, Limits, Size};
use ottla_schema::limits::{REFERENCES, SCHEMA_BYTES};
use serde_json::{Value, json};

use crate::host::{ANYBODY, Host, record, referring, with};

fn limit(host: &mut Host, request: &str, body: Value) -> Option<Limit> {
    let outcome = host.send(&ANYBODY, request, None, &body.to_string());
    assert_eq!(outcome.limit.is_some(), outcome.response.body.contains("42209"), "{:?}", outcome.response);
    outcome.limit
}

#[test]
fn a_full_registry_refuses_to_grow_until_something_is_deleted_for_good() {
    let roomy = Limits::default();
    for (limits, reached) in [
        (Limits { schemas: 1, ..roomy }, Limit::Schemas),
        (Limits { subjects: 1, ..roomy }, Limit::Subjects),
        (Limits { bytes: 60, ..roomy }, Limit::Bytes),
    ] {
        let mut host = Host::with(limits);
        assert_eq!([host.register("a", record("A", &[])), host.register("a", record("A", &[]))], [1, 1]);
        assert_eq!(host.delete("/subjects/a"), json!([1]));
        assert_eq!(limit(&mut host, "POST /subjects/b/versions", record("B", &[])), Some(reached));
        assert_eq!(host.delete("/subjects/a?permanent=true"), json!([1]));
        assert_eq!(host.registry.size(), Size::default());
        assert_eq!(host.register("b", record("B", &[])), 2);
    }
}

#[test]
fn settings_are_limited_too() {
    let mut host = Host::with(Limits { subjects: 1, bytes: 10, ..Limits::default() });
    for (route, body) in [("config", json!({})), ("mode", json!({"mode": "READWRITE"}))] {
        assert_eq!(limit(&mut host, &format!("PUT /{route}/a"), body.clone()), None);
        assert_eq!(limit(&mut host, &format!("PUT /{route}/b"), body), Some(Limit::Subjects));
    }
    assert_eq!(limit(&mut host, "PUT /config/a", json!({"alias": "a long name"})), Some(Limit::Bytes));
}

#[test]
fn a_topic_beyond_the_limits_is_read_whole_and_can_shrink() {
    let (mut source, mut host) = (Host::default(), Host::with(Limits { schemas: 1, subjects: 1, bytes: 1 }));
    for subject in ["a", "b", "c"] {
        source.register(subject, record("A", &[]));
    }
    source.log.into_iter().for_each(|(_, record)| host.append(record).unwrap());
    assert_eq!(
        [host.delete("/subjects/a"), host.delete("/subjects/a?permanent=true")],
        [json!([1]), json!([1])]
    );
    assert_eq!(host.get("/subjects"), json!(["b", "c"]));
}

#[test]
fn a_schema_beyond_its_limits_is_refused_also_by_a_verbose_test() {
    let mut host = Host::default();
    let references = vec![json!({"name": "A", "subject": "a", "version": 1}); REFERENCES + 1];
    for body in
        [json!({"schema": "x".repeat(SCHEMA_BYTES + 1)}), json!({"schema": "x", "references": references})]
    {
        for request in ["POST /subjects/a/versions", "POST /compatibility/subjects/a/versions?verbose=true"] {
            assert_eq!(limit(&mut host, request, body.clone()), Some(Limit::Schema));
        }
    }
    let outcome = host.send(&ANYBODY, "POST /subjects/a", None, &" ".repeat(BODY_BYTES_MAX + 1));
    assert!(outcome.response.body.contains("42209"));
    assert_eq!(host.register(&"a".repeat(1025), record("A", &[])), 42208);
}

#[test]
fn a_chain_of_references_ends_at_the_limit_and_a_circle_at_once() {
    let mut host = Host::default();
    let mut store = |subject: String, id: usize, target: String| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
        let value = with(referring(&subject, &target, &target), json!({"id": id}));
        host.found(&key.to_string(), Some(&value.to_string())).unwrap();
    };
    (1..=REFERENCES + 1).for_each(|n| store(format!("R{n}"), n, format!("R{}", n + 1)));
    store("Own".to_owned(), 5000, "Own".to_owned());
    assert_eq!(
        limit(&mut host, "POST /subjects/a/versions", referring("A", "R1", "R1")),
        Some(Limit::Schema)
    );
    assert_eq!(host.register("a", referring("A", "Own", "Own")), 5001);
}

#[test]
fn ids_and_versions_do_not_wrap_around() {
    let mut host = Host::default();
    host.ask("PUT /mode", json!({"mode": "IMPORT"}));
    host.register("a", with(record("A", &["x"]), json!({"id": i32::MAX, "version": i32::MAX})));
    host.delete("/mode");
    assert_eq!(host.register("a", record("A", &[])), 42202);
    assert_eq!(limit(&mut host, "POST /subjects/b/versions", record("B", &[])), Some(Limit::Schemas));
}

const MIB: usize = 1 << 20;

/// As another registry stores it, with `spaces` after its key.
fn store(host: &mut Host, subject: &str, version: usize, spaces: usize, value: &str) {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1});
    host.found(&(key.to_string() + &" ".repeat(spaces)), Some(value)).unwrap();
}

#[test]
fn a_check_parses_only_so_much_of_the_older_versions() {
    let mut host = Host::default();
    let part = json!({"type": "record", "name": "Part", "doc": "x".repeat(MIB - 100), "fields": []});
    store(&mut host, "part", 1, 0, &json!({"id": 1, "schema": part.to_string()}).to_string());
    let body = referring("A", "Part", "part");
    (1..=33).for_each(|version| {
        store(&mut host, "a", version, 0, &with(body.clone(), json!({"id": 2})).to_string())
    });
    for (level, reached) in [("BACKWARD", None), ("BACKWARD_TRANSITIVE", Some(Limit::Schema))] {
        host.ask("PUT /config", json!({"compatibility": level}));
        assert_eq!(limit(&mut host, "POST /compatibility/subjects/a/versions", body.clone()), reached);
    }
}

#[test]
fn a_lookup_parses_its_schema_for_only_so_many_contexts() {
    let mut host = Host::default();
    for n in 0..33 {
        host.register(&format!(":.c{n}:a"), json!({"schemaType": "JSON", "schema": "{}"}));
    }
    let body = with(record("A", &[]), json!({"metadata": {"properties": {"note": "x".repeat(MIB)}}}));
    assert_eq!(limit(&mut host, "POST /subjects/:.c0:a", body.clone()), None);
    assert_eq!(limit(&mut host, "POST /subjects/a", body), Some(Limit::Schema));
}

#[test]
fn a_deletion_that_is_too_large_for_a_batch_can_be_done_by_versions() {
    let mut host = Host::default();
    for version in [1, 2] {
        store(&mut host, "a", version, BATCH_BYTES_MAX / 2, r#"{"id":1,"schema":"{}","deleted":true}"#);
    }
    assert_eq!(limit(&mut host, "DELETE /subjects/a?permanent=true", Value::Null), Some(Limit::Bytes));
    assert_eq!(host.delete("/subjects/a/versions/1?permanent=true"), 1);
    assert_eq!(host.delete("/subjects/a?permanent=true"), json!([2]));
}
