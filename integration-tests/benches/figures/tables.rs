//! Topics as Iceberg tables. `benches/tables/measure.py` measures them, so that it can also run without a build.

use std::process::{Command, Stdio};

use ottla_integration_tests::broker::programs;
use ottla_integration_tests::{clients, work_directory};

use crate::Options;
use crate::report::{Better, Report};
use crate::sample::Sample;

pub fn figures(options: &Options, report: &mut Report) {
    add_rows_of(clients::python_command("../benches/tables/measure.py"), options, report);
}

/// Runs a script that prints rows as `name | Ottla | compared with`.
pub fn add_rows_of(mut script: Command, options: &Options, report: &mut Report) {
    script.env("OTTLA_BIN", programs()).arg("--directory").arg(work_directory());
    script.args(options.quick.then_some("--quick")).stderr(Stdio::inherit());
    let output = script.output().expect("Python starts");
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        match line.split(" | ").collect::<Vec<_>>()[..] {
            [name, own, compared] => report.row(name, &own, compared),
            [name, samples] => {
                let samples: [Vec<f64>; 2] = serde_json::from_str(samples).expect("Ottla's and Kafka's");
                report.add_compared(name.to_owned(), samples.map(Sample::from_iter), Better::Lower, 0.0);
            }
            _ => panic!("{line} is not a row"),
        }
    }
    assert!(output.status.success(), "{script:?} ended with {}", output.status);
}
