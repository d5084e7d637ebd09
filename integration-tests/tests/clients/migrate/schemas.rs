//! The schema registry and the settings for it go along with a migration or a backup, and there is a way back.

use ottla_integration_tests::batch::Batch;
use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{run_with, said_with, text};
use ottla_integration_tests::requests::Topic;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{Broker, http, work_directory};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use serde_json::json;

use super::{broker, migrate, ottla, produce, words};
use crate::upgrade::assert_is_protected;

/// A broker, and the port of its registry.
fn with_registry() -> (Broker, u16) {
    let port = free_port();
    (broker(&[("ottla.registry.listener", &format!("127.0.0.1:{port}"))]), port)
}

fn schemas(port: u16) -> (u16, String) {
    http::get(port, "/schemas?deleted=true").expect("an answer")
}

/// Produces a record that names the schema `id`.
fn send(broker: &Broker, id: u8) -> Option<ErrorCode> {
    let now_ms = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_millis().try_into().expect("a time");
    let batch = Batch::of(&[&[0, 0, 0, 0, id, 2]], now_ms).encode();
    let topic = Topic { name: "orders".to_owned(), id: Uuid::ZERO };
    ErrorCode::from_code(Connection::open(broker.address()).produce(&topic, &batch, 12).error_code)
}

#[test]
fn schemas_and_validation_are_migrated_restored_and_taken_back() {
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (file, backups) = (work.path().join("order.avsc"), work.path().join("backups"));
    std::fs::write(&file, r#""long""#).expect("a file");
    let (source, port) = with_registry();
    ottla(&source, &format!("schema register orders-value {}", file.display()));
    ottla(&source, "topic create orders --partitions 1");
    produce(&source, "orders", "from before, without a schema\n");
    ottla(
        &source,
        "config set topic orders ottla.schema.validation=records confluent.key.schema.validation=true",
    );
    let registered = schemas(port);
    assert!(registered.1.contains("orders-value"), "{registered:?}");

    let (migrated, restored) = (with_registry(), with_registry());
    migrate(&source, &migrated.0, "--topic orders --dry-run").assert_note("_schemas is neither copied");
    assert!(!migrate(&source, &migrated.0, "").has_note("schema"));
    ottla(&source, &format!("backup {}", backups.display()));
    ottla(&restored.0, &format!("restore {}", backups.display()));
    for (target, port) in [&migrated, &restored] {
        assert_eq!(schemas(*port), registered);
        assert_is_protected(&target.bootstrap(), "_schemas");
        assert_eq!(
            [1, 2].map(|id| send(target, id)),
            [Some(ErrorCode::None), Some(ErrorCode::InvalidRecord)]
        );
        assert_eq!(ottla(target, "consume orders").len(), 2);
    }

    // The way back needs nothing of its target that Kafka lacks.
    let (back, port) = with_registry();
    ottla(
        &back,
        "topic create _schemas --partitions 1 --config cleanup.policy=compact --config max.message.bytes=16MiB",
    );
    produce(&back, "_schemas --json", &said_with(&migrated.0, &words("consume _schemas --output json"), b""));
    assert_eq!(schemas(port), registered);
}

#[test]
fn a_foreign_registry_goes_on_working_and_what_is_not_served_is_named() {
    let (source, (target, _)) = (broker(&[]), with_registry());
    for topic in ["_schemas", "_dek_registry_keys", "_exporter_configs"] {
        ottla(&source, &format!("topic create {topic} --partitions 1"));
    }
    let schema = json!({"fields": [{"name": "user-id", "type": "int"}], "name": "R", "type": "record"});
    let rules = json!({"domainRules": [{"name": "mask", "type": "CEL_FIELD"}]});
    for (key, value) in [
        (
            json!({"keytype": "SCHEMA", "subject": "orders-value", "version": 1}),
            json!({"id": 1, "schema": schema.to_string(), "ruleSet": rules}),
        ),
        (json!({"keytype": "ASSOC", "resourceName": "orders"}), json!({})),
    ] {
        produce(&source, "_schemas --key-separator |", &format!("{key}|{value}\n"));
    }
    produce(&source, "_dek_registry_keys --key-separator |", "name|secret\n");
    let migration = migrate(&source, &target, "");
    let doctor = said_with(&target, &["doctor"], b"");
    for (path, is_used) in [("/associations", true), ("/dek-registry", true), ("/exporters", false)] {
        assert_eq!([migration.has_note(path), doctor.contains(path)], [is_used; 2], "{path}: {doctor}");
    }

    ottla(&target, "topic create orders --partitions 1 --config ottla.schema.validation=records");
    let record = "{\"user-id\":1}\n";
    let produced = run_with(&target, &words("produce orders --schema orders-value"), record.as_bytes());
    assert!(text(&produced.stderr).contains("no field would be masked"), "{produced:?}");
    said_with(&target, &words("produce orders --schema orders-value --skip-rules"), record.as_bytes());
    assert_eq!(said_with(&target, &words("consume orders --decode"), b""), record);
}
