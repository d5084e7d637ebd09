//! Compaction changes no answer, and brings no id back.

use std::collections::HashMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::host::{Host, record, referring, with};

#[test]
fn the_highest_id_outlives_its_version_and_its_context() {
    let mut host = Host::default();
    for subject in ["a", ":.eu:a"] {
        assert_eq!(host.register(subject, record("A", &[])), 1);
        host.delete(&format!("/subjects/{subject}"));
        host.delete(&format!("/subjects/{subject}?permanent=true"));
    }
    assert_eq!(host.delete("/contexts/.eu"), "");
    let mut host = host.compacted();
    let keys: Vec<_> = host.log.iter().map(|(_, record)| str::from_utf8(&record.key).unwrap()).collect();
    assert_eq!(
        keys,
        [":.:", ":.eu:"].map(|it| format!(r#"{{"keytype":"NOOP","subject":"{it}","magic":0}}"#))
    );
    assert_eq!(host.get("/contexts"), json!(["."]));
    assert_eq!([host.register("b", record("B", &[])), host.register(":.eu:b", record("B", &[]))], [2, 2]);
}

#[test]
fn deleting_a_subject_again_keeps_its_higher_versions_deleted() {
    let mut host = Host::default();
    host.ask("PUT /mode", json!({"mode": "IMPORT"}));
    for version in [5, 2] {
        host.register(
            "a",
            with(record(&format!("A{version}"), &[]), json!({"id": version, "version": version})),
        );
        assert_eq!(host.delete("/subjects/a"), json!([version]));
    }
    assert_eq!(host.compacted().get("/subjects"), json!([]));
}

/// None is a compaction and a restart.
fn step() -> impl Strategy<Value = Option<(String, Value)>> {
    (0..16, prop::sample::select(&["a", "b", ":.eu:a"][..]), 1..4, any::<bool>()).prop_map(
        |(kind, subject, n, flag)| {
            let schema = record(&format!("R{n}"), &[]);
            let register = format!("POST /subjects/{subject}/versions");
            Some(match kind {
                0..4 => (register, schema),
                4 => (register, referring("Outer", &format!("R{n}"), "a")),
                5 => (register, with(record("Imported", &[]), json!({"id": 1000, "version": n}))),
                6..9 => (format!("DELETE /subjects/{subject}?permanent={flag}"), Value::Null),
                9..12 => (format!("DELETE /subjects/{subject}/versions/{n}?permanent={flag}"), Value::Null),
                12 => (format!("PUT /mode/{subject}?force={flag}"), json!({"mode": "IMPORT"})),
                13 => (format!("DELETE /mode/{subject}"), Value::Null),
                14 => (format!("PUT /config/{subject}"), json!({"normalize": flag, "compatibility": "NONE"})),
                _ => return None,
            })
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_history_is_the_same_after_compaction(steps in prop::collection::vec(step(), 40)) {
        let (mut host, mut given) = (Host::default(), HashMap::new());
        for context in ["", "/:.eu:"] {
            host.ask(&format!("PUT /config{context}"), json!({"compatibility": "NONE"}));
        }
        let mut compacted = host.compacted();
        for step in steps {
            let Some((request, body)) = step else {
                compacted = compacted.compacted();
                continue;
            };
            let answer = host.ask(&request, body.clone());
            prop_assert_eq!(&compacted.ask(&request, body), &answer, "{}", request);
            if let Some(id) = answer["id"].as_i64() {
                let guid = given.entry((request.contains(":.eu:"), id)).or_insert(answer["guid"].clone());
                prop_assert_eq!(&*guid, &answer["guid"]);
            }
        }
        prop_assert_eq!(compacted.compacted().state(), host.state());
    }
}
