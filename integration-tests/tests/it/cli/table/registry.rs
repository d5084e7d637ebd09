//! Schema ids, and registries that cannot resolve them.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;

use super::*;

/// The Avro `long` 1, with the schema id 1.
const FRAMED: &str = "\0\0\0\0\x01\x02";

#[test]
fn ids_in_headers_are_decoded_until_the_schema_is_deleted_permanently() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = Lake::new(&broker);
    let schema = br#"{"type":"record","name":"R","fields":[{"name":"n","type":"long"}]}"#;
    said_with(&broker, &words("schema register t-value -"), schema);
    lake.ottla("topic create t");
    let (id, body) = FRAMED.split_at(5);
    let records = [json!({"value": FRAMED}), json!({"value": body, "headers": {"__value_schema_id": id}})];
    let append = || {
        lake.produce("t --json", &format!("{}\n{}\n", records[0], records[1]));
        fields(&lake.table("sync t --once", 0), "rows bad_rows")
    };
    assert_eq!(append(), json!([2, 0]));
    lake.ottla("schema delete t-value --yes");
    assert_eq!(append(), json!([2, 0]));
    lake.assert_exact("t", 4, 0);
    lake.ottla("schema delete t-value --permanent --yes");
    lake.produce("t --json", r#"{"key":"deleted","value":null}"#);
    lake.table("sync t --once", 0);
    assert_eq!(fields(&lake.table("verify t", 1), "matched undecodable"), json!([1, 4]));
    assert_eq!(append(), json!([2, 2]));
    assert_eq!(fields(&lake.table("verify t", 1), "matched undecodable"), json!([3, 4]));
}

#[test]
fn a_null_payload_does_not_confirm_a_source_of_schemas() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t", &format!("{FRAMED}\n{}\n", json!({"schema": null, "payload": null})));
    assert!(lake.table("sync t --once", 1)["error"].to_string().contains("check --registry"));
}

#[test]
fn registry_without_any_of_the_schemas_pauses_a_new_table() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t --exact", FRAMED);
    let error = lake.table("sync t --once", 1)["error"].to_string();
    assert!(error.contains("t-0: schema 1 was not found") && error.contains("check --registry"), "{error}");
    assert!(data_files(lake.directory.path()).is_empty());
    assert_eq!(lake.table("sync t --once --accept unknown-schemas", 0)["bad_rows"], 1);
}

#[test]
fn schema_file_decodes_values_that_begin_like_a_schema_id_without_a_registry() {
    let broker = options().start();
    let lake = Lake::new(&broker);
    let file = lake.directory.path().join("schema.avsc");
    let longs = ["a", "b", "c", "d", "e", "f"].map(|name| json!({"name": name, "type": "long"}));
    std::fs::write(&file, json!({"type": "record", "name": "R", "fields": longs}).to_string())
        .expect("a file");
    lake.ottla("topic create t");
    lake.produce("t", &format!("{FRAMED}\n\0\0\0\0\0\0\n\0bbbbb\n"));
    let arguments = format!("t --schema-file {}", file.display());
    assert_eq!(fields(&lake.table(&format!("sync {arguments} --once"), 0), "rows bad_rows"), json!([3, 0]));
    lake.assert_exact(&arguments, 3, 0);
}

#[test]
fn binary_values_may_begin_like_a_schema_id() {
    let broker = options().set("ottla.registry.listener", "127.0.0.1:0").start();
    let lake = Lake::new(&broker);
    said_with(&broker, &words("schema register other-value -"), br#"{"type":"double"}"#);
    lake.ottla("topic create t");
    lake.produce("t --exact", FRAMED);
    assert_eq!(fields(&lake.table("sync t --once --value-type binary", 0), "rows bad_rows"), json!([1, 0]));
    lake.assert_exact("t", 1, 0);
}

#[test]
fn silent_registry_delays_no_table_without_schemas() {
    let (broker, registry) = (options().start(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    registry.set_nonblocking(true).expect("a socket");
    let lake = Lake::new(&broker);
    // There are more of them than slots in the writer's memory budget.
    let topics = "a b c d e f g h i";
    lake.ottla(&format!("topic create plain {topics}"));
    topics.split(' ').for_each(|topic| lake.produce(&format!("{topic} --exact"), FRAMED));
    let address = registry.local_addr().expect("bound");
    let writer = lake.follow(&format!(".* --registry http://{address} --timeout 10m"), "100ms");
    let _unanswered = wait_until(TIMEOUT, "a request for the schema", || registry.accept().ok());
    for _ in 0..2 {
        lake.produce("plain", "a\n");
        assert_eq!(writer.next("commit")["topic"], "plain");
    }
}

#[test]
fn throttling_registry_makes_no_error_rows() {
    let (broker, registry) = (options().start(), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let address = registry.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in registry.incoming().take(100).flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let response =
                b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            stream.write_all(response).ok();
        }
    });
    let lake = Lake::new(&broker);
    lake.ottla("topic create t");
    lake.produce("t --exact", FRAMED);
    let writer = lake.follow(&format!("t --registry http://{address} --timeout 2s"), "100ms");
    writer.await_problem("registry is unavailable");
    lake.await_status("t", "state rows lag", json!(["retrying", 0, 1]));
}
