//! Topics as Iceberg tables. `benches/tables/measure.py` measures them, so that it can also run without a build.

use std::process::{Command, Stdio};

use ottla_integration_tests::broker::programs;
use ottla_integration_tests::{clients, work_directory};

use crate::Options;
use crate::report::Report;

pub fn figures(options: &Options, report: &mut Report) {
    add_rows_of(clients::python_command("../benches/tables/measure.py"), options, report);
}

/// Runs a script that prints rows as `name | Ottla | compared with`.
pub fn add_rows_of(mut script: Command, options: &Options, report: &mut Report) {
    script.env("OTTLA_BIN", programs()).arg("--directory").arg(work_directory());
    script.args(options.quick.then_some("--quick")).stderr(Stdio::inherit());
    let output = script.output().expect("Python starts");
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let cells: Vec<_> = line.split(" | ").collect();
        report.row(cells[0], &cells[1], cells[2]);
    }
    assert!(output.status.success(), "{script:?} ended with {}", output.status);
}
