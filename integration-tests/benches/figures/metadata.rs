//! Very many partitions in a cluster. The measuring is done by the benchmark `million` of the coordinator, since it needs
//! the inside of that crate.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use ottla_integration_tests::clients;

use crate::Options;
use crate::report::{Report, count, number};
use crate::turns::sync_disk;

/// The names that it prints, and those of their rows.
const ROWS: [(&str, &str); 8] = [
    ("create_s", "creating them, s"),
    ("coordinator_mib", "the controller's memory (RSS), MiB"),
    ("coordinator_peak_mib", "the controller's peak memory, MiB"),
    ("snapshot_mib", "a snapshot, MiB"),
    ("snapshot_s", "writing a snapshot, s"),
    ("broker_start_s", "a starting broker gets its image, s"),
    ("failover_ms", "moving a dead broker's leaders, ms"),
    ("heartbeat_max_ms", "the slowest heartbeat, ms"),
];

pub fn figures(options: &Options, report: &mut Report) {
    let sizes = [options.partitions, 10 * options.partitions];
    let [small, large] = sizes.map(measure);
    for (key, what) in ROWS {
        let [small, large] = [&small, &large]
            .map(|figures| number(*figures.get(key).unwrap_or_else(|| panic!("no {key} in {figures:?}"))));
        let name = format!("{} partitions in a cluster: {what}", count(sizes[1]));
        report.row(&name, &[&large, &format!("{small}: with {}", count(sizes[0]))]);
    }
}

fn measure(partitions: u64) -> BTreeMap<String, f64> {
    sync_disk();
    // That of this program, so that most of it is built.
    let profile = if cfg!(debug_assertions) { "dev" } else { "bench" };
    let mut command = Command::new(env!("CARGO"));
    command.args(["bench", "--quiet", "--profile", profile, "-p", "ottla-coordinator", "--bench", "million"]);
    command.args(["--", &partitions.to_string()]).current_dir(clients::root());
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output().expect("cargo starts");
    assert!(output.status.success(), "{command:?} ended with {}", output.status);
    let figure = |line: &str| {
        let (name, value) = line.split_once('\t')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    String::from_utf8_lossy(&output.stdout).lines().filter_map(figure).collect()
}
