//! What a broker without data costs.

use std::os::unix::fs::symlink;

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::{Broker, broker, clients, process, work_directory};

use crate::report::Report;
use crate::sample::Sample;
use crate::turns::sync_disk;
use crate::{Options, ms};

const STARTS: usize = 5;

pub fn figures(options: &Options, report: &mut Report) {
    sync_disk();
    let mut builds: Vec<Vec<_>> = options.builds().map(|_| Vec::new()).collect();
    for _ in 0..STARTS {
        for (started, broker) in builds.iter_mut().zip(options.builds()) {
            started.push(broker.start());
        }
    }
    let samples = |figure: fn(&Broker) -> f64| -> Vec<Sample> {
        builds.iter().map(|started| started.iter().map(figure).collect()).collect()
    };
    report.cost("start without data, ms", &samples(|broker| ms(broker.ready_after())));
    let_pass(options.time(2_000));
    report.cost("idle memory (RSS), MiB", &samples(|broker| mib(process::rss_bytes(broker.pid()))));
    drop(builds);
    if !options.tune {
        report.row(
            "pytest: from the fixture's call to the first acknowledged record, ms",
            &first_record_ms(),
            "-",
        );
    }
}

/// Uses the Python package with the measured programs, laid out as by `pip install --target`.
fn first_record_ms() -> Sample {
    let packages = tempfile::tempdir_in(work_directory()).expect("a temporary directory");
    let packages = packages.path();
    symlink(clients::root().join("python/src/ottla"), packages.join("ottla")).expect("a new link");
    symlink(broker::binary().parent().expect("a directory"), packages.join("bin")).expect("a new link");
    let mut command = clients::python_command("first_record.py");
    command.arg(STARTS.to_string()).env("PYTHONPATH", packages).env("TMPDIR", packages);
    let output = command.output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|ms| ms.parse().expect("a number")).collect()
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
