//! What a broker without data costs.

use std::os::unix::fs::symlink;

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::{Broker, broker, clients, process, work_directory};

use crate::report::{Report, number};
use crate::turns::sync_disk;
use crate::{Options, median, ms};

const STARTS: usize = 5;

pub fn figures(options: &Options, report: &mut Report) {
    sync_disk();
    let starts = (0..STARTS).map(|_| ms(Broker::start_default().ready_after())).collect();
    report.row("start without data, ms", &[&number(median(starts))]);
    report.row(
        "pytest: from the fixture's call to the first acknowledged record, ms",
        &[&number(first_record_ms())],
    );
    let broker = Broker::start_default();
    let_pass(options.time(2_000));
    report.row("idle memory (RSS), MiB", &[&number(mib(process::rss_bytes(broker.pid())))]);
}

/// Uses the Python package with the measured programs, laid out as by `pip install --target`.
fn first_record_ms() -> f64 {
    let packages = tempfile::tempdir_in(work_directory()).expect("a temporary directory");
    let packages = packages.path();
    symlink(clients::root().join("python/src/ottla"), packages.join("ottla")).expect("a new link");
    symlink(broker::binary().parent().expect("a directory"), packages.join("bin")).expect("a new link");
    let mut command = clients::python_command("first_record.py");
    command.arg(STARTS.to_string()).env("PYTHONPATH", packages).env("TMPDIR", packages);
    let output = command.output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    median(String::from_utf8_lossy(&output.stdout).lines().map(|ms| ms.parse().expect("a number")).collect())
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
