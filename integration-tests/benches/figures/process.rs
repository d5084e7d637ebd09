//! What a broker without data costs.

use ottla_integration_tests::wait::let_pass;
use ottla_integration_tests::{Broker, process};

use crate::report::{Report, number};
use crate::turns::sync_disk;
use crate::{Options, median, ms};

const STARTS: usize = 5;

pub fn figures(options: &Options, report: &mut Report) {
    sync_disk();
    let starts = (0..STARTS).map(|_| ms(Broker::start_default().ready_after())).collect();
    report.row("start without data, ms", &[&number(median(starts))]);
    let broker = Broker::start_default();
    let_pass(options.time(2_000));
    report.row("idle memory (RSS), MiB", &[&number(mib(process::rss_bytes(broker.pid())))]);
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
