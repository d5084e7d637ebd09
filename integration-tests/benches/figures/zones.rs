//! The bytes between three zones and the latency of a relayed topic, beside an ordinary topic and Kafka. `benches/zones/traffic.py`
//! measures them in the network namespaces of `make test-network`.

use ottla_integration_tests::clients;

use crate::Options;
use crate::report::Report;
use crate::tables::add_rows_of;

pub fn figures(options: &Options, report: &mut Report) {
    let mut script = clients::python_command("../benches/zones/traffic.py");
    let modules = ["network", "benches/tables"].map(|it| clients::root().join("integration-tests").join(it));
    script.env("PYTHONPATH", std::env::join_paths(modules).expect("paths without a colon"));
    script.env("PYTHONDONTWRITEBYTECODE", "1").args((!options.with_kafka).then_some("--without-kafka"));
    add_rows_of(script, options, report);
}
