//! `ottla cost`, and the console's page with the same figures.

use ottla_client_sdk::{Client, Record};
use ottla_integration_tests::cli::{TIMEOUT, rows, run, said, said_with};
use ottla_integration_tests::{Broker, BrokerOptions, wait_until};

use super::console_forms::request;

#[test]
fn a_client_with_an_unknown_zone_is_named_and_its_id_stays_text() {
    const ID: &str = "<b>\u{1b}[2J,az=nowhere";
    let broker = BrokerOptions::default().set("broker.rack", "a").start();
    said(&broker, &["topic", "create", "t"]);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = Client::options(&broker.bootstrap()).client_id(ID).connect().await.expect("a client");
        let producer = client.producer().start().await.expect("a producer");
        let delivery =
            producer.send(Record::to("t").value(&"x".repeat(100_000))).await.expect("it is queued");
        delivery.await.expect("it is written");
    });
    let all = rows(&broker, &["cost", "--disk-price", "1000000"]);
    let of_kind = |kind: &str| all.iter().find(|row| row["kind"] == kind).expect(kind);
    let (topic, client, total) = (of_kind("topic"), of_kind("client"), of_kind("total"));
    assert!(topic["topic"] == "t" && topic["bytes_in_per_second"].as_f64() > Some(0.0), "{topic}");
    assert_eq!([&client["client_id"], &client["zone"], &client["problem"]], [ID, "nowhere", "unknown-zone"]);
    let expected = total["disk_bytes"].as_f64().expect("a size") / f64::from(1 << 30) * 1e6;
    assert!(
        expected > 0.0 && (total["dollars"].as_f64().expect("dollars") - expected).abs() < 0.01,
        "{total}"
    );

    let table = said(&broker, &["cost"]);
    assert!(table.contains("unknown-zone") && !table.contains('\u{1b}'), "{table}");
    let page = wait_until(TIMEOUT, "the console", || {
        Some(request(&broker, "GET /console/cost", "", "")).filter(|page| page.starts_with("HTTP/1.1 200"))
    });
    assert!(page.contains("unknown zone") && page.contains("&lt;b&gt;"), "{page}");

    let measured = rows(&broker, &["cost", "--measure", "1s"]);
    assert!(measured.iter().all(|row| row["bytes_in_per_second"] == 0.0), "{measured:?}");
}

#[test]
fn without_racks_the_traffic_between_zones_is_unknown() {
    let broker = Broker::start_default();
    said(&broker, &["topic", "create", "t"]);
    said_with(&broker, &["produce", "t"], b"1\n");
    assert!(said(&broker, &["cost"]).contains("No broker has `broker.rack`"));
    assert!(rows(&broker, &["cost"]).iter().all(|row| row["replication_bytes_per_second"].is_null()));
    for wrong in [["--traffic-price", "NaN"], ["--disk-price", "cheap"], ["--measure", "0s"]] {
        assert_eq!(run(&broker, &[&["cost"][..], &wrong].concat()).status.code(), Some(2), "{wrong:?}");
    }
}
