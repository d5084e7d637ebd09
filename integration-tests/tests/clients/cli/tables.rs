//! `ottla table sync`, with PyIceberg as the reader.

use ottla_integration_tests::broker::programs;
use ottla_integration_tests::{Broker, clients};

#[test]
fn pyiceberg_reads_all_types_and_evolved_schemas() {
    let broker = Broker::start_with(&[("ottla.registry.listener", "127.0.0.1:0")]);
    let mut reader = clients::python_command("table_rows.py");
    reader.arg(programs().join("ottla")).arg(broker.bootstrap()).env("OTTLA_CONFIG", "/dev/null");
    assert!(reader.status().expect("Python starts").success());
}
