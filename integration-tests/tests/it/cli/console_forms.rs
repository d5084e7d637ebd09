//! The console's forms refuse the same mistakes as the command.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::cli::TIMEOUT;
use ottla_integration_tests::{Broker, BrokerOptions, http};
use serde_json::json;

use super::find::run;

/// The whole response, with its head.
fn request(broker: &Broker, line: &str, cookie: &str, body: &str) -> String {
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
    let page = request(broker, "GET /console/topics/new", "", "");
    let between = |start: &str, end: char| {
        page.split_once(start).and_then(|(_, rest)| rest.split(end).next()).expect(&page)
    };
    let body = format!("csrf={}&{fields}", between("name=\"csrf\" value=\"", '"'));
    request(broker, &format!("POST /console/{path}"), between("set-cookie: ", ';'), &body)
}

#[test]
fn forms_that_would_have_no_effect_or_do_harm_are_refused() {
    let registry = free_port();
    let broker = BrokerOptions::default()
        .set("ottla.registry.listener", format!("127.0.0.1:{registry}"))
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS")
        .start();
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

    let acl =
        |fields: &str| format!("permission=DENY&operation=READ&resource_type=TOPIC&pattern=LITERAL&{fields}");
    let quota = |fields: &str| format!("key=producer_byte_rate&value=1MiB&{fields}");
    let schema = "subject=order-value&type=AVRO&schema=%22int%22&register=on";
    for (path, fields, reason) in [
        ("rights", acl("principal=User:erin&resource=shop.*"), "not a wildcard"),
        ("rights", acl("principal=user:erin&resource=t"), "would match nobody"),
        ("rights", acl("principal=User:erin+&resource=t"), "has a space"),
        ("quotas", quota("user=User:erin"), "did you mean erin?"),
        ("quotas/delete", quota("user=erin"), "is not set"),
        ("users", "name=erin+&password=dummy".to_owned(), "has a space"),
        ("schemas/new", schema.to_owned(), "Did you mean orders-value?"),
        (
            "records/send",
            "topic=t&value=1&value_as=subject&value_subject=orders-value".to_owned(),
            "has the rule",
        ),
        ("records/send", format!("topic=t&value=2&value_as=original&original=0-{last}"), "has the rule"),
        ("records/send", "topic=t&key=abc&tombstone=on".to_owned(), "Enter the partition 2"),
    ] {
        let response = post(&broker, path, &fields);
        assert!(response.starts_with("HTTP/1.1 40") && response.contains(reason), "{fields}: {response}");
    }
    for (path, fields) in [
        ("rights", acl("principal=User:erin&resource=t")),
        ("quotas", quota("user=erin")),
        ("quotas/delete", quota("user=erin")),
        ("schemas/new", format!("{schema}&new=on")),
        ("records/send", "topic=t&key=abc&tombstone=on&partition=2".to_owned()),
    ] {
        let response = post(&broker, path, &fields);
        assert!(response.starts_with("HTTP/1.1 303"), "{fields}: {response}");
    }
}
