//! The metrics of what uses the disk of each log directory.

use std::fmt::Error;

use ottla_process::metrics::{gauges, signed};
use ottla_storage::pacing::Usage;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// The name under which urgent writes are reported beside the classes of bulk I/O.
pub const URGENT_CLASS: &str = "small_writes";

/// `disks` has the path of each log directory, and the usage of its device.
pub(super) fn encode(e: &mut DescriptorEncoder, disks: &[(String, Usage)]) -> Result<(), Error> {
    let help = "1 if bulk I/O has been waiting for the disk of `path` for most of the last few seconds";
    let saturated = disks.iter().map(|(path, usage)| (path, i64::from(usage.is_saturated)));
    gauges(e, "log_dir_saturated", help, "path", saturated)?;

    let help = "Current limit of the bulk I/O in flight on the disk of `path`, which follows its latency";
    let bounds = disks.iter().map(|(path, usage)| (path, signed(usage.bound_bytes)));
    gauges(e, "log_dir_io_limit_bytes", help, "path", bounds)?;

    let help = "Time with bulk I/O in flight on the disk of `path`";
    let mut family = e.encode_descriptor("log_dir_io_busy_seconds", help, None, MetricType::Counter)?;
    for (path, usage) in disks {
        let (labels, seconds) = ([("path", path.as_str())], usage.busy.as_secs_f64());
        family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
    }

    let help = "Bytes read from or written to the disk of `path`, by `class`";
    let mut family = e.encode_descriptor("log_dir_io_bytes", help, None, MetricType::Counter)?;
    for (path, usage) in disks {
        let bulk = usage.classes.iter().map(|it| (it.class.name(), it.bytes));
        for (class, bytes) in bulk.chain([(URGENT_CLASS, usage.urgent_bytes)]) {
            let labels = [("path", path.as_str()), ("class", class)];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&bytes, None)?;
        }
    }

    let help = "Total time that bulk I/O has waited for its turn at the disk of `path`, by `class`";
    let mut family = e.encode_descriptor("log_dir_io_wait_seconds", help, None, MetricType::Counter)?;
    for (path, usage) in disks {
        for it in &usage.classes {
            let (labels, seconds) =
                ([("path", path.as_str()), ("class", it.class.name())], it.waited.as_secs_f64());
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&seconds, None)?;
        }
    }
    Ok(())
}
