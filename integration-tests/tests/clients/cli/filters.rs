//! `ottla consume --filter`, with SQLite as the reference.

use ottla_integration_tests::broker::{free_port, programs};
use ottla_integration_tests::{Broker, clients};

#[test]
fn random_filters_agree_with_sqlite() {
    let broker = Broker::start_with(&[("ottla.registry.listener", &format!("127.0.0.1:{}", free_port()))]);
    let (program, seed, count) = (programs().join("ottla").display().to_string(), "1", "120");
    let mut oracle = clients::python_command("filter_oracle.py");
    oracle.args([&program, &broker.bootstrap(), seed, count]).env("OTTLA_CONFIG", "/dev/null");
    assert!(oracle.status().expect("Python starts").success());
}
