//! Confluent's rules where the recordings have no sample, and our own words.

use ottla_registry::{Freshness, Operation};
use serde_json::{Value, json};

use crate::host::{ANYBODY, Host, record, referring, with};

fn properties(properties: Value) -> Value {
    json!({"properties": properties})
}

#[test]
fn a_refusal_says_which_field_breaks_whom() {
    let mut host = Host::default();
    host.register("a", record("Order", &["id", "note"]));
    host.ask("PUT /config/a", json!({"compatibility": "FULL"}));
    let refusal = host.refusal("POST /subjects/a/versions", record("Order", &["id", "total"]));
    for words in [
        "the schema is incompatible with subject 'a', whose level is FULL: ",
        "new consumers (the reader) cannot read records of version 1 (the writer): Order.total: ",
        "old consumers of version 1 (the reader) cannot read new records (the writer): Order.note: ",
    ] {
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn an_operation_tells_the_host_what_it_needs() {
    for (method, target, needs) in [
        ("GET", "/schemas/types", (false, false, Freshness::Any)),
        ("HEAD", "/schemas/ids/1/?subject=a", (false, false, Freshness::AfterMiss)),
        ("GET", "/schemas/ids/1?format=serialized", (false, true, Freshness::AfterMiss)),
        ("GET", "/schemas/ids/1?fetchMaxId=True", (false, false, Freshness::Latest)),
        ("GET", "/schemas/ids/1?includeSubjects=True", (false, true, Freshness::Latest)),
        ("GET", "/schemas/ids/1/subjects", (false, true, Freshness::Latest)),
        ("GET", "/subjects/a/versions/LATEST", (false, false, Freshness::Latest)),
        ("POST", "/subjects/a", (false, true, Freshness::Latest)),
        ("POST", "/subjects/a/versions", (true, true, Freshness::Latest)),
    ] {
        let operation = Operation::parse(method, target, None, b"{}").unwrap();
        assert_eq!((operation.writes(), operation.is_costly(), operation.freshness()), needs, "{target}");
    }
}

#[test]
fn bad_requests_get_confluents_codes() {
    for (request, body, code) in [
        ("GET /schemas/ids/one", "", 404),
        ("GET /config/a/b", "", 404),
        ("PUT /subjects/a/versions", "{}", 405),
        ("GET /subjects?offset=-1", "", 400),
        ("GET /subjects/%FF/versions", "", 400),
        ("GET /contexts/a:b/subjects", "", 400),
        ("GET /schemas/guids/none", "", 40403),
        ("POST /subjects/a/versions", "", 422),
        ("POST /subjects/a/versions", "[]", 400),
        ("POST /subjects/a/versions", r#"{"schema":{"type":"int"}}"#, 400),
        ("POST /subjects/a/versions", r#"{"schema":"\"int\"","references":[{"name":null}]}"#, 42201),
        ("POST /subjects/a%0Ab/versions", "{}", 42208),
        ("POST /subjects/:.__GLOBAL:a/versions", "{}", 42208),
        ("PUT /config/__EMPTY", "{}", 42208),
        ("PUT /mode/a", r#"{"mode":"FORWARD"}"#, 42204),
        ("DELETE /mode/a", "", 40401),
    ] {
        let response = Host::default().send(&ANYBODY, request, None, body).response;
        assert_eq!(
            serde_json::from_str::<Value>(&response.body).unwrap()["error_code"],
            code,
            "{request} {body}"
        );
    }
}

#[test]
fn byte_order_marks_nulls_and_quoted_numbers_are_taken() {
    let mut host = Host::default();
    let body = "\u{feff}{\"schema\":\"\u{feff}\\\"int\\\"\",\r\n\"version\":\"0\",\"id\":null,\"references\":null}\r\n";
    assert_eq!(host.send(&ANYBODY, "POST /subjects/a/versions", None, body).response.status, 200);
    assert_eq!(host.register("a", json!({"schema": "\"int\""})), 1);
}

#[test]
fn a_config_is_merged_when_it_is_set_and_holds_as_a_whole() {
    let mut host = Host::default();
    host.ask("PUT /config", json!({"compatibility": "NONE"}));
    host.ask("PUT /config/a", json!({"compatibility": "FULL", "compatibilityGroup": "major"}));
    let answer = host.ask("PUT /config/a", json!({"compatibility": null, "normalize": "true"}));
    assert_eq!(answer, json!({"compatibilityGroup": "major", "normalize": true}));
    assert_eq!(host.get("/config/a?defaultToGlobal=true")["compatibilityLevel"], "BACKWARD");
}

#[test]
fn metadata_lies_between_the_defaults_and_the_overrides() {
    let mut host = Host::default();
    let (defaults, overrides) = (properties(json!({"a": "d", "b": "d"})), properties(json!({"c": "o"})));
    host.ask("PUT /config", json!({"defaultMetadata": defaults, "overrideMetadata": overrides}));
    let body = with(record("A", &[]), json!({"metadata": properties(json!({"b": 1, "c": 2}))}));
    let answer = host.ask("POST /subjects/a/versions", body.clone());
    assert_eq!(answer["metadata"], properties(json!({"a": "d", "b": "1", "c": "o"})));
    assert_eq!(
        [host.register("a", body), host.ask("POST /subjects/a", record("A", &[]))["id"].clone()],
        [1, 1]
    );
    let answer = host.ask("POST /subjects/a/versions", json!({"metadata": properties(json!({"a": "own"}))}));
    assert_eq!((&answer["version"], &answer["schema"]), (&json!(2), &host.get("/schemas/ids/1")["schema"]));
}

#[test]
fn asking_for_a_version_makes_an_old_schema_the_latest_again() {
    let mut host = Host::default();
    host.ask("PUT /config", json!({"compatibility": "NONE"}));
    host.register("a", record("A", &[]));
    host.register("a", record("B", &[]));
    assert_eq!(host.register("a", with(record("A", &[]), json!({"version": 4}))), 42201);
    for _ in 0..2 {
        let answer = host.ask("POST /subjects/a/versions", with(record("A", &[]), json!({"version": -1})));
        assert_eq!(
            (&answer["id"], &answer["metadata"]),
            (&json!(3), &properties(json!({"confluent:version": "3"})))
        );
    }
}

#[test]
fn reserved_names_are_kept_from_the_fields_of_all_formats() {
    for (kind, schema) in [
        ("AVRO", record("A", &["old"])["schema"].clone()),
        ("JSON", json!(r#"{"properties":{"old":{}}}"#)),
        ("PROTOBUF", json!(r#"syntax = "proto3"; message A { int32 old = 1; }"#)),
    ] {
        let mut host = Host::default();
        host.ask("PUT /config", json!({"validateFields": true}));
        let mut register = |names: &str| {
            let metadata = properties(json!({"confluent:reserved": names}));
            host.register("a", json!({"schemaType": kind, "schema": schema, "metadata": metadata}))
        };
        assert_eq!(["x, old", "x", "y", "x,y"].map(&mut register), [40901, 1, 40901, 2], "{kind}");
    }
}

#[test]
fn a_lookup_finds_another_printing_of_which_a_registration_makes_a_version() {
    for (kind, one, other) in [
        ("JSON", r#"{"type":"string","title":"T"}"#, r#"{"title":"T","type":"string"}"#),
        (
            "PROTOBUF",
            r#"syntax = "proto3"; package p; message A { A next = 1; }"#,
            r#"syntax = "proto3"; package p; message A { .p.A next = 1; }"#,
        ),
    ] {
        let mut host = Host::default();
        let [one, other] = [one, other].map(|schema| json!({"schemaType": kind, "schema": schema}));
        host.register("a", one.clone());
        assert_eq!(host.ask("POST /subjects/a", other.clone())["id"], 1, "{kind}");
        assert_eq!(host.register("a", other), 2, "{kind}");
        assert_eq!(host.ask("POST /subjects/a", one)["id"], 1, "{kind}");
    }
}

#[test]
fn a_subject_without_a_context_is_looked_for_in_all() {
    let mut host = Host::default();
    host.register("other", record("Other", &[]));
    host.register(":.eu:part", record("Part", &[]));
    assert_eq!(host.register(":.eu:a", referring("A", "Part", "part")), 2);
    assert_eq!(host.get("/schemas/ids/1?subject=part")["subject"], ":.eu:part");
    assert_eq!(host.get("/schemas/ids/1?subject=a")["subject"], "other");
    assert_eq!(host.get("/schemas/ids/1?subject=:.eu:a"), 40403);
    assert_eq!(host.ask("POST /subjects/part", record("Part", &[]))["subject"], ":.eu:part");
    assert_eq!(
        host.get("/subjects/a/versions/1?referenceFormat=qualified")["references"][0]["subject"],
        ":.eu:part"
    );
    assert_eq!(host.get("/subjects/:.us:a/versions/1"), 40401);
}

#[test]
fn a_soft_deleted_version_takes_no_new_references_and_stays_for_the_old_ones() {
    let mut host = Host::default();
    host.register("part", record("Part", &[]));
    host.register("a", referring("A", "Part", "part"));
    assert_eq!([host.delete("/subjects/a"), host.delete("/subjects/part")], [json!([1]), json!([1])]);
    assert_eq!(host.register("b", referring("B", "Part", "part")), 42201);
    assert_eq!(host.delete("/subjects/part?permanent=true"), 42206);
    assert_eq!(host.register("part", record("Part", &[])), 1);
    assert_eq!(host.get("/subjects/part/versions?deleted=true"), json!([1, 2]));
    assert_eq!(host.get("/subjects/part/versions/1/referencedby?deleted=true"), json!([2]));
}

#[test]
fn modes_are_deleted_with_their_context_and_aliases_listed_with_their_target() {
    let mut host = Host::default();
    host.register("a", record("A", &[]));
    host.ask("PUT /config/b", json!({"alias": "a"}));
    assert_eq!(host.get("/schemas?subjectPrefix=b&aliases=true")[0]["aliases"], json!(["b"]));
    for subject in ["a", ":.eu:a"] {
        host.ask(&format!("PUT /mode/{subject}"), json!({"mode": "readonly"}));
    }
    host.delete("/contexts/eu/mode?recursive=true");
    assert_eq!([host.get("/mode/a"), host.get("/mode/:.eu:a")], [json!({"mode": "READONLY"}), json!(40409)]);
}

#[test]
fn an_answer_by_id_that_unread_records_could_change_is_a_guess() {
    let mut host = Host::default();
    host.register("other", record("Other", &[]));
    let lagging = host.registry.clone();
    host.register(":.eu:a", record("A", &[]));
    for (target, is_guess) in [
        ("/schemas/ids/1?subject=a", true),
        ("/schemas/ids/1/schema?subject=a", true),
        ("/schemas/ids/1?subject=other", false),
        ("/schemas/ids/1", false),
    ] {
        let operation = Operation::parse("GET", target, None, b"").unwrap();
        let [early, late] = [&lagging, &host.registry].map(|it| it.answer(&operation, &ANYBODY).response);
        assert_eq!((early.status, early != late), (200, is_guess), "{target}");
        assert_eq!(lagging.guesses(&operation), is_guess, "{target}");
    }
}

#[test]
fn a_lookup_finds_another_spelling_only_if_all_message_indexes_stay() {
    let body = |parts: &[&str]| {
        let schema = format!("syntax = 'proto3'; message A {{ message B {{ {} }} }}", parts.concat());
        json!({"schemaType": "PROTOBUF", "schema": schema})
    };
    let (map, paid) = ("map<string, string> tags = 1;", "message Paid { int32 b = 2; int32 a = 1; }");
    let entry = "repeated TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
    let mut host = Host::default();
    host.register("folded", body(&[map, paid]));
    host.register("spelled", body(&[entry, paid]));
    for query in ["", "?normalize=true"] {
        assert_eq!(host.ask(&format!("POST /subjects/folded{query}"), body(&[paid, entry]))["id"], 1);
        assert_eq!(host.ask(&format!("POST /subjects/folded{query}"), body(&[entry, paid])), 40403);
        assert_eq!(host.ask(&format!("POST /subjects/spelled{query}"), body(&[map, paid])), 40403);
    }
}
