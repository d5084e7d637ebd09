use ottla_registry::Access::{self, Configure, Delete, Read, Write};
use ottla_registry::Resource::{self, Cluster, Topic};
use ottla_registry::{Call, Rights};
use serde_json::{Value, json};

use crate::host::{ANYBODY, Host, record, referring, with};

struct Only(Vec<(Access, Resource<'static>)>);

impl Rights for Only {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        self.0.contains(&(access, resource))
    }
}

/// Id 1 is shared, 2 is secret, and 3 refers to it.
fn host() -> Host {
    let mut host = Host::default();
    for subject in ["orders-value", "payroll-key", ":.hr:payroll-value", "orders-shop.Order"] {
        host.register(subject, record("Shared", &[]));
    }
    host.register("payroll-value", record("Salary", &[]));
    host.register("orders-key", referring("Key", "Salary", "payroll-value"));
    host
}

#[test]
fn each_route_needs_its_right_and_no_other() {
    let orders = Topic("orders");
    for (request, body, right) in [
        ("GET /subjects/orders-value/versions", Value::Null, (Read, orders)),
        ("GET /subjects/orders-value/versions/1", Value::Null, (Read, orders)),
        ("GET /subjects/orders-value/versions/1/schema", Value::Null, (Read, orders)),
        ("GET /subjects/orders-value/versions/1/referencedby", Value::Null, (Read, orders)),
        ("GET /subjects/orders-value/metadata", Value::Null, (Read, orders)),
        ("GET /contexts/hr/subjects/payroll-value/versions", Value::Null, (Read, Topic("payroll"))),
        ("GET /subjects/orders-shop.Order/versions", Value::Null, (Read, Cluster)),
        ("GET /subjects/orders%2Fx-value/versions", Value::Null, (Read, Cluster)),
        ("GET /schemas/ids/3", Value::Null, (Read, orders)),
        ("GET /schemas/ids/3/schema", Value::Null, (Read, orders)),
        ("GET /schemas/ids/3/versions?subject=payroll-value", Value::Null, (Read, orders)),
        ("POST /subjects/orders-value", record("Shared", &[]), (Read, orders)),
        ("POST /compatibility/subjects/orders-value/versions", record("Shared", &[]), (Read, orders)),
        ("POST /subjects/orders-value/versions", record("Shared", &[]), (Write, orders)),
        ("DELETE /subjects/orders-value", Value::Null, (Delete, orders)),
        ("DELETE /subjects/orders-value/versions/1", Value::Null, (Delete, orders)),
        ("GET /config/orders-value", Value::Null, (Read, orders)),
        ("PUT /config/orders-value", json!({}), (Configure, orders)),
        ("DELETE /config/orders-value", Value::Null, (Configure, orders)),
        ("GET /mode/orders-value", Value::Null, (Read, orders)),
        ("PUT /mode/orders-value", json!({"mode": "READONLY"}), (Configure, orders)),
        ("DELETE /mode/orders-value", Value::Null, (Configure, orders)),
        ("GET /config", Value::Null, (Read, Cluster)),
        ("PUT /config/:.hr:", json!({}), (Configure, Cluster)),
        ("PUT /mode", json!({"mode": "READONLY"}), (Configure, Cluster)),
        ("DELETE /contexts/.hr", Value::Null, (Delete, Cluster)),
    ] {
        let all =
            [Read, Write, Delete, Configure].map(|it| [(it, orders), (it, Topic("payroll")), (it, Cluster)]);
        let others = Only(all.into_iter().flatten().filter(|other| *other != right).collect());
        let mut host = host();
        assert_eq!(host.ask_as(&others, request, body.clone()), 40301, "{request}");
        assert_ne!(host.ask_as(&Only(vec![right]), request, body), 40301, "{request}");
    }
}

#[test]
fn lists_show_only_what_is_readable() {
    let (mut host, reader) = (host(), Only(vec![(Read, Topic("orders"))]));
    let [shared, secret] = [1, 2].map(|id| host.get(&format!("/schemas/ids/{id}"))["guid"].clone());
    let [shared, secret] = [shared, secret].map(|guid| format!("/schemas/guids/{}", guid.as_str().unwrap()));
    let mut get = |path: &str| host.ask_as(&reader, &format!("GET {path}"), Value::Null);
    assert_eq!(get("/subjects"), json!(["orders-key", "orders-value"]));
    assert_eq!(get("/schemas?subjectPrefix=:*:").as_array().unwrap().len(), 2);
    assert_eq!(get("/contexts"), json!(["."]));
    assert_eq!(get("/schemas/ids/1/subjects"), json!(["orders-value"]));
    assert_eq!(get("/schemas/ids/1?includeSubjects=True")["subjects"], json!(["orders-value"]));
    assert_eq!(get("/schemas/ids/1").get("subjects"), None);
    assert_eq!(get("/schemas/ids/1?subject=payroll-key")["subject"], "orders-value");
    assert_eq!(get(&format!("{shared}/ids")), json!([{"context": ".", "id": 1}]));
    assert_eq!([get("/schemas/ids/2"), get(&secret), get("/contexts/hr/schemas/ids/1")], [40301; 3]);
    let (payroll, nobody) = (Only(vec![(Read, Topic("payroll"))]), Only(Vec::new()));
    assert_eq!(
        host.ask_as(&payroll, "GET /subjects/payroll-value/versions/1/referencedby", Value::Null),
        json!([])
    );
    assert_eq!(host.ask_as(&nobody, "GET /", Value::Null), json!({}));
    assert_eq!(host.ask_as(&nobody, "GET /schemas/types", Value::Null), json!(["AVRO", "JSON", "PROTOBUF"]));
}

#[test]
fn neither_references_nor_aliases_open_another_subject() {
    let (mut host, owner) =
        (host(), Only([Read, Write, Delete, Configure].map(|it| (it, Topic("orders"))).into()));
    host.ask("PUT /config/:.x:orders-key", json!({"alias": ":.:payroll-value"}));
    for (request, body) in [
        ("POST /subjects/orders-value/versions", referring("New", "Salary", "payroll-value")),
        ("POST /subjects/orders-value/versions", referring("New", "Salary", "absent-value")),
        ("POST /compatibility/subjects/orders-value/versions", referring("New", "Key", "orders-key")),
        ("GET /schemas/ids/3?format=resolved", Value::Null),
        ("PUT /config/orders-value", json!({"alias": "payroll-value"})),
        ("GET /subjects/:.x:orders-key/versions", Value::Null),
        ("DELETE /subjects/:.x:orders-key", Value::Null),
    ] {
        assert_eq!(host.ask_as(&owner, request, body), 40301, "{request}");
    }
    let call = Call { rights: &Only(vec![(Delete, Topic("payroll"))]), ..ANYBODY };
    let refusal = host.send(&call, "DELETE /subjects/payroll-value", None, "").response.message().unwrap();
    assert!(refusal.ends_with("a schema that you may not read refers to it"), "{refusal}");
}

#[test]
fn an_import_that_deletes_needs_the_right_to_delete() {
    let mut host = host();
    host.delete("/subjects/orders-value");
    let (request, body) = ("PUT /mode/orders-value", json!({"mode": "IMPORT"}));
    assert_eq!(host.ask_as(&Only(vec![(Configure, Topic("orders"))]), request, body.clone()), 40301);
    assert_eq!(host.ask(request, body.clone()), body);
    assert_eq!(host.get("/subjects/orders-value/versions?deleted=true"), 40401);
}

#[test]
fn a_registry_that_only_reads_says_why_and_still_finds_what_it_has() {
    let (mut host, call) = (host(), Call { read_only: Some("another registry writes"), ..ANYBODY });
    let mut send = |request, body: Value| host.send(&call, request, None, &body.to_string());
    assert_eq!(send("POST /subjects/orders-value/versions", record("Shared", &[])).response.status, 200);
    assert_eq!(send("GET /mode", Value::Null).response.body, r#"{"mode":"READONLY"}"#);
    let refused = send("POST /subjects/new/versions", record("Shared", &[]));
    assert_eq!(refused.response.body, r#"{"error_code":42205,"message":"another registry writes"}"#);
    assert!(refused.records.is_empty());
}

#[test]
fn the_rights_of_a_topic_choose_no_new_id() {
    let (mut host, mut rights) = (host(), Only(vec![(Write, Topic("new"))]));
    host.ask("PUT /mode/new-value", json!({"mode": "IMPORT"}));
    let request = "POST /subjects/new-value/versions";
    let last = with(record("New", &[]), json!({"id": i32::MAX}));
    assert_eq!(host.ask_as(&rights, request, last.clone()), 40301);
    assert_eq!(host.ask_as(&rights, request, with(record("Shared", &[]), json!({"id": 1})))["id"], 1);
    rights.0.push((Write, Cluster));
    assert_eq!(host.ask_as(&rights, request, last)["id"], i32::MAX);
}

#[test]
fn a_verdict_names_no_field_of_an_unreadable_reference() {
    let (mut host, mut rights) = (Host::default(), Only(vec![(Read, Topic("orders"))]));
    host.ask("PUT /config", json!({"compatibility": "FORWARD"}));
    host.register("payroll-value", record("Salary", &["bonus"]));
    host.register("orders-key", referring("Key", "Salary", "payroll-value"));
    let part = json!({"name": "part", "type": {"type": "record", "name": "Salary", "fields": []}});
    let body = json!({"schema": json!({"type": "record", "name": "Key", "fields": [part]}).to_string()});
    for is_named in [false, true] {
        let request = "POST /compatibility/subjects/orders-key/versions?verbose=true";
        let verdict = host.ask_as(&rights, request, body.clone());
        assert_eq!(verdict["is_compatible"], false);
        assert_eq!(verdict.to_string().contains("bonus"), is_named, "{verdict}");
        rights.0.push((Read, Topic("payroll")));
    }
}
