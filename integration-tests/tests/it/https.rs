//! TLS on a broker's HTTP listeners.

use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::{BrokerOptions, http};
use ottla_transport::http::Endpoint;
use ottla_transport::tls::Store;

use crate::certificates::Authority;

const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn the_console_has_its_own_port_and_certificates_are_renewed_without_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let (keys, trusted) = (directory.path().join("http.pem"), directory.path().join("ca.pem"));
    let renew = |name| {
        let authority = Authority::new(name);
        std::fs::write(&keys, authority.host(&["127.0.0.1"]).store()).expect("a file");
        std::fs::write(&trusted, &authority.pem).expect("a file");
    };
    renew("first");
    let (console, probes) = (free_port(), free_port());
    let _broker = BrokerOptions::default()
        .set("ottla.http.listener", format!("https://127.0.0.1:{probes}"))
        .set("ottla.console.http.listener", format!("https://127.0.0.1:{console}"))
        .set("ottla.console.url", "https://tools.example.com/a/kafka")
        .set("ottla.http.ssl.keystore.location", keys.display())
        .start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let get = |port: u16, path: &str| {
        let mut endpoint = Endpoint::parse(&format!("https://127.0.0.1:{port}{path}")).expect("a URL");
        endpoint.trust = Some(Store::file(&trusted));
        let body = runtime.block_on(endpoint.fetch(None)).map_err(|error| error.reason)?;
        Ok::<_, String>(String::from_utf8(body).expect("text"))
    };

    wait_until(WAIT_MAX, "the console", || get(console, "/").ok());
    for path in ["/topics", "/console/topics", "/a/kafka/topics", "/a/kafka"] {
        assert!(get(console, path).expect(path).contains("<nav aria-label=\"Main\">"), "{path}");
    }
    for (port, path) in [(console, "/metrics"), (probes, "/console/")] {
        assert!(get(port, path).expect_err(path).contains("404"), "{path}");
    }
    assert!(
        get(probes, "/metrics").expect("metrics").contains("http.pem"),
        "the certificate's expiry is reported"
    );
    assert_eq!(
        http::get(probes, "/healthz").expect("a response").0,
        200,
        "a local health check needs no TLS"
    );
    assert_eq!(
        http::get(console, "/").expect("a response"),
        (400, "this port requires TLS: use https://\n".to_owned())
    );

    renew("second");
    for (port, path) in [(console, "/"), (probes, "/healthz")] {
        wait_until(WAIT_MAX, "the new certificate", || get(port, path).ok());
    }
}
