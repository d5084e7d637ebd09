//! `cloud-disk` and `large-volume` measure the brokers one after the other on modelled cloud volumes. The loads are in
//! `src/bench/cloud_disk.rs`.

use ottla_integration_tests::bench::cloud_disk::{Load, ON_LARGE_VOLUME, ON_SMALL_VOLUME, Trial, Work};
use ottla_integration_tests::bench::volume::Volume;
use ottla_integration_tests::broker::programs;

use crate::Options;
use crate::report::{Better, Report};
use crate::starvation::Waits;
use crate::turns::{Measured, Role};

pub fn small_volume(options: &Options, report: &mut Report) {
    figures(options, report, &ON_SMALL_VOLUME);
}

pub fn large_volume(options: &Options, report: &mut Report) {
    figures(options, report, &ON_LARGE_VOLUME);
}

fn figures(options: &Options, report: &mut Report, loads: &[Load]) {
    if let Some(missing) = Volume::missing_requirement() {
        return report.row("the loads on a cloud volume", &"-", &format!("skipped: needs {missing}"));
    }
    for &load in loads {
        let mut measured = Measured::default();
        let mut measure = |role, trial: Trial| {
            let mut before = Waits::of(&[]);
            let figure = trial.measure(|| before = Waits::of(trial.kafka_nodes()));
            measured.add(role, figure, Waits::of(trial.kafka_nodes()).threads_since(&before));
        };
        measure(Role::Ottla, Trial::ottla(load, options.quick, &programs()));
        if let Some(baseline) = &options.baseline {
            measure(Role::Baseline, Trial::ottla(load, options.quick, baseline));
        }
        if options.with_kafka {
            measure(Role::Kafka, Trial::kafka(load, options.quick));
        }
        let better = if load.work == Work::Floods { Better::Higher } else { Better::Lower };
        report.beside_kafka(load.title, &measured, better);
    }
}
