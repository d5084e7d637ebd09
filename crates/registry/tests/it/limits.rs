use ottla_registry::{BODY_BYTES_MAX, Limit, Limits, Size};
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
