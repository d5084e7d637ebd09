//! Finding the schema that a record names.

use std::sync::Arc;

use ottla_schema::wire::SchemaId;
use serde_json::json;

use crate::host::{Host, record, referring, with};

#[test]
fn a_schema_is_in_the_subjects_that_have_it_live() {
    let mut host = Host::default();
    let guid = host.ask("POST /subjects/a/versions", record("A", &["x"]))["guid"].clone();
    host.register("gone", record("A", &["x"]));
    host.delete("/subjects/gone");
    host.register(":.eu:a", record("Other", &[]));
    host.ask("PUT /config/alias", json!({"alias": "a"}));
    for id in [SchemaId::Id(1), SchemaId::Guid(guid.as_str().unwrap().parse().unwrap())] {
        let found = host.registry.find(id, "b").unwrap();
        assert_eq!(
            ["a", "alias", "b", "gone", ":.eu:a"].map(|it| found.is_in(it)),
            [true, true, false, false, false]
        );
        assert_eq!(found.schema().unwrap().decode(&[2]).unwrap(), r#"{"x":1}"#);
        assert!(Arc::ptr_eq(&found.schema().unwrap(), &found.schema().unwrap()));
    }
    let other = host.registry.find(SchemaId::Id(1), ":.eu:a").unwrap();
    assert_eq!(other.schema().unwrap().record_name(&[]).unwrap().unwrap(), "Other");
    assert!(host.registry.find(SchemaId::Id(2), "a").is_none());
}

#[test]
fn a_snapshot_keeps_its_schema_when_an_import_gives_the_id_anew() {
    let mut host = Host::default();
    host.register("a", record("Old", &[]));
    let name = |registry: &ottla_registry::Registry| {
        registry.find(SchemaId::Id(1), "a").unwrap().schema().unwrap().record_name(&[]).unwrap().unwrap()
    };
    let snapshot = host.registry.clone();
    assert_eq!(name(&snapshot), "Old");
    host.delete("/subjects/a");
    host.ask("PUT /mode", json!({"mode": "IMPORT"}));
    host.register("a", with(record("New", &[]), json!({"id": 1})));
    assert_eq!([name(&host.registry), name(&snapshot)], ["New", "Old"]);
}

#[test]
fn a_schema_parses_once_its_reference_has_arrived() {
    let (mut source, mut host) = (Host::default(), Host::default());
    source.register("part", record("Part", &[]));
    source.register("a", referring("A", "Part", "part"));
    for ((_, record), parses) in source.log.into_iter().rev().zip([false, true]) {
        host.append(record).unwrap();
        assert_eq!(host.registry.find(SchemaId::Id(2), "a").unwrap().schema().is_ok(), parses);
    }
}
