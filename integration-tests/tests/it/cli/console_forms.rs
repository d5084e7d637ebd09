//! The console's forms refuse the same mistakes as the command, and its pages refuse records that are too large.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::{TIMEOUT, run_with};
use ottla_integration_tests::{Broker, BrokerOptions, http, wait_until};
use serde_json::json;

use super::find::run;

/// The whole response, with its head.
pub(super) fn request(broker: &Broker, line: &str, cookie: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", broker.http_port())).expect("a connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let head =
        format!("Host: localhost\r\nConnection: close\r\nCookie: {cookie}\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{line} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

fn post(broker: &Broker, path: &str, fields: &str) -> String {
    // The console starts shortly after the broker's listeners.
    let page = wait_until(TIMEOUT, "the console", || {
        Some(request(broker, "GET /console/topics/new", "", ""))
            .filter(|page| !page.starts_with("HTTP/1.1 503"))
    });
    let between = |start: &str, end: char| {
        page.split_once(start).and_then(|(_, rest)| rest.split(end).next()).expect(&page)
    };
    let body = format!("csrf={}&{fields}", between("name=\"csrf\" value=\"", '"'));
    request(broker, &format!("POST /console/{path}"), between("set-cookie: ", ';'), &body)
}

#[track_caller]
fn assert_refused(broker: &Broker, path: &str, fields: &str, reason: &str) {
    let response = post(broker, path, fields);
    assert!(response.starts_with("HTTP/1.1 40") && response.contains(reason), "{fields}: {response}");
}

#[track_caller]
fn assert_accepted(broker: &Broker, path: &str, fields: &str) {
    let response = post(broker, path, fields);
    assert!(response.starts_with("HTTP/1.1 303"), "{fields}: {response}");
}

#[test]
fn records_beyond_the_consoles_memory_are_named_and_left_out() {
    let broker = Broker::start_with(&[("message.max.bytes", "100000000")]);
    assert_accepted(&broker, "topics/new", "name=t&partitions=1");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("text");
    for value in ["before".to_owned(), "x".repeat(17 << 20), "x".repeat(65 << 20), "after".to_owned()] {
        std::fs::write(path, value).expect("room");
        let output =
            run_with(&broker.bootstrap(), &["produce", "t", "--compression", "lz4", "--whole", path], b"");
        assert!(output.status.success(), "{output:?}");
    }
    let get = |path: &str| request(&broker, &format!("GET /console/{path}"), "", "");
    let list = get("records?topic=t");
    for part in ["before", "after", "cannot show offset", "The same applies to 1 more"] {
        assert!(list.contains(part), "{part}: {list}");
    }
    for path in [
        "record/download?partition=0&offset=1",
        "record/download?partition=0&offset=2",
        "records/export?format=csv",
    ] {
        let refusal = get(&format!("{path}&topic=t"));
        assert!(
            refusal.starts_with("HTTP/1.1 422") && refusal.contains("use ottla consume"),
            "{path}: {refusal}"
        );
    }
}

#[test]
fn acls_quotas_and_users_that_match_nobody_are_refused() {
    let broker = Broker::start_with(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("ottla.console.listener", "PLAINTEXT"),
    ]);
    let acl =
        |fields: &str| format!("permission=DENY&operation=READ&resource_type=TOPIC&pattern=LITERAL&{fields}");
    assert_refused(&broker, "rights", &acl("principal=User:erin&resource=shop.*"), "not a wildcard");
    assert_refused(&broker, "rights", &acl("principal=user:erin&resource=t"), "would match nobody");
    assert_refused(&broker, "rights", &acl("principal=User:erin+&resource=t"), "has a space");
    let on_id = acl("principal=User:erin&resource=t").replace("TOPIC", "TRANSACTIONAL_ID");
    assert_refused(&broker, "rights", &on_id, "does not apply");
    assert_accepted(&broker, "rights", &acl("principal=User:erin&resource=t"));

    let quota = |user: &str| format!("key=producer_byte_rate&value=1MiB&user={user}");
    assert_refused(&broker, "quotas", &quota("User:erin"), "did you mean erin?");
    assert_refused(&broker, "quotas/delete", &quota("erin"), "is not set");
    assert_accepted(&broker, "quotas", &quota("erin"));
    assert_accepted(&broker, "quotas/delete", &quota("erin"));
    assert_refused(&broker, "users", "name=erin+&password=dummy", "has a space");
}

#[test]
fn unmasked_records_stray_tombstones_and_misspelled_subjects_are_refused() {
    let registry = free_port();
    let broker =
        BrokerOptions::default().set("ottla.registry.listener", format!("127.0.0.1:{registry}")).start();
    let rule =
        json!({"name": "mask", "kind": "TRANSFORM", "type": "CEL_FIELD", "mode": "WRITE", "expr": "0"});
    let body = json!({"schema": "\"long\"", "ruleSet": {"domainRules": [rule]}}).to_string();
    assert_eq!(
        http::send(registry, "POST", "/subjects/orders-value/versions", &body).expect("an answer").0,
        200
    );
    run(&broker, "topic create t --partitions 8", "", 0);
    let keyed: String = (0..20).map(|n| format!("{n}:v\n")).collect();
    run(&broker, "produce t -k : --partitioner consistent_random", &keyed, 0);
    run(&broker, "produce t -p 0 --schema orders-value --skip-rules", "1\n", 0);
    let last = run(&broker, "consume t -p 0 --tail 1 --kcat-format %o", "", 0).0;

    let original = format!("value_as=original&original=0-{last}");
    for encoding in ["value_as=subject&value_subject=orders-value", &original] {
        assert_refused(&broker, "records/send", &format!("topic=t&value=2&{encoding}"), "has the rule");
    }
    assert_refused(&broker, "records/send", "topic=t&key=abc&tombstone=on", "Enter the partition 2");
    assert_accepted(&broker, "records/send", "topic=t&key=abc&tombstone=on&partition=2");

    let schema = "subject=order-value&type=AVRO&schema=%22int%22&register=on";
    assert_refused(&broker, "schemas/new", schema, "Did you mean orders-value?");
    assert_accepted(&broker, "schemas/new", &format!("{schema}&new=on"));
}
